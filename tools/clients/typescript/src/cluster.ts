// Chooses a node for each request, and retries at others.
//
// Invariant: once an attempt at a write may have arrived, no failure is reported as anything but unknown.

import { percentEncoded, type Key } from './encoding.js';
import { RefusedError, UnavailableError, UnknownOutcomeError } from './errors.js';
import type { ConnectOptions, Options } from './options.js';

const CLUSTER = 'ringdove-cluster';
const DEFAULT_PORT = 7400;
/** A node must give up before its client does, so that its answer still arrives. */
const GRACE_MS = 1000;
/** A client that is in use asks for the members this often. */
const DISCOVERY_MS = 2000;
/** `fetch` does not report how an upload proceeds, so it gets the time that it needs at this rate. */
const UPLOAD_BYTES_PER_MS = 250;
/** The codes by which Node.js tells that no connection was made. */
const NOT_SENT = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT)$/;
const UNTRUSTED = /CERT|^UNABLE_TO_/;
const MEMBERS: Call = { method: 'GET', path: '/v1/members' };

/** A request that any node can serve. */
export interface Call {
  method: 'GET' | 'POST' | 'PUT' | 'DELETE';
  path: string;
  query?: Record<string, Key>;
  headers?: Record<string, string>;
  body?: Uint8Array | string;
  waitMs?: number;
  /** Says why an answer without an error is not good enough, so that another node is asked. */
  objection?: (answer: Answer) => string | undefined;
}

/** A response with its whole body. */
export interface Answer {
  status: number;
  headers: Headers;
  text: string;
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

interface Member {
  addr: string;
  zone: string;
  state: string;
  me: boolean;
}

/** A time as nodes read it. */
export function duration(ms: number): string {
  return `${Math.ceil(ms)}ms`;
}

/** The nodes that a client knows. The first is the one in use. */
export class Cluster {
  readonly writer: string;
  readonly #options: ConnectOptions;
  readonly #given: string[];
  readonly #headers: Record<string, string> = { accept: 'application/json' };
  #nodes: string[];
  #nextDiscovery = 0;

  constructor(endpoints: readonly string[], options: ConnectOptions) {
    if (endpoints.length === 0) throw new TypeError('give at least one endpoint, such as 127.0.0.1:7400');
    this.#given = endpoints.map((endpoint) => origin(endpoint.trim(), options.token === undefined ? 'http' : 'https'));
    this.#nodes = this.#given;
    this.#options = options;
    this.writer = encodeURIComponent(options.name ?? 'typescript');
    if (options.token !== undefined) this.#headers.authorization = `Bearer ${options.token.trim()}`;
  }

  /** Waits for a node, and learns its cluster and the other members. */
  async connect(): Promise<void> {
    await this.send(MEMBERS, {});
  }

