// Sends a call to a node, and repeats it at others.
//
// Invariant: once an attempt at a write may have arrived, no failure is reported as anything but unknown.

import { duration, parsed, textOf } from './encoding.js';
import { RefusedError, UnavailableError, UnknownOutcomeError } from './errors.js';
import { addressOf, Nodes, type Member, type Node } from './nodes.js';
import { CONNECT_OPTIONS, given, type ConnectOptions, type Options } from './options.js';
import { transportFor, type Address, type Answer, type NoAnswer, type Transport } from './transport.js';
import { Turns } from './turns.js';
import { DELAY_MAX_MS, pauseMs, Places, sleep } from './waiting.js';

const CLUSTER = 'ringdove-cluster';
const MEMBERS = '/v1/members';
/** Further attempts wait before they get their node and their timeout. Long polls do not count. */
const REQUESTS_IN_FLIGHT = 64;
/** A node must give up before its client does, so that its answer still arrives. */
const GRACE_MS = 1000;
/** The codes of failures that say nothing about a key, but that the node cannot serve this client. */
const NODE_FAILURES = ['unreachable', 'untrusted', 'wrong_cluster', 'no_cluster'];

/** A request that any node can serve. */
export interface Call {
  method: 'GET' | 'POST' | 'PUT' | 'DELETE';
  path: string;
  /** Each parameter has an & before it. */
  query?: string;
  headers?: Record<string, string>;
  body?: Uint8Array | undefined;
  waitMs?: number;
  /** Set for a write: whether it may be repeated after an attempt that may have arrived. */
  writes?: 'repeatable' | 'once';
  /** The codes of errors that are answers for the caller. */
  expects?: readonly string[];
  /** Says why an answer is not good enough, so that another node is asked. */
  objection?: (answer: Answer) => string | undefined;
  /** When the first attempt was sent that may have written. */
  inDoubtSince?: number | undefined;
  /** The nodes that have had their attempt in this round. */
  tried?: Node[];
}

/** An error as a node describes it. */
export interface Problem {
  code: string;
  message: string;
  hint: string;
  retryable: boolean;
  partly_written: boolean;
}

/** Why one attempt has failed. With `unknown` it may have arrived. */
interface Failure {
  kind: 'refused' | 'unavailable' | 'unknown';
  message: string;
  code: string;
}

/** The token in a text, which may be that of its file. No error shows it. */
function tokenIn(text: unknown): string {
  const lines = typeof text === 'string' ? text.split(/[\r\n]/).map((line) => line.trim()) : [];
  const token = lines.filter((line) => !line.startsWith('#')).join('');
  if (!/^[!-~]+$/.test(token)) throw new TypeError('`token` is not an access token; give the output of `ringdove token new`');
  return token;
}

/** The nodes of a client, and the terms on which it uses them. */
export class Cluster {
  readonly writer: string;
  readonly retryForMs: number;
  readonly turns = new Turns();
  readonly #nodes: Nodes;
  readonly #transport: Transport;
  readonly #places = new Places(REQUESTS_IN_FLIGHT);
  readonly #timeoutMs: number;
  readonly #headers: string[];
  #id: string | undefined;

  constructor(endpoints: readonly string[], all: ConnectOptions) {
    const options = given(all, CONNECT_OPTIONS);
    const addresses = endpoints.map((endpoint) => addressOf(endpoint.trim(), options.token || options.ca ? 'https:' : 'http:'));
    if (addresses.length === 0) throw new TypeError('give at least one endpoint, such as 127.0.0.1:7400');
    if (options.token && addresses.some((it) => it.url.protocol === 'http:')) {
      throw new TypeError('a token is never sent to an http:// endpoint; write HOST:PORT or https://HOST:PORT');
    }
    this.writer = encodeURIComponent(options.name ?? 'typescript');
    this.retryForMs = options.retryForMs ?? 30_000;
    this.#nodes = new Nodes(addresses, options.discover ?? true);
    this.#transport = transportFor(options);
    this.#timeoutMs = Math.min(options.timeoutMs ?? 3000, DELAY_MAX_MS / 2);
    this.#headers = options.token ? ['authorization', `Bearer ${tokenIn(options.token)}`] : [];
  }

