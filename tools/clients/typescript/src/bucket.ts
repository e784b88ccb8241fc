// The operations on the keys of a bucket.
//
// Invariant: every write either carries the context of a read or is blind. So it replaces only values that
// were there before it began, however often and however late it is repeated.

import { duration, type Answer, type Call, type Cluster, type Problem } from './cluster.js';
import { base64, bytesOf, json, keysOf, keyText, percentEncoded, type Codec, type Key, type KeyLine } from './encoding.js';
import { ConflictError, RefusedError, UnavailableError, UnknownOutcomeError } from './errors.js';
import { follow, WAIT_MS, type FeedPage, type Progress } from './mirror.js';
import type { BucketOptions, Options } from './options.js';

const KEYS_PER_BATCH = 256;
/** How long an available `put` tries to learn what it replaces. */
const CONTEXT_MS = 2000;
/** The context of a large document goes into the body, because proxies refuse long headers. */
const HEADER_CONTEXT_MAX = 4096;
const OPTIONS = ['level', 'available', 'local', 'strict', 'ttlMs', 'retryForMs', 'signal', 'merge', 'codec', 'prefix', 'cursor'];

/** A key as one read has found it. */
export interface Entry<T> {
  readonly key: string;
  /** Empty if the key has no value. */
  readonly siblings: T[];
  /** The read was below its level, and may have missed writes. */
  readonly short: boolean;
  /** No intact replica has answered, or some siblings did not fit into the answer. */
  readonly partial: boolean;
  /** How many siblings did not fit. */
  readonly omitted: number;
  /** Tells `replace` which values these are. */
  readonly context: string;
}

/** A read as a node sends it. */
interface Read {
  values: { value?: string; value_base64?: string }[];
  context: string;
  omitted?: number;
  short?: boolean;
  source?: string;
  error?: Problem;
}

interface KeyPage {
  keys: KeyLine[];
  next: string;
  missing: string[];
  complete: boolean;
}

/** The keys of one bucket, from `Client.bucket`. */
export class Bucket<T> {
  readonly #cluster: Cluster;
  readonly #name: string;
  readonly #options: BucketOptions<T>;
  readonly #codec: Codec<T>;

  constructor(cluster: Cluster, name: string, options: BucketOptions<T>) {
    if (['', '.', '..'].includes(name)) throw new TypeError(`a URL cannot name the bucket "${name}"`);
    this.#cluster = cluster;
    this.#name = name;
    this.#options = options;
    this.#codec = options.codec ?? (json as Codec<T>);
  }

  /** The value of a key, or `undefined`. Siblings are merged, or else throw a `ConflictError`. */
  async get(key: Key, options?: Options): Promise<T | undefined> {
    return this.#value(await this.read(key, options), options);
  }

  /** Like `get`, in few requests. Keys without a value are left out. */
  async getMany(keys: Iterable<Key>, options?: Options): Promise<Map<string, T>> {
    if (typeof keys === 'string') throw new TypeError('give several keys, or use `get` for one');
    const found = new Map<string, T>();
    for (const entry of await this.#readMany([...keys], this.#with(options), false)) {
      const value = this.#value(entry, options);
      if (value !== undefined) found.set(entry.key, value);
    }
    return found;
  }

