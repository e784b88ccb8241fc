// One HTTP exchange with a node: through `node:http`, which takes less CPU time, or else through `fetch`.

import { joined } from './encoding.js';
import type { ConnectOptions } from './options.js';
import { node, type Runtime, type Timer } from './runtime.js';

/** Neither library reports how an upload proceeds, so it gets the time that it needs at this rate. */
const UPLOAD_BYTES_PER_MS = 250;
/** The codes by which `fetch` tells in Node.js that no connection was made. */
const NOT_SENT = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT)$|CERT|^UNABLE_TO_/;

/** How to reach a node. */
export interface Address {
  readonly url: URL;
  /** `HOST:PORT`, as a list of members has it. */
  readonly authority: string;
  /** The name that its certificate must have, in place of the host. */
  readonly tlsName?: string | undefined;
}

export interface Request {
  address: Address;
  method: string;
  target: string;
  /** Names and values, in turns. */
  headers: string[];
  body: Uint8Array | undefined;
  /** For how long the connection may make no progress, and how much longer the response may take to begin. */
  patienceMs: number;
  waitMs: number;
  signal: AbortSignal | undefined;
  /** Nobody waits for it, so it must not keep the program from ending. */
  isBackground: boolean;
}

/** A response with its whole body. The names of the headers are in lower case. */
export interface Answer {
  status: number;
  headers: Record<string, string | undefined>;
  body: Uint8Array;
}

export interface NoAnswer {
  cause: { code?: unknown; message?: string };
  wasSent: boolean;
}

export type Transport = (request: Request) => Promise<Answer | NoAnswer>;

export function transportFor({ fetch: own, ca }: ConnectOptions): Transport {
  if (node && !own) return nodeTransport(node, ca);
  if (ca) throw new TypeError('`ca` needs Node.js and no `fetch`; let your `fetch` trust the certificate instead');
  return (request) => withFetch(own ?? fetch, request);
}

function firstWaitMs(request: Request): number {
  return request.patienceMs + request.waitMs + (request.body?.length ?? 0) / UPLOAD_BYTES_PER_MS;
}

function certificateIn(runtime: Runtime, textOrPath: string): string {
  if (textOrPath.includes('-----BEGIN')) return textOrPath;
  let code;
  try {
    return runtime.getBuiltinModule('node:fs').readFileSync(textOrPath, 'utf8');
  } catch (error) {
    // The message repeats the path, which may be a token in the wrong option.
    ({ code } = error as { code?: string });
  }
  throw new TypeError(`\`ca\` is neither a certificate nor a file that can be read (${code})`);
}

function nodeTransport(runtime: Runtime, caOrPath: string | undefined): Transport {
  const ca = caOrPath && certificateIn(runtime, caOrPath);
  const agents: Record<string, object> = {};
  const targets = new WeakMap<Address, { host: string; port: string; isTls: boolean }>();
  return (request) =>
    new Promise((resolve) => {
      const { address, signal } = request;
      const { host, port, isTls } = targets.getOrInsertComputed(address, ({ url, authority }) => ({
        host: url.hostname.replace(/^\[|]$/g, ''),
        port: authority.slice(authority.lastIndexOf(':') + 1),
        isTls: url.protocol === 'https:',
      }));
      const name = isTls ? 'node:https' : 'node:http';
      const http = runtime.getBuiltinModule(name);
      const agent = (agents[name] ??= new http.Agent({ keepAlive: true, ...(ca && isTls ? { ca } : {}) }));
      const headers = ['host', address.authority, ...request.headers];
      if (request.method !== 'GET') headers.push('content-length', String(request.body?.length ?? 0));
      // So the client keeps no connection to the members that it does not use.
      if (request.isBackground) headers.push('connection', 'close');
      const finish = (result: Answer | NoAnswer) => {
        clearTimeout(timer);
        signal?.removeEventListener('abort', abort);
        resolve(result);
      };
      const fail = (cause: Error) => finish({ cause, wasSent });
      const options = { host, port, servername: address.tlsName, method: request.method, path: request.target, headers, agent };
      const sent = http.request(options, (response) => {
        const pieces: Uint8Array[] = [];
        response.on('data', (piece) => {
          // A long answer may take any time, as long as it keeps coming.
          if (pieces.push(piece) > 1) (timer as unknown as Timer).refresh();
        });
        response.on('error', fail).on('end', () => finish({ status: response.statusCode, headers: response.headers, body: joined(pieces) }));
      });
      let wasSent = sent.reusedSocket;
      if (!wasSent) sent.on('socket', (socket) => socket.on(isTls ? 'secureConnect' : 'connect', () => (wasSent = true)));
      const abort = () => sent.destroy(new Error('no answer in time'));
      const timer = setTimeout(abort, firstWaitMs(request));
      if (request.isBackground) {
        (timer as unknown as Timer).unref();
        sent.on('socket', (socket) => socket.unref());
      }
      signal?.addEventListener('abort', abort);
      sent.on('error', fail).end(request.body);
    });
}

async function withFetch(send: typeof fetch, request: Request): Promise<Answer | NoAnswer> {
  const attempt = new AbortController();
  const abort = () => attempt.abort(new Error('no answer in time'));
  let timer = setTimeout(abort, firstWaitMs(request));
  request.signal?.addEventListener('abort', abort);
  try {
    const headers: Record<string, string> = {};
    for (let at = 0; at < request.headers.length; at += 2) headers[request.headers[at] as string] = request.headers[at + 1] as string;
    const options = { method: request.method, headers, body: request.body as BodyInit | undefined, signal: attempt.signal };
    const response = await send(request.address.url.origin + request.target, { ...options, redirect: 'manual' });
    const [reader, pieces] = [response.body?.getReader(), [] as Uint8Array[]];
    for (let piece = await reader?.read(); piece && !piece.done; piece = await reader?.read()) {
      pieces.push(piece.value);
      clearTimeout(timer);
      timer = setTimeout(abort, request.patienceMs);
    }
    return { status: response.status, headers: Object.fromEntries(response.headers), body: joined(pieces) };
  } catch (error) {
    const cause = ((error as Error).cause ?? error) as NoAnswer['cause'];
    return { cause, wasSent: !NOT_SENT.test(String(cause.code)) };
  } finally {
    clearTimeout(timer);
    request.signal?.removeEventListener('abort', abort);
  }
}
