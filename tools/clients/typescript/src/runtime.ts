// The parts of Node.js that the client uses, with their types. So it compiles and loads without Node.js too.

interface Emitter {
  on(event: 'data', listener: (data: Uint8Array) => void): this;
  on(event: 'error', listener: (error: Error) => void): this;
  on(event: 'socket', listener: (socket: Socket) => void): this;
  on(event: 'end' | 'close' | 'connect' | 'secureConnect', listener: () => void): this;
}

interface Socket extends Emitter {
  unref(): void;
}

export interface Timer {
  refresh(): void;
  unref(): void;
}

interface Http {
  Agent: new (options: object) => object;
  request(
    options: object,
    listener: (response: Emitter & { statusCode: number; headers: Record<string, string | undefined> }) => void,
  ): Emitter & { reusedSocket: boolean; end(body?: Uint8Array): void; destroy(error: Error): void };
}

export interface Child extends Emitter {
  stdin: Emitter & { write(text: string): void; end(text: string): void };
  stdout: Emitter;
  stderr: Emitter;
}

interface Modules {
  'node:async_hooks': { AsyncLocalStorage: new <T>() => { getStore(): T | undefined; run<R>(store: T, work: () => R): R } };
  'node:child_process': { spawn(command: string, args: string[], options: object): Child };
  'node:fs': { readFileSync(path: string, encoding: 'utf8'): string };
  'node:http': Http;
  'node:https': Http;
}

export interface Runtime {
  env: Record<string, string | undefined>;
  getBuiltinModule<Name extends keyof Modules>(name: Name): Modules[Name];
}

const { process } = globalThis as { process?: Partial<Runtime> };

/** Node.js, or `undefined` in a runtime without its modules. */
export const node = process?.getBuiltinModule ? (process as Runtime) : undefined;
