// The options of a client, of a bucket and of a request.

import type { Codec } from './encoding.js';

/** The options of a request. Those of a call override those of its bucket, and these the bucket's policy. */
export interface Options {
  /** The consistency level of reads and writes. */
  level?: 'one' | 'quorum' | 'all' | number;
  /** Go on with fewer replicas if too few can be reached. */
  available?: boolean;
  /** Count only the replicas in the zone of the node. */
  local?: boolean;
  /** A write counts only replicas, and no nodes that keep a hint. */
  strict?: boolean;
  /** The written value expires after this time. */
  ttlMs?: number;
  /** After this time no further attempt begins. */
  retryForMs?: number;
  /** Ends the call with the signal's reason. A write may have happened by then. */
  signal?: AbortSignal;
}

/** The options of a bucket. */
export interface BucketOptions<T> extends Options {
  /** Makes one value of concurrent ones, in whatever order they come. */
  merge?: (siblings: T[]) => T;
  /** The default is `json`. */
  codec?: Codec<T>;
}

/** The options of a client. */
export interface ConnectOptions {
  /** An access token. It turns TLS on. */
  token?: string;
  /** Stored with each value, for `ringdove explain`. */
  name?: string;
  /** How long a node may take for one attempt. The default is 3 seconds. */
  timeoutMs?: number;
  /** The default for all requests but `watch` and `mirror`, which never give up: 30 seconds. */
  retryForMs?: number;
  /** With `false`, the client uses only the endpoints that it was given. */
  discover?: boolean;
  /** In place of the global function, for example to trust the cluster's certificate. */
  fetch?: typeof fetch;
}