  /** Waits for a node, and learns its cluster and the other members. */
  async connect(): Promise<void> {
    const answer = await this.send({ method: 'GET', path: MEMBERS }, {});
    this.#id = answer.headers[CLUSTER] as string;
    this.#headers.push(CLUSTER, this.#id);
    this.#nodes.learn(this.#nodes.choose([]), parsed(answer) as Member[]);
  }

  /** Repeats a call until a node serves it. */
  async send(call: Call, options: Options): Promise<Answer> {
    const [tried, { signal }] = [call.tried ?? [], options];
    let failures: Map<Node, Failure> | undefined;
    for (let deadline, rounds = 0; ; ) {
      const wait = call.waitMs ? undefined : this.#places.enter(signal);
      if (wait) await wait;
      const [node, sentAt] = [this.#nodes.choose(tried), performance.now()];
      let answer;
      try {
        signal?.throwIfAborted();
        const sent = this.#exchange(node.address, call, signal, false);
        if (this.#id && sentAt >= this.#nodes.discoveryDue) this.#nodes.toAsk(sentAt).forEach((it) => void this.#askForMembers(it));
        answer = await sent;
      } finally {
        if (!call.waitMs) this.#places.leave();
      }
      const failure = this.#judge(answer, call);
      if (!failure) {
        if (!node.isReachable) this.#nodes.setReachable(node, true);
        return answer as Answer;
      }
      signal?.throwIfAborted();
      if (call.writes && failure.kind === 'unknown') call.inDoubtSince ??= sentAt;
      const mayBeWritten = call.inDoubtSince !== undefined;
      if (failure.kind === 'refused') {
        if (!mayBeWritten) throw new RefusedError(failure.message, failure.code);
        throw this.#unknown(`the write may have happened, and its retry was refused: ${failure.message}`, failure.code, call, options);
      }
      (failures ??= new Map()).set(node, failure);
      if (NODE_FAILURES.includes(failure.code)) this.#nodes.setReachable(node, false);
      this.#nodes.hasten();
      const hasTriedAll = !this.#nodes.best(tried);
      // Later on, such a node belongs to another cluster, and may be replaced again.
      if (!this.#id && hasTriedAll && failures.values().every((it) => it.code === 'untrusted')) {
        throw new RefusedError(`${node.address.authority}: ${failure.message}`, failure.code);
      }
      deadline ??= sentAt + (options.retryForMs ?? this.retryForMs);
      if (performance.now() >= deadline || (mayBeWritten && call.writes === 'once')) {
        const reasons = Array.from(failures, ([it, { message }]) => `${it.address.authority}: ${message}`).join('; ');
        // What a node has said tells more than that another is down.
        const code = failures.values().find((it) => it.code !== 'unreachable')?.code ?? 'unreachable';
        if (mayBeWritten) throw this.#unknown(`the write may or may not have happened (${reasons})`, code, call, options);
        throw new UnavailableError(`no node has served the request (${reasons})`, code);
      }
      if (hasTriedAll) await sleep(Math.min(pauseMs(rounds++), deadline - performance.now()), signal);
    }
  }

  #unknown(message: string, code: string, call: Call, options: Options): UnknownOutcomeError {
    const retry = async () => {
      if (call.writes === 'once') throw new UnknownOutcomeError(`a retry could take effect twice, so read the key instead: ${message}`, code, retry);
      await this.send(call, options);
    };
    return new UnknownOutcomeError(message, code, retry);
  }

  #exchange(address: Address, call: Call, signal: AbortSignal | undefined, isBackground: boolean): Promise<Answer | NoAnswer> {
    const { method, path, body, waitMs = 0, inDoubtSince } = call;
    const query = path === MEMBERS ? '' : `?timeout=${duration(this.#timeoutMs)}${call.query ?? ''}${waitMs ? `&wait=${duration(waitMs)}` : ''}`;
    const headers = [...this.#headers];
    for (const name in call.headers) headers.push(name, call.headers[name] as string);
    if (call.headers?.['idempotency-key']) {
      // The age 0 marks a first attempt, for which the node need not search for earlier ones.
      headers.push('idempotency-age-ms', String(inDoubtSince === undefined ? 0 : Math.max(1, Math.round(performance.now() - inDoubtSince))));
    }
    return this.#transport({ address, method, target: path + query, headers, body, patienceMs: this.#timeoutMs + GRACE_MS, waitMs, signal, isBackground });
  }

  /** The failure of one attempt, if it has failed. */
  #judge(answer: Answer | NoAnswer, call: Call): Failure | undefined {
    if ('cause' in answer) return withoutAnswer(answer);
    const [{ status }, cluster] = [answer, answer.headers[CLUSTER]];
    if (status === 414 || status === 431) return { kind: 'refused', message: 'the key or the name is too long', code: 'invalid' };
    if (cluster === undefined) {
      // A proxy may have passed the request on, and an earlier release may have served it.
      const kind = status >= 400 && status < 500 ? 'unavailable' : 'unknown';
      return { kind, message: `status ${status}, but not from a node of Ringdove 0.1.4 or later`, code: 'unreachable' };
    }
    if (status >= 400 && !answer.headers['content-type']?.startsWith('application/json')) {
      // The node has refused the whole connection.
      const kind = status === 403 && !this.#id ? 'refused' : 'unavailable';
      return { kind, message: textOf(answer.body).trim(), code: status === 403 ? 'forbidden' : 'overloaded' };
    }
    const error = status >= 400 ? (parsed(answer) as { error: Problem }).error : undefined;
    if (error === undefined || call.expects?.includes(error.code)) {
      if (cluster === 'none') return { kind: 'unavailable', message: 'it is in no cluster yet', code: 'no_cluster' };
      const message = call.objection?.(answer);
      return message === undefined ? undefined : { kind: 'unavailable', message, code: 'level_not_met' };
    }
    const message = `${error.message}; ${error.hint}`;
    if (cluster !== (this.#id ?? cluster)) return { kind: 'unavailable', message, code: 'wrong_cluster' };
    // After a status of 500 or more, another node may have room on its disk, or an intact copy.
    return { kind: error.partly_written ? 'unknown' : error.retryable || status >= 500 ? 'unavailable' : 'refused', message, code: error.code };
  }

  async #askForMembers(node: Node): Promise<void> {
    const call: Call = { method: 'GET', path: MEMBERS };
    try {
      let failure;
      for (const address of this.#nodes.addresses(node)) {
        const answer = await this.#exchange(address, call, undefined, true);
        failure = this.#judge(answer, call);
        if (!failure) return this.#nodes.learn(Object.assign(node, { address }), parsed(answer as Answer) as Member[]);
        if (failure.code !== 'untrusted') break;
      }
      if (failure && NODE_FAILURES.includes(failure.code)) this.#nodes.setReachable(node, false);
    } catch {
      // An answer that cannot be read must not end the program as a rejection that nobody handles.
      this.#nodes.setReachable(node, false);
    } finally {
      node.isAsked = false;
    }
  }
}

function withoutAnswer({ cause, wasSent }: NoAnswer): Failure {
  const [code, message] = [String(cause.code), cause.message || String(cause.code)];
  if (!/CERT|^UNABLE_TO_/.test(code)) return { kind: wasSent ? 'unknown' : 'unavailable', message, code: 'unreachable' };
  const advice = code.includes('ALTNAME') ? "add that name to the node's setting `hosts`" : 'give `ca` the output of `ringdove secret certificate`';
  return { kind: 'unavailable', message: `${message}; ${advice}`, code: 'untrusted' };
}