  /** Writes and returns what `change` makes of the value. It runs once, and concurrent writes stay as siblings. */
  async update(key: Key, change: (value: T | undefined) => T | Promise<T>, options?: Options): Promise<T> {
    const entry = await this.read(key, options);
    const value = await change(this.#value(entry, options));
    await this.replace(entry, value, options);
    return value;
  }

  /** Replaces all values that the key has now. Concurrent writes stay as siblings. */
  async put(key: Key, value: T, options?: Options): Promise<void> {
    await this.#overwrite(key, this.#encoded(value), this.#with(options));
  }

  /** Writes a sibling, without reading or replacing anything. */
  async add(key: Key, value: T, options?: Options): Promise<void> {
    await this.#write(key, { body: this.#encoded(value) }, this.#with(options));
  }

  /** Removes all values that the key has now. Concurrent writes stay. */
  async delete(key: Key, options?: Options): Promise<void> {
    await this.#overwrite(key, undefined, this.#with(options));
  }

  /** The siblings of a key without a merge, for a later `replace`. */
  async read(key: Key, options?: Options): Promise<Entry<T>> {
    const all = this.#with(options);
    return this.#entry(key, JSON.parse((await this.#cluster.send(this.#reading(key, all), all)).text) as Read);
  }

  /** Replaces exactly the siblings that `read` has found. */
  async replace(entry: Entry<T>, value: T, options?: Options): Promise<void> {
    await this.#write(entry.key, { body: this.#encoded(value), context: entry.context }, this.#with(options));
  }

  /** The keys with a prefix, in byte order. Only with `available` may the list lack some. */
  async *keys(options: Options & { prefix?: Key } = {}): AsyncGenerator<string, void> {
    for await (const page of this.#pages(options.prefix ?? '', this.#with(options))) yield* keysOf(page.keys);
  }

  /** The value of a key, and then each new one. Values in between may be skipped, but never the last. */
  async *watch(key: Key, options?: Options): AsyncGenerator<T | undefined, never> {
    const all = { retryForMs: Infinity, ...this.#with(options) };
    const headers: Record<string, string> = {};
    const poll = { ...this.#reading(key, all), headers, waitMs: WAIT_MS };
    for (;;) {
      const answer = await this.#cluster.send(poll, all);
      // With the floor, a replica that lags does not answer with an older value.
      for (const [theirs, ours] of [['etag', 'if-none-match'], ['ringdove-floor', 'ringdove-floor']] as const) {
        const header = answer.headers.get(theirs);
        if (header !== null) headers[ours] = header;
      }
      if (answer.status !== 304) yield this.#value(this.#entry(key, JSON.parse(answer.text) as Read), options);
    }
  }

  /** Keeps `copy` equal to the keys with a prefix, for as long as the result is iterated. */
  mirror(copy: Map<string, T>, options: Options & { prefix?: Key; cursor?: string | undefined } = {}): AsyncGenerator<Progress, never> {
    // The feed reports a change once a quorum read finds it. A weaker read could miss it for good.
    const all: Options = { retryForMs: Infinity, ...this.#with(options), level: 'quorum', local: false };
    const prefix = options.prefix ?? '';
    return follow(copy, options.cursor, {
      prefix,
      subject: `${this.#name}/${base64(prefix)}:`,
      changes: async (after, waitMs) => {
        const call: Call = { method: 'GET', path: this.#path('changes'), query: { prefix, after }, waitMs };
        const page = JSON.parse((await this.#cluster.send(call, all)).text) as FeedPage;
        // The node may be cut off from those that take the writes.
        if (page.missing.length >= 2) this.#cluster.moveOn();
        return page;
      },
      // Keys without a quorum must not hold up the others.
      list: () => this.#pages(prefix, { ...all, available: true }),
      read: async (keys) => {
        const entries = await this.#readMany(keys, all, true);
        return entries.map((entry) => ({ ...entry, value: this.#value(entry, options) }));
      },
      encode: (value) => this.#codec.encode(value),
    });
  }

  #with(options: Options = {}): Options {
    if (typeof options !== 'object') throw new TypeError('the options must be an object');
    const given = Object.entries(options).filter(([, value]) => value !== undefined);
    const all = { ...this.#options, ...Object.fromEntries(given) };
    const unknown = Object.keys(all).filter((name) => !OPTIONS.includes(name));
    if (unknown.length > 0) throw new TypeError(`unknown options: ${unknown.join(', ')}`);
    return all;
  }

  #path(front: string, key?: Key): string {
    const bucket = `/v1/${front}/${percentEncoded(this.#name)}`;
    if (key === undefined) return bucket;
    const name = percentEncoded(key);
    if (name === '') throw new RefusedError('the key is empty', 'invalid');
    // A URL loses a segment that is just one or two dots.
    return name === '.' || name === '..' ? `${bucket}%2F${name}` : `${bucket}/${name}`;
  }

  #reading(key: Key, options: Options): Call {
    const objection = (answer: Answer) => {
      // Replicas that have lost their data do not know that a key has no value.
      const isUnsure = answer.status === 404 && (JSON.parse(answer.text) as Read).error?.retryable;
      const isWanted = options.available || answer.headers.has('ringdove-short');
      return isUnsure && !isWanted ? 'the replicas of the key are down or catching up' : undefined;
    };
    return { method: 'GET', path: this.#path('kv', keyText(key)), query: queryOf('r', options), objection };
  }

  #entry(key: Key, read: Read): Entry<T> {
    let siblings: T[];
    try {
      siblings = read.values.map((value) => this.#codec.decode(bytesOf(value.value, value.value_base64)));
    } catch (cause) {
      throw new TypeError(`the codec cannot decode ${this.#name}/${keyText(key)}: ${String(cause)}`, { cause });
    }
    const omitted = read.omitted ?? 0;
    const partial = (read.source ?? 'owners') !== 'owners' || omitted > 0;
    return { key: keyText(key), siblings, short: read.short ?? false, partial, omitted, context: read.context };
  }

  /** The one value that the siblings of a key stand for. */
  #value(entry: Entry<T>, options?: Options): T | undefined {
    const count = entry.siblings.length + entry.omitted;
    if (count <= 1) return entry.siblings[0];
    const { merge } = this.#options;
    if (merge && entry.omitted === 0) return present(merge(entry.siblings), '`merge`');
    const remedy = entry.omitted > 0 ? `${entry.omitted} of them do not fit into an answer` : 'give the bucket a `merge`';
    const message = `${this.#name}/${entry.key} has ${count} concurrent values: ${remedy}`;
    throw new ConflictError(message, entry.key, entry.siblings, (value: T) => this.replace(entry, value, options));
  }

  async #readMany(keys: Key[], options: Options, skipsUnavailable: boolean): Promise<Entry<T>[]> {
    const entries = [];
    for (let start = 0; start < keys.length; start += KEYS_PER_BATCH) {
      const batch = keys.slice(start, start + KEYS_PER_BATCH);
      const body = batch.map((key) => JSON.stringify({ op: 'get', key_base64: base64(key) })).join('\n');
      const headers = { 'content-type': 'application/x-ndjson' };
      const call: Call = { method: 'POST', path: this.#path('kv'), query: queryOf('r', options), headers, body };
      const lines = (await this.#cluster.send(call, options)).text.split('\n');
      for (const [index, key] of batch.entries()) {
        const read = JSON.parse(lines[index] || '{}') as Read;
        if (read.source === 'owners') {
          entries.push(this.#entry(key, read));
        } else if (!skipsUnavailable || read.error?.retryable === false) {
          // A single read retries at other nodes, and throws the right error.
          entries.push(await this.read(key, options));
        }
      }
    }
    return entries;
  }

  async *#pages(prefix: Key, options: Options): AsyncGenerator<KeyPage, void> {
    let after = '';
    do {
      const call: Call = { method: 'GET', path: this.#path('kv'), query: { sorted: 'true', prefix, after, available: String(options.available ?? false) } };
      const page = JSON.parse((await this.#cluster.send(call, options)).text) as KeyPage;
      yield page;
      after = page.next;
    } while (after !== '');
  }

  async #overwrite(key: Key, body: Uint8Array | undefined, options: Options): Promise<void> {
    const mayAdd = body !== undefined && options.available;
    let read: Read;
    try {
      const answer = await this.#cluster.send(this.#reading(key, options), mayAdd ? { ...options, retryForMs: CONTEXT_MS } : options);
      read = JSON.parse(answer.text) as Read;
    } catch (error) {
      // Without a replica the value can only become a sibling of those that are there.
      if (mayAdd && error instanceof UnavailableError) return this.#write(key, { body }, options);
      throw error;
    }
    if (!read.omitted) return this.#write(key, { body, context: read.context }, options);
    // A context covers only the siblings that fit into its answer, so they are removed in rounds.
    try {
      await this.#write(key, { context: read.context }, options);
      await this.#overwrite(key, body, options);
    } catch (error) {
      if (!(error instanceof UnavailableError || error instanceof UnknownOutcomeError)) throw error;
      throw new UnknownOutcomeError(`some siblings may have been removed: ${error.message}`, error.code, () => this.#overwrite(key, body, options));
    }
  }

  #encoded(value: T): Uint8Array {
    const body = this.#codec.encode(present(value, 'the value of a write'));
    if (!(body instanceof Uint8Array)) throw new TypeError('the codec must give a Uint8Array');
    // A retry must send the same bytes, even if the program has changed its array meanwhile.
    return new Uint8Array(body);
  }

  /** Writes a body, or else deletes, what the context covers. Without a context, the value becomes a sibling. */
  async #write(key: Key, { body, context }: { body?: Uint8Array; context?: string }, options: Options): Promise<void> {
    if (context === '') throw new RefusedError(`${this.#name}/${keyText(key)} is a counter; use a Redis library`, 'wrong_type');
    const headers: Record<string, string> = { 'idempotency-key': crypto.randomUUID(), 'ringdove-writer': this.#cluster.writer };
    const query = queryOf('w', options);
    let sent = body;
    if (context === undefined) {
      query.blind = 'true';
    } else if (context.length <= HEADER_CONTEXT_MAX) {
      headers['ringdove-context'] = context;
    } else {
      headers['ringdove-context'] = 'body';
      sent = await new Blob([context, '\n', new Uint8Array(body ?? [])]).bytes();
    }
    if (body && options.ttlMs !== undefined) headers['ringdove-ttl'] = duration(options.ttlMs);
    await this.#cluster.send({ method: body ? 'PUT' : 'DELETE', path: this.#path('kv', keyText(key)), query, headers, body: sent }, options);
  }
}

function queryOf(level: 'r' | 'w', options: Options): Record<string, Key> {
  const query: Record<string, Key> = {};
  if (options.level !== undefined) query[level] = String(options.level);
  // Only a request that names its level goes without the options of the bucket's policy.
  else if ([options.available, options.local, level === 'w' ? options.strict : undefined].includes(false)) query[level] = 'quorum';
  if (options.available) query.available = 'true';
  if (options.local) query.local = 'true';
  if (options.strict && level === 'w') query.strict = 'true';
  return query;
}

function present<T>(value: T, what: string): T {
  // A function that has changed its argument and returns nothing would otherwise replace the data.
  if (value === undefined) throw new TypeError(`${what} must not give undefined, which stands for no value; \`delete\` removes a key`);
  if (value instanceof Promise) throw new TypeError(`${what} must not give a promise`);
  return value;
}
