// The calls of a bucket.

import { PutMany, readLines, valuesIn } from './batches.js';
import { Counter, FieldMap, MemberSet, pairsOf, SortedSet } from './collections.js';
import { duration, keyText, type Key } from './encoding.js';
import { readIn, type Entry } from './entry.js';
import { Lease } from './lease.js';
import { items, keys } from './lists.js';
import { follow, WAIT_MS, type Progress } from './mirror.js';
import { JSON_TYPE, type Operations } from './operations.js';
import type { Options, RangeOptions } from './options.js';

/** The keys of one bucket, from `Client.bucket`. */
export class Bucket<T> {
  readonly #base: Operations<T>;

  constructor(operations: Operations<T>) {
    this.#base = operations;
  }

  /** The value of a key, or `undefined`. Siblings that differ are merged, or else throw a `ConflictError`. */
  async get(key: Key, options?: Options): Promise<T | undefined> {
    return await this.#base.using(options).get(keyText(key));
  }

  /** Like `get`, in few requests. Keys without a value are left out. */
  async getMany(keys: Iterable<Key>, options?: Options): Promise<Map<string, T>> {
    if (typeof keys === 'string') throw new TypeError('give several keys, or use `get` for one');
    const [bucket, names] = [this.#base.using(options), Array.from(keys, keyText)];
    return valuesIn(bucket, names, await readLines(bucket, names));
  }

  /** Writes and returns what `change` makes of the value, and keeps its TTL. Only in a serial bucket may `change` run again. */
  async update(key: Key, change: (value: T | undefined) => T | Promise<T>, options?: Options): Promise<T> {
    const [bucket, name] = [this.#base.using(options), keyText(key)];
    return bucket.inTurn(name, () => bucket.update(name, change));
  }

  /** Replaces all values that the key has now. Concurrent writes stay as siblings. */
  async put(key: Key, value: T, options?: Options): Promise<void> {
    const [bucket, name, body] = [this.#base.using(options), keyText(key), this.#base.encoded(value)];
    await bucket.inTurn(name, () => bucket.overwrite(name, body));
  }

  /** Like `put` for each key, in few requests. It is not atomic. */
  async putMany(values: Iterable<readonly [Key, T]> | Record<string, T>, options?: Options): Promise<void> {
    await new PutMany(this.#base.using(options), pairsOf(values)).run();
  }

  /** Writes a sibling, without reading or replacing anything. */
  async add(key: Key, value: T, options?: Options): Promise<void> {
    const bucket = this.#base.using(options);
    await bucket.send(bucket.writing(keyText(key), bucket.encoded(value), undefined));
  }

  /** Removes all values that the key has now. Concurrent writes stay. */
  async delete(key: Key, options?: Options): Promise<void> {
    const [bucket, name] = [this.#base.using(options), keyText(key)];
    await bucket.inTurn(name, () => bucket.overwrite(name, undefined));
  }

  /** The siblings of a key without a merge, with their writers and times. */
  async read(key: Key, options?: Options): Promise<Entry<T>> {
    return this.#base.using(options).read(keyText(key));
  }

  /** Replaces exactly the siblings that `read` has found, and keeps their TTL. */
  async replace(entry: Entry<T>, value: T, options?: Options): Promise<void> {
    await this.#base.using(options).replace(entry, value);
  }

  /** Writes only if the key has no value. Of several clients that race, one gets true. */
  async putIfAbsent(key: Key, value: T, options?: Options): Promise<boolean> {
    return this.#base.using(options).putIfAbsent(keyText(key), value);
  }

  /** Writes only if the key is as `read` has found it, and keeps its TTL. */
  async putIfUnchanged(entry: Entry<T>, value: T, options?: Options): Promise<boolean> {
    return this.#base.using(options).putIfUnchanged(entry, value);
  }

  /** Deletes only if the key is as `read` has found it. */
  async deleteIfUnchanged(entry: Entry<T>, options?: Options): Promise<boolean> {
    return this.#base.using(options).deleteIfUnchanged(entry);
  }

  /** Gives a key a new TTL. False if it has no value: this never brings a deleted one back. */
  async expire(key: Key, ttlMs: number, options?: Options): Promise<boolean> {
    return this.#base.using(options).changeTtl(key, 'PUT', { 'ringdove-ttl': duration(ttlMs) });
  }

  /** Removes the TTL of a key. False if it has no value. */
  async persist(key: Key, options?: Options): Promise<boolean> {
    return this.#base.using(options).changeTtl(key, 'DELETE', {});
  }

  /** The keys with a prefix, in byte order, from `start` on. Only with `available` may the list lack some. */
  keys(options: RangeOptions = {}): AsyncGenerator<string, void> {
    return keys(this.#base.using(options, 'prefix', 'start', 'limit'), options);
  }

  /** Like `keys`, with the value of each. */
  items(options: RangeOptions = {}): AsyncGenerator<[string, T], void> {
    return items(this.#base.using(options, 'prefix', 'start', 'limit'), options);
  }

  /** The value of a key, and then each new one. Values in between may be skipped, but never the last. */
  async *watch(key: Key, options?: Options): AsyncGenerator<T | undefined, never> {
    const [bucket, name] = [patient(this.#base.using(options)), keyText(key)];
    const headers: Record<string, string> = { accept: JSON_TYPE };
    const poll = { ...bucket.reading(name, headers), waitMs: WAIT_MS };
    for (;;) {
      const answer = await bucket.send(poll);
      // With the floor, a replica that lags does not answer with an older value.
      for (const [theirs, ours] of [['etag', 'if-none-match'], ['ringdove-floor', 'ringdove-floor']] as const) {
        const header = answer.headers[theirs];
        if (header !== undefined) headers[ours] = header;
      }
      if (answer.status !== 304) yield bucket.value(bucket.entry(name, readIn(answer)));
    }
  }

  /** Keeps `copy` equal to the keys with a prefix, for as long as the result is iterated. */
  mirror(copy: Map<string, T>, options: Options & { prefix?: Key; cursor?: string | undefined } = {}): AsyncGenerator<Progress, never> {
    // The feed reports a change once a quorum read finds it. A weaker read could miss it for good.
    const bucket = patient(this.#base.using(options, 'prefix', 'cursor')).using({ level: 'quorum', local: false });
    return follow(bucket, copy, options.prefix ?? '', options.cursor);
  }

  /** The counter under a key. */
  counter(key: Key, options?: Options): Counter<T> {
    return new Counter(this.#base.using(options), key);
  }

  /** The map under a key. Its values have the bucket's codec. */
  map(key: Key, options?: Options): FieldMap<T> {
    return new FieldMap(this.#base.using(options), key);
  }

  /** The set under a key. */
  set(key: Key, options?: Options): MemberSet<T> {
    return new MemberSet(this.#base.using(options), key);
  }

  /** The sorted set under a key. */
  sortedSet(key: Key, options?: Options): SortedSet<T> {
    return new SortedSet(this.#base.using(options), key);
  }

  /** The lease under a key, which is not acquired yet. */
  lease(key: Key, ttlMs: number, options?: Options): Lease<T> {
    return new Lease(this.#base.using(options), key, ttlMs);
  }
}

function patient<T>(bucket: Operations<T>): Operations<T> {
  return bucket.using({ retryForMs: bucket.options.retryForMs ?? Infinity });
}
