// A client for Ringdove that keeps concurrent writes, and fails over by itself.

import { Bucket } from './bucket.js';
import { Cluster } from './cluster.js';
import { Operations } from './operations.js';
import { given, OPTIONS, type BucketOptions, type ConnectOptions } from './options.js';

export type { Bucket } from './bucket.js';
export type { Counter, FieldMap, MemberSet, SortedSet } from './collections.js';
export type { Entry, Write } from './entry.js';
export type { Lease } from './lease.js';
export { bytes, json, type Codec, type Key } from './encoding.js';
export { ConflictError, RefusedError, RingdoveError, UnavailableError, UnknownOutcomeError } from './errors.js';
export type { Progress } from './mirror.js';
export type { BucketOptions, ConnectOptions, Options, RangeOptions } from './options.js';

/** A client of one cluster. It needs no closing. */
export interface Client {
  /** A bucket, which need not exist. */
  bucket<T = unknown>(name: string, options?: BucketOptions<T>): Bucket<T>;
}

/** Connects to the cluster of the first endpoint that answers. An endpoint is `HOST:PORT` or a URL. */
export async function connect(endpoints: string | readonly string[], options: ConnectOptions = {}): Promise<Client> {
  const cluster = new Cluster(typeof endpoints === 'string' ? endpoints.split(',') : endpoints, options);
  await cluster.connect();
  return { bucket: (name, own = {}) => new Bucket(new Operations(cluster, name, given(own, [...OPTIONS, 'merge', 'codec']))) };
}
