// The operations on the plain values of a bucket.
//
// Invariant: every write carries the context of a read, has a condition, or is blind. So it replaces only values that
// were there before it began, however often and however late it is repeated.

import type { Call, Cluster } from './cluster.js';
import { duration, joined, json, keyText, parameters, parsed, percentEncoded, utf8, type Codec, type Key } from './encoding.js';
import { entryOf, RAW, readIn, type Entry, type Read } from './entry.js';
import { ConflictError, RefusedError, UnavailableError, UnknownOutcomeError } from './errors.js';
import { parse } from './json.js';
import { given, OPTIONS, type BucketOptions, type Options } from './options.js';
import type { Answer } from './transport.js';
import { pauseMs, sleep } from './waiting.js';

export const JSON_TYPE = 'application/json';
/** One value comes as its bytes, and siblings as JSON. */
const RAW_OR_JSON = `${RAW}, ${JSON_TYPE}`;
/** How long an available `put` tries to learn what it replaces. */
const CONTEXT_MS = 2000;
/** The context of a large document goes into the body, because proxies refuse long headers. */
const HEADER_CONTEXT_MAX = 4096;
/** In a serial bucket, this code says that another write has come since the read. */
export const OVERTAKEN = 'too_many_siblings';
const READ_OUTCOMES = ['not_found', 'conflict'];

/** A bucket's codec has refused a stored value. */
export class UndecodableError extends TypeError {}

/** A bucket with the options of one call. */
export class Operations<T> {
  /** The queries of a read, of a write, and of a write for which the node reads first. */
  readonly reads: string;
  readonly writes: string;
  readonly readsAndWrites: string;
  readonly #codec: Codec<T>;
  readonly #quotedName: string;

  constructor(readonly cluster: Cluster, readonly name: string, readonly options: BucketOptions<T>) {
    if (['', '.', '..'].includes(name)) throw new TypeError(`a URL cannot name the bucket "${name}"`);
    this.reads = queryOf('r', options.level, { available: options.available, local: options.local });
    this.writes = queryOf('w', options.level, { available: options.available, local: options.local, strict: options.strict });
    this.readsAndWrites = this.writes + parameters({ r: options.level });
    this.#codec = options.codec ?? (json as Codec<T>);
    this.#quotedName = percentEncoded(name);
  }

  /** The same bucket with further options. The caller takes care of the options that are named in `others`. */
  using(options: Options | undefined, ...others: string[]): Operations<T> {
    return options === undefined ? this : new Operations(this.cluster, this.name, { ...this.options, ...given(options, [...OPTIONS, ...others]) });
  }

  get retryForMs(): number {
    return this.options.retryForMs ?? this.cluster.retryForMs;
  }

  send(call: Call): Promise<Answer> {
    return this.cluster.send(call, this.options);
  }

  path(front: string, key?: Key): string {
    if (key === undefined) return `/v1/${front}/${this.#quotedName}`;
    const name = percentEncoded(key);
    if (name === '') throw new RefusedError('the key is empty', 'invalid');
    // A URL loses a segment that is just one or two dots.
    return `/v1/${front}/${this.#quotedName}${name === '.' || name === '..' ? '%2F' : '/'}${name}`;
  }

  reading(key: string, headers: Record<string, string>): Call {
    return { method: 'GET', path: this.path('kv', key), query: this.reads, headers, expects: READ_OUTCOMES, objection: this.#objection };
  }

  readonly #objection = (answer: Answer) => {
    // Replicas that have lost their data do not know that a key has no value.
    if (answer.status !== 404 || this.options.available || 'ringdove-short' in answer.headers) return undefined;
    return (parsed(answer) as Read).error?.retryable ? 'the replicas of the key are down or catching up' : undefined;
  };

  decoded(key: string, data: Uint8Array | string): T {
    try {
      if (typeof data !== 'string') return this.#codec.decode(data);
      return this.#codec === json ? (parse(data) as T) : this.#codec.decode(utf8(data));
    } catch (cause) {
      throw new UndecodableError(`the codec cannot decode ${this.name}/${key}: ${String(cause)}`, { cause });
    }
  }

  encoded(value: T): Uint8Array {
    const body = this.#codec.encode(present(value, 'the value of a write'));
    if (!(body instanceof Uint8Array)) throw new TypeError('the codec must give a Uint8Array');
    // A retry must send the same bytes, even if the program has changed its array meanwhile.
    return this.#codec === json ? body : new Uint8Array(body);
  }

