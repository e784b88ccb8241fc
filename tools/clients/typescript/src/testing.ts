// Real nodes for the tests of a program. They run in `ringdove demo`, which ends with this process and removes its data.

/// <reference lib="esnext.disposable" preserve="true" />

import { connect, type Client, type ConnectOptions } from './index.js';
import { given } from './options.js';
import { node, type Child } from './runtime.js';
import { Places } from './waiting.js';

/** The demo repeats each line of its input, so this comment marks the end of the output before it. */
const END = '# end of the command\n';

/** Nodes with the names a, b, c and so on. Every change of the network or of a node ends once all nodes have noticed it. */
export class TestCluster {
  /** The address of each node, by its name. */
  readonly addresses: Record<string, string> = {};
  readonly #demo: Child;
  readonly #commands = new Places(1);
  readonly #ended: Promise<void>;
  #output = '';
  #hasEnded = false;
  #onOutput = () => {};

  private constructor(demo: Child) {
    this.#demo = demo;
    const decoder = new TextDecoder();
    const add = (text: string) => {
      this.#output += text;
      this.#onOutput();
    };
    for (const stream of [demo.stdout, demo.stderr]) stream.on('data', (data) => add(decoder.decode(data, { stream: true })));
    demo.on('error', (error) => add(`${error.message}; put \`ringdove\` on the PATH, or its path into the variable RINGDOVE\n`));
    // The output tells why the demo has ended.
    demo.stdin.on('error', () => {});
    this.#ended = new Promise((resolve) => {
      demo.on('close', () => {
        this.#hasEnded = true;
        this.#onOutput();
        resolve();
      });
    });
  }

  /** Starts one node, or several. The binary is the one in the variable RINGDOVE, or else on the PATH. */
  static async start(options: { nodes?: number; binary?: string } = {}): Promise<TestCluster> {
    if (!node) throw new TypeError('a test cluster needs Node.js');
    const { nodes = 1, binary = node.env.RINGDOVE || 'ringdove' } = given(options, ['nodes', 'binary']);
    // The settings for a real cluster must not apply to this one.
    const env = Object.fromEntries(Object.entries(node.env).filter(([name]) => !/^RINGDOVE_(?!TIMEOUT_FACTOR$)/.test(name)));
    const cluster = new TestCluster(node.getBuiltinModule('node:child_process').spawn(binary, ['demo', '--nodes', String(nodes)], { env }));
    for (const [, name, address] of (await cluster.run('nodes')).matchAll(/^(\w+) +(\S+) +running/gm)) cluster.addresses[name as string] = address as string;
    return cluster;
  }

  get endpoints(): string[] {
    return Object.values(this.addresses);
  }

  /** A client. With the name of a `node`, it uses only that one. */
  async connect({ node: name, ...options }: ConnectOptions & { node?: string } = {}): Promise<Client> {
    if (name === undefined) return connect(this.endpoints, options);
    const address = this.addresses[name];
    if (address === undefined) throw new TypeError(`there is no node ${name}`);
    return connect(address, { ...options, discover: false });
  }

  /** Cuts the links between groups of nodes, such as `'a'` or `['a', 'b']`. The other nodes form one more. */
  async split(...groups: (string | readonly string[])[]): Promise<void> {
    await this.run(`split ${groups.map(String).join(' | ')}`);
  }

  /** Connects all nodes again. */
  async heal(): Promise<void> {
    await this.run('heal');
  }

  /** Stops a node at once. */
  async kill(name: string): Promise<void> {
    await this.run(`kill ${name}`);
  }

  /** Starts a killed node from its disk. */
  async restart(name: string): Promise<void> {
    await this.run(`restart ${name}`);
  }

  /** Runs a command of the demo, such as `bucket set carts --available`, and returns its output. */
  async run(command: string): Promise<string> {
    if (/[\r\n]/.test(command)) throw new TypeError('a command has one line');
    await this.#commands.enter(undefined);
    try {
      this.#demo.stdin.write(`${command}\n${END}`);
      while (!this.#hasEnded && !this.#output.endsWith(`> ${END}`)) await new Promise<void>((resolve) => (this.#onOutput = resolve));
      const output = this.#output.replace(new RegExp(`\n\\w+> ${END}$`), '');
      this.#output = '';
      if (this.#hasEnded || /exit code \d+]\s*$/.test(output)) throw new Error(`\`${command}\` has failed:\n${output}`);
      return output.slice(output.indexOf(`> ${command}\n`) + command.length + 3);
    } finally {
      this.#commands.leave();
    }
  }

  /** Stops the nodes, and removes their data. */
  close(): Promise<void> {
    this.#demo.stdin.end('quit\n');
    return this.#ended;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