  /** Stops using a node, unless a concurrent request has already done that. */
  moveOn(node = this.#nodes[0]): void {
    if (node !== undefined && node === this.#nodes[0]) this.#nodes = [...this.#nodes.slice(1), node];
  }

  /**
   * Repeats a call until a node serves it. A 404 of a key is an answer like any other. `inDoubtSince` is when the
   * first attempt was sent that may have written.
   */
  async send(call: Call, options: Options, inDoubtSince?: number): Promise<Answer> {
    const deadline = performance.now() + (options.retryForMs ?? this.#options.retryForMs ?? 30_000);
    const isWrite = call.method === 'PUT' || call.method === 'DELETE';
    const retry = async () => void (await this.send(call, options, inDoubtSince));
    const failures = new Map<string, Failure>();
    for (let pauseMs = 20; ; ) {
      const node = this.#nodes[0] as string;
      const sentAt = performance.now();
      if (inDoubtSince !== undefined) {
        call = { ...call, headers: { ...call.headers, 'idempotency-age-ms': String(Math.round(sentAt - inDoubtSince)) } };
      }
      const result = await this.#attempt(node, call, options.signal);
      if (!('kind' in result)) {
        this.#headers[CLUSTER] ??= result.headers.get(CLUSTER) as string;
        await this.#discover(node);
        return result;
      }
      if (isWrite && result.kind === 'unknown') inDoubtSince ??= sentAt;
      const mayBeWritten = inDoubtSince !== undefined;
      if (result.kind === 'refused') {
        if (!mayBeWritten) throw new RefusedError(result.message, result.code);
        throw new UnknownOutcomeError(`the write may have happened, and its retry was refused: ${result.message}`, result.code, retry);
      }
      const isRepeated = failures.has(node);
      failures.set(node, result);
      this.moveOn(node);
      if (performance.now() >= deadline) {
        const reasons = Array.from(failures, ([name, failure]) => `${name}: ${failure.message}`).join('; ');
        // What a node has said tells more than that another is down.
        const code = [...failures.values()].find((it) => it.code !== 'unreachable')?.code ?? 'unreachable';
        if (mayBeWritten) throw new UnknownOutcomeError(`the write may or may not have happened (${reasons})`, code, retry);
        throw new UnavailableError(`no node has served the request (${reasons})`, code);
      }
      if (isRepeated) {
        const ms = Math.min((pauseMs * (1 + Math.random())) / 2, deadline - performance.now());
        await new Promise((resolve) => setTimeout(resolve, Math.max(0, ms)));
        pauseMs = Math.min(2 * pauseMs, 1000);
      }
    }
  }

  async #attempt(node: string, call: Call, signal?: AbortSignal): Promise<Answer | Failure> {
    signal?.throwIfAborted();
    const timeoutMs = this.#options.timeoutMs ?? 3000;
    const query = { ...call.query };
    if (call !== MEMBERS) query.timeout = duration(timeoutMs);
    if (call.waitMs) query.wait = duration(call.waitMs);
    const url = `${node}${call.path}?${Object.entries(query).map(([name, value]) => `${name}=${percentEncoded(value)}`).join('&')}`;
    const attempt = new AbortController();
    const abort = () => attempt.abort(new Error('no answer in time'));
    const patienceMs = timeoutMs + GRACE_MS;
    let timer = setTimeout(abort, patienceMs + (call.waitMs ?? 0) + (call.body?.length ?? 0) / UPLOAD_BYTES_PER_MS);
    signal?.addEventListener('abort', abort);
    let answer: Answer;
    try {
      const headers = { ...this.#headers, ...call.headers };
      const request = { method: call.method, headers, body: call.body as BodyInit | undefined, signal: attempt.signal };
      const response = await (this.#options.fetch ?? fetch)(url, { ...request, redirect: 'manual' });
      answer = { status: response.status, headers: response.headers, text: '' };
      const pieces = response.body?.pipeThrough(new TextDecoderStream()).getReader();
      for (let piece = await pieces?.read(); piece && !piece.done; piece = await pieces?.read()) {
        answer.text += piece.value;
        // A long answer may take any time, as long as it keeps coming.
        clearTimeout(timer);
        timer = setTimeout(abort, patienceMs);
      }
    } catch (error) {
      signal?.throwIfAborted();
      const cause = ((error as Error).cause ?? error) as { code?: unknown; message?: string };
      const isUntrusted = UNTRUSTED.test(String(cause.code));
      // Later on, such a node belongs to another cluster, and the next one is tried.
      if (isUntrusted && !this.#headers[CLUSTER]) {
        return { kind: 'refused', message: `${cause.message}; trust the output of \`ringdove secret certificate\``, code: 'untrusted' };
      }
      const kind = isUntrusted || NOT_SENT.test(String(cause.code)) ? 'unavailable' : 'unknown';
      return { kind, message: cause.message || String(cause.code), code: 'unreachable' };
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener('abort', abort);
    }
    if (answer.status >= 400 && answer.headers.has(CLUSTER) && answer.headers.get('content-type')?.startsWith('text/')) {
      // The node has refused the whole connection.
      const kind = answer.status === 403 && !this.#headers[CLUSTER] ? 'refused' : 'unavailable';
      return { kind, message: answer.text.trim(), code: answer.status === 403 ? 'forbidden' : 'overloaded' };
    }
    const failure = judge(answer, call);
    const isForeign = answer.headers.get(CLUSTER) !== (this.#headers[CLUSTER] ?? answer.headers.get(CLUSTER));
    return failure?.kind === 'refused' && isForeign ? { ...failure, kind: 'unavailable', code: 'wrong_cluster' } : (failure ?? answer);
  }

  /** Asks a node that has just answered for the members, if that is due. */
  async #discover(node: string): Promise<void> {
    if (this.#options.discover === false || performance.now() < this.#nextDiscovery) return;
    this.#nextDiscovery = performance.now() + DISCOVERY_MS;
    const answer = await this.#attempt(node, MEMBERS);
    // The request before has succeeded, so a failure here must not fail it.
    if ('kind' in answer) {
      this.#nextDiscovery = 0;
      return;
    }
    const members = JSON.parse(answer.text) as Member[];
    const zone = members.find((member) => member.me)?.zone;
    // The random part keeps the clients of a failed node from all moving to the same other one.
    const rank = (member: Member) => (member.state.startsWith('U') ? 0 : 2) + (member.zone === zone ? 0 : 1) + Math.random();
    const ranked = members.map((member) => ({ addr: member.addr, rank: rank(member) })).sort((a, b) => a.rank - b.rank);
    const found = ranked.map(({ addr }) => `${new URL(node).protocol}//${addr}`);
    this.#nodes = [...new Set([...this.#nodes.slice(0, 1), ...this.#given, ...found])];
  }
}

/** The failure that an answer stands for, if any. */
function judge(answer: Answer, call: Call): Failure | undefined {
  const { status } = answer;
  if (!answer.headers.has(CLUSTER)) {
    // A proxy may have passed the request on, and an earlier release may have served it.
    const kind = status >= 400 && status < 500 ? 'unavailable' : 'unknown';
    return { kind, message: `status ${status}, but not from a node of Ringdove 0.1.4 or later`, code: 'unreachable' };
  }
  const error = status >= 400 ? (JSON.parse(answer.text) as { error: Problem }).error : undefined;
  if (error === undefined || (error.code === 'not_found' && call.method === 'GET')) {
    const message = answer.headers.get(CLUSTER) === 'none' ? 'it is in no cluster yet' : call.objection?.(answer);
    return message === undefined ? undefined : { kind: 'unavailable', message, code: 'level_not_met' };
  }
  // After a status of 500 or more, another node may have room on its disk, or an intact copy.
  const kind = error.partly_written ? 'unknown' : error.retryable || status >= 500 ? 'unavailable' : 'refused';
  return { kind, message: `${error.message}; ${error.hint}`, code: error.code };
}

/** The beginning of the URLs of an endpoint. */
function origin(endpoint: string, scheme: string): string {
  const withPort = /:\d+$/.test(endpoint) ? endpoint : `${endpoint}:${DEFAULT_PORT}`;
  const text = endpoint.includes('://') ? endpoint : `${scheme}://${withPort}`;
  const url = URL.parse(text);
  if (!url || !/^https?:$/.test(url.protocol) || url.href !== `${url.origin}/`) {
    throw new TypeError(`${JSON.stringify(endpoint)} is not an endpoint; write HOST:PORT or https://HOST:PORT`);
  }
  return url.origin;
}