  entry(key: string, read: Read): Entry<T> {
    return entryOf(key, read, (data) => this.decoded(key, data));
  }

  /** The one value that the siblings of a key stand for. */
  value(entry: Entry<T>): T | undefined {
    const [count, { merge }] = [entry.siblings.length + entry.omitted, this.options];
    if (count > 1 && merge && entry.omitted === 0) return present(merge(entry.siblings), '`merge`');
    if (entry.unanimous) return entry.siblings[0];
    const remedy = entry.omitted > 0 ? `${entry.omitted} of them do not fit into an answer` : 'give the bucket a `merge`';
    const message = `${this.name}/${entry.key} has ${count} concurrent values: ${remedy}`;
    throw new ConflictError(message, entry.key, entry.siblings, (value: T) => this.replace(entry, value));
  }

  async get(key: string): Promise<T | undefined> {
    const answer = await this.send(this.reading(key, { accept: RAW_OR_JSON }));
    return answer.headers['content-type'] === RAW ? this.decoded(key, answer.body) : this.value(this.entry(key, readIn(answer)));
  }

  async read(key: string): Promise<Entry<T>> {
    // No header holds the context of a large document.
    return this.entry(key, readIn(await this.send(this.reading(key, { accept: this.name.startsWith('json:') ? JSON_TYPE : RAW_OR_JSON }))));
  }

  inTurn<R>(key: string, work: () => Promise<R>): Promise<R> {
    return this.cluster.turns.take(`${this.name}/${key}`, this.retryForMs, this.options.signal, work);
  }

