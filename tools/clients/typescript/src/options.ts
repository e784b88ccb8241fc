// The options of a client, of a bucket and of a request.

import type { Codec, Key } from './encoding.js';

/** The options of a request. Those of a call override those of its bucket, and these the bucket's policy. */
export interface Options {
  /** The consistency level of reads and writes. */
  level?: 'one' | 'quorum' | 'all' | number | undefined;
  /** Go on with fewer replicas if too few can be reached. */
  available?: boolean | undefined;
  /** Count only the replicas in the zone of the node. */
  local?: boolean | undefined;
  /** A write counts only replicas, and no nodes that keep a hint. */
  strict?: boolean | undefined;
  /** The written value expires after this time. */
  ttlMs?: number | undefined;
  /** After this time no further attempt begins. */
  retryForMs?: number | undefined;
  /** Ends the call with the signal's reason. A write may have happened by then. */
  signal?: AbortSignal | undefined;
}

/** The options of a bucket. */
export interface BucketOptions<T> extends Options {
  /** Makes one value of concurrent ones, of which the latest comes last. */
  merge?: ((siblings: T[]) => T) | undefined;
  /** The default is `json`. */
  codec?: Codec<T> | undefined;
}

/** The options of a client. */
export interface ConnectOptions {
  /** An access token, or the text of its file. It turns TLS on. */
  token?: string | undefined;
  /** The output of `ringdove secret certificate`, or the path of a file with it. It turns TLS on, and needs Node.js. */
  ca?: string | undefined;
  /** Stored with each value, for `ringdove explain`. */
  name?: string | undefined;
  /** How long a node may take for one attempt. The default is 3 seconds. */
  timeoutMs?: number | undefined;
  /** The default for all requests but `watch` and `mirror`, which never give up: 30 seconds. */
  retryForMs?: number | undefined;
  /** With `false`, the client uses only the endpoints that it was given. */
  discover?: boolean | undefined;
  /** Sends all requests with this function. */
  fetch?: typeof fetch | undefined;
}

/** The part of a bucket that a list has. */
export interface RangeOptions extends Options {
  prefix?: Key | undefined;
  /** The list begins with this key, or the next one after it. */
  start?: Key | undefined;
  limit?: number | undefined;
}

export const OPTIONS = ['level', 'available', 'local', 'strict', 'ttlMs', 'retryForMs', 'signal'];
export const CONNECT_OPTIONS = ['token', 'ca', 'name', 'timeoutMs', 'retryForMs', 'discover', 'fetch'];

/** The options that are neither `undefined` nor `null`. An unknown one is an error. */
export function given<O extends object>(options: O, known: readonly string[]): O {
  if (typeof options !== 'object') throw new TypeError('the options must be an object');
  const unknown = Object.keys(options).filter((name) => !known.includes(name));
  if (unknown.length > 0) throw new TypeError(`unknown options: ${unknown.join(', ')}`);
  const chosen = Object.entries(options).filter(([, value]) => value !== undefined && value !== null);
  for (const [name, value] of chosen) {
    // The text "false", as from an environment variable, would turn a switch on.
    const type = name.endsWith('Ms') ? 'number' : ['available', 'local', 'strict', 'discover', 'reverse'].includes(name) ? 'boolean' : typeof value;
    if (typeof value !== type) throw new TypeError(`\`${name}\` is a ${type}, not a ${typeof value}`);
  }
  return Object.fromEntries(chosen) as O;
}
