// Reads and writes of many keys in few requests.
//
// Invariant: a batch only saves time. A key whose line fails gets a request of its own, with its retries and its error.

import type { Call } from './cluster.js';
import { asField, keyText, textOf, utf8, type Key } from './encoding.js';
import type { Read } from './entry.js';
import { RefusedError, RingdoveError, UnavailableError, UnknownOutcomeError } from './errors.js';
import { OVERTAKEN, type Operations } from './operations.js';

export const KEYS_PER_BATCH = 256;
const BYTES_PER_BATCH = 1 << 20;

/** The answer to a line. */
type Line = Read & { outcome?: string };

/** Sends lines, and returns an answer for each. */
async function batch<T>(bucket: Operations<T>, lines: object[], terms: Partial<Call>): Promise<Line[]> {
  const [body, headers] = [utf8(lines.map((it) => JSON.stringify(it)).join('\n')), { ...terms.headers, 'content-type': 'application/x-ndjson' }];
  const answer = await bucket.send({ ...terms, method: 'POST', path: bucket.path('kv'), headers, body });
  const answers = JSON.parse(`[${textOf(answer.body).trim().replaceAll('\n', ',')}]`) as Line[];
  return lines.map((_, at) => answers[at] ?? {});
}

/** The answers to reads of these keys. */
export async function readLines<T>(bucket: Operations<T>, keys: string[]): Promise<Read[]> {
  const answers = [];
  for (let start = 0; start < keys.length; start += KEYS_PER_BATCH) {
    const lines = keys.slice(start, start + KEYS_PER_BATCH).map((key) => ({ op: 'get', ...asField('key', key) }));
    answers.push(...(await batch(bucket, lines, { query: bucket.reads })));
  }
  return answers;
}

/** The value in a read that intact replicas have answered. */
export function valueIn<T>(bucket: Operations<T>, key: string, read: Read): T | undefined {
  const only = read.values?.length === 1 && !read.omitted ? read.values[0]?.value : undefined;
  return only === undefined ? bucket.value(bucket.entry(key, read)) : bucket.decoded(key, only);
}

/** The values of those keys that have one. */
export async function valuesIn<T>(bucket: Operations<T>, keys: string[], reads: Read[]): Promise<Map<string, T>> {
  const found = new Map<string, T>();
  for (const [at, key] of keys.entries()) {
    const read = reads[at];
    const value = read?.source === 'owners' ? valueIn(bucket, key, read) : await bucket.get(key);
    if (value !== undefined) found.set(key, value);
  }
  return found;
}

/** The writes of one `putMany`, which can go on after a failure. */
export class PutMany<T> {
  readonly #bucket: Operations<T>;
  readonly #bodies: [string, Uint8Array][];
  /** How many of those a batch has taken. */
  #taken = 0;
  #mayHaveWritten = false;
  /** The keys that need requests of their own, each with the write that a batch has attempted. */
  readonly #single: { key: string; body: Uint8Array; write?: Call | undefined }[] = [];

  constructor(bucket: Operations<T>, values: Iterable<readonly [Key, T]>) {
    this.#bucket = bucket;
    this.#bodies = [...new Map(Array.from(values, ([key, value]) => [keyText(key), bucket.encoded(value)]))];
  }

  async run(): Promise<void> {
    try {
      while (this.#single.length > 0 || this.#taken < this.#bodies.length) await (this.#single.length > 0 ? this.#putSingle() : this.#putBatch());
    } catch (error) {
      if (error instanceof RefusedError) error.message += ' (putMany is not atomic, so other keys may have been written)';
      this.#mayHaveWritten ||= error instanceof UnknownOutcomeError;
      if (!this.#mayHaveWritten || !(error instanceof UnavailableError || error instanceof UnknownOutcomeError)) throw error;
      throw new UnknownOutcomeError(`only some of the keys may have been written: ${error.message}`, error.code, () => this.run());
    }
  }

  async #putBatch(): Promise<void> {
    const bucket = this.#bucket;
    let bytes = 0;
    const next = this.#bodies.slice(this.#taken, this.#taken + KEYS_PER_BATCH).filter(([, body], at) => (bytes += body.length) <= BYTES_PER_BATCH || at === 0);
    const reads = await readLines(bucket, next.map(([key]) => key));
    this.#taken += next.length;
    const [writes, lines] = [[], []] as [{ key: string; body: Uint8Array; write: Call }[], object[]];
    for (const [at, [key, body]] of next.entries()) {
      const { source, omitted, context } = reads[at] ?? {};
      if (source !== 'owners' || omitted || !context) {
        this.#single.push({ key, body });
        continue;
      }
      const write = bucket.writing(key, body, context);
      writes.push({ key, body, write });
      lines.push({ op: 'put', context, idempotency_key: write.headers?.['idempotency-key'], idempotency_age_ms: 0, ...asField('key', key), ...asField('value', body) });
    }
    if (lines.length === 0) return;
    const sentAt = performance.now();
    let [answers, isUnsent] = [[] as Line[], false];
    try {
      answers = await batch(bucket.using({ retryForMs: 0 }), lines, { query: bucket.writes, headers: bucket.signed({}, true), writes: 'once' });
    } catch (error) {
      if (!(error instanceof RingdoveError)) throw error;
      isUnsent = !(error instanceof UnknownOutcomeError);
    }
    for (const [at, single] of writes.entries()) {
      const hasFailed = isUnsent || answers[at]?.error?.partly_written === false;
      this.#mayHaveWritten ||= !hasFailed;
      if (answers[at]?.outcome === 'ok') continue;
      single.write.inDoubtSince = hasFailed ? undefined : sentAt;
      this.#single.push(single);
    }
  }

  async #putSingle(): Promise<void> {
    const [single] = this.#single;
    if (!single) return;
    try {
      await (single.write ? this.#bucket.send(single.write) : this.#bucket.overwrite(single.key, single.body));
      this.#mayHaveWritten = true;
      this.#single.shift();
    } catch (error) {
      if (!(error instanceof RefusedError && error.code === OVERTAKEN && single.write)) throw error;
      single.write = undefined;
    }
  }
}