  /** Runs a read and a write. In a serial bucket it repeats them until no other write has come in between. */
  async #untilWon<R>(key: string, work: () => Promise<R>): Promise<R> {
    const deadline = performance.now() + this.retryForMs;
    for (let round = 0; ; round++) {
      try {
        return await work();
      } catch (error) {
        if (!(error instanceof RefusedError && error.code === OVERTAKEN && this.name.startsWith('serial:'))) throw error;
        if (performance.now() >= deadline) throw new UnavailableError(`other clients have kept changing ${this.name}/${key}`, 'contended');
      }
      // A long pause would leave the key to the clients that have just won.
      await sleep(pauseMs(round) / 10, this.options.signal);
    }
  }

  update(key: string, change: (value: T | undefined) => T | Promise<T>): Promise<T> {
    return this.#untilWon(key, async () => {
      const entry = await this.read(key);
      const value = await this.cluster.turns.lend(`${this.name}/${key}`, () => change(this.value(entry)));
      await this.replace(entry, value);
      return value;
    });
  }

  async replace(entry: Entry<T>, value: T): Promise<void> {
    const body = this.encoded(value);
    for (let { expiresAt } = entry; ; ) {
      try {
        return void (await this.send(this.#expiring(this.writing(entry.key, body, entry.context), expiresAt)));
      } catch (error) {
        if (!(error instanceof RefusedError && error.code === 'expired')) throw error;
      }
      // The new value would have expired with the old one, unless the key has got a later deadline since.
      const now = await this.read(entry.key);
      if (now.siblings.length === 0 || Number(now.expiresAt) === Number(expiresAt)) return;
      expiresAt = now.expiresAt;
    }
  }

  #expiring(write: Call, at: Date | undefined): Call {
    // An entry that a program has saved as JSON has a text there.
    if (at && this.options.ttlMs === undefined) write.headers = { ...write.headers, 'ringdove-expires-at': new Date(at).toISOString() };
    return write;
  }

  overwrite(key: string, body: Uint8Array | undefined): Promise<void> {
    return this.#untilWon(key, async () => {
      const mayAdd = body !== undefined && this.options.available;
      let read: Read;
      try {
        read = await (mayAdd ? this.using({ retryForMs: CONTEXT_MS }) : this).#context(key);
      } catch (error) {
        if (!(mayAdd && error instanceof UnavailableError)) throw error;
        // Without a replica the value can only become a sibling of those that are there.
        read = {};
      }
      if (!read.omitted) return void (await this.send(this.writing(key, body, read.context)));
      // A context covers only the siblings that fit into its answer, so they are removed in rounds.
      try {
        await this.send(this.writing(key, undefined, read.context));
        await this.overwrite(key, body);
      } catch (error) {
        if (!(error instanceof UnavailableError || error instanceof UnknownOutcomeError)) throw error;
        throw new UnknownOutcomeError(`some siblings may have been removed: ${error.message}`, error.code, () => this.overwrite(key, body));
      }
    });
  }

  /** Reads the context of a key. */
  async #context(key: string): Promise<Read> {
    // With this condition one value is not sent. Unlike the answer to a HEAD, an error still has its text.
    const answer = await this.send(this.reading(key, this.name.startsWith('json:') ? { accept: JSON_TYPE } : { accept: RAW, 'if-none-match': '*' }));
    return answer.headers['content-type'] === JSON_TYPE ? (parsed(answer) as Read) : { context: answer.headers['ringdove-context'] ?? '' };
  }

  /** Writes a body, or else deletes, what the context covers. Without a context, the value becomes a sibling. */
  writing(key: string, body: Uint8Array | undefined, context: string | undefined): Call {
    if (context === '') throw new RefusedError(`${this.name}/${key} is a counter; use \`counter(key)\``, 'wrong_type');
    if (context === undefined) return this.#write(key, body, `${this.writes}&blind=true`, {});
    if (context.length <= HEADER_CONTEXT_MAX) return this.#write(key, body, this.writes, { 'ringdove-context': context });
    return { ...this.#write(key, body, this.writes, { 'ringdove-context': 'body' }), body: joined([utf8(`${context}\n`), body ?? new Uint8Array()]) };
  }

  #write(key: string, body: Uint8Array | undefined, query: string, headers: Record<string, string>): Call {
    headers['idempotency-key'] = crypto.randomUUID();
    return { method: body ? 'PUT' : 'DELETE', path: this.path('kv', key), query, headers: this.signed(headers, !!body), body, writes: 'repeatable' };
  }

  /** Adds the headers with the writer, and with the TTL of a value. */
  signed(headers: Record<string, string>, hasValue: boolean): Record<string, string> {
    headers['ringdove-writer'] = this.cluster.writer;
    if (hasValue && this.options.ttlMs !== undefined) headers['ringdove-ttl'] = duration(this.options.ttlMs);
    return headers;
  }

  putIfAbsent(key: string, value: T): Promise<boolean> {
    return this.#conditionally(this.#write(key, this.encoded(value), '', { 'if-none-match': '*' }));
  }

  putIfUnchanged(entry: Entry<T>, value: T): Promise<boolean> {
    return this.#conditionally(this.#expiring(this.#write(entry.key, this.encoded(value), '', ifUnchanged(entry)), entry.expiresAt));
  }

  deleteIfUnchanged(entry: Entry<T>): Promise<boolean> {
    return this.#conditionally({ method: 'DELETE', path: this.path('kv', entry.key), headers: this.signed(ifUnchanged(entry), false), writes: 'repeatable' });
  }

  async #conditionally(write: Call): Promise<boolean> {
    try {
      await this.send(write);
      return true;
    } catch (error) {
      // After an attempt that may have arrived, the same answer is an `UnknownOutcomeError` instead.
      if (error instanceof RefusedError && ['precondition_failed', 'expired'].includes(error.code)) return false;
      throw error;
    }
  }

  changeTtl(key: Key, method: 'PUT' | 'DELETE', headers: Record<string, string>): Promise<boolean> {
    const call: Call = { method, path: this.path('ttl', keyText(key)), query: this.readsAndWrites, headers, writes: 'repeatable', expects: ['not_found'] };
    return this.inTurn(keyText(key), async () => (await this.send(call)).status === 200);
  }
}

function queryOf(name: 'r' | 'w', level: Options['level'], switches: Record<string, boolean | undefined>): string {
  const query = Object.entries(switches).map(([it, isOn]) => (isOn ? `&${it}=true` : ''));
  // Only a request that names its level goes without the options of the bucket's policy.
  return query.join('') + parameters({ [name]: level ?? (Object.values(switches).includes(false) ? 'quorum' : undefined) });
}

function ifUnchanged({ key, etag }: Entry<unknown>): Record<string, string> {
  if (etag === undefined) throw new RefusedError(`the read of ${key} has no version, because it is a counter or lacks siblings`, 'invalid');
  return { 'if-match': etag };
}

function present<T>(value: T, what: string): T {
  // A function that has changed its argument and returns nothing would otherwise replace the data.
  if (value === undefined) throw new TypeError(`${what} must not give undefined, which stands for no value; \`delete\` removes a key`);
  if (value instanceof Promise) throw new TypeError(`${what} must not give a promise`);
  return value;
}
