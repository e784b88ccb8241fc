// A lock that ends unless it is renewed.
//
// Invariant: the client counts a lease as held for less time than the cluster does, from the start of its last request.

import { duration, keyText, parsed, type Key } from './encoding.js';
import { RingdoveError, UnavailableError, UnknownOutcomeError } from './errors.js';
import type { Operations } from './operations.js';
import { given } from './options.js';
import { pauseMs, sleep } from './waiting.js';

/** The parts of the TTL after which a lease is renewed, and for which it counts as held. Clocks differ in their rates. */
const RENEW_AFTER = 0.3;
const VALID_FOR = 0.9;

const isPassing = (error: unknown) => error instanceof UnavailableError || error instanceof UnknownOutcomeError;

/** A lease, from `Bucket.lease`. */
export class Lease<T = unknown> {
  readonly #bucket: Operations<T>;
  /** A renewal or a release has no purpose once the TTL has passed. */
  readonly #hasty: Operations<T>;
  readonly #key: string;
  readonly #ttlMs: number;
  #fence: number | undefined;
  #validUntil = -Infinity;

  constructor(bucket: Operations<T>, key: Key, ttlMs: number) {
    if (!(ttlMs > 0)) throw new TypeError('give the TTL of the lease in milliseconds');
    this.#bucket = bucket;
    this.#hasty = bucket.using({ retryForMs: Math.min(bucket.retryForMs, ttlMs) });
    this.#key = keyText(key);
    this.#ttlMs = ttlMs;
  }

  /** The fencing number, which is higher than that of every earlier holder. */
  get fence(): number | undefined {
    return this.#fence;
  }

  /** Whether the lease is certainly still this one's. */
  get isHeld(): boolean {
    return performance.now() < this.#validUntil;
  }

  /** Takes the lease. False if another holder still has it after `waitMs`. */
  async acquire(options: { waitMs?: number } = {}): Promise<boolean> {
    const deadline = performance.now() + (given(options, ['waitMs']).waitMs ?? 0);
    // With one ID for all tries, the lease is not lost to an attempt of this client that arrives late.
    const headers = { 'idempotency-key': crypto.randomUUID(), 'ringdove-writer': this.#bucket.cluster.writer };
    for (let round = 0; ; round++) {
      // If retries have used up the TTL, a renewal tells whether the lease is still there.
      if ((await this.#send(this.#bucket, 'POST', headers)) && (this.isHeld || (await this.renew()))) return true;
      if (performance.now() >= deadline) return false;
      await sleep(Math.min(pauseMs(round), deadline - performance.now()), this.#bucket.options.signal);
    }
  }

  /** Starts the TTL again. False if the lease is lost. */
  async renew(): Promise<boolean> {
    return this.#fence !== undefined && this.#send(this.#hasty, 'PUT', { 'ringdove-fence': String(this.#fence) });
  }

  /** Gives the lease up, if this object has acquired it. */
  async release(): Promise<void> {
    const [fence, path] = [this.#fence, this.#bucket.path('lease', this.#key)];
    [this.#fence, this.#validUntil] = [undefined, -Infinity];
    if (fence === undefined) return;
    await this.#hasty.send({ method: 'DELETE', path, headers: { 'ringdove-fence': String(fence) }, writes: 'repeatable', expects: ['lease_lost'] });
  }

  /** Waits for the lease, renews it while `work` runs, and releases it. If it is lost, the signal aborts and this throws. */
  async hold<R>(work: (signal: AbortSignal) => R | Promise<R>): Promise<R> {
    await this.acquire({ waitMs: Infinity });
    const [ended, lost] = [new AbortController(), new AbortController()];
    const lose = () => lost.abort(new RingdoveError(`the lease ${this.#bucket.name}/${this.#key} was lost before its work ended`, 'lease_lost'));
    const pause = (ms: number) => sleep(ms, ended.signal);
    const keep = async () => {
      do await pause(RENEW_AFTER * this.#ttlMs);
      while (await this.renew().catch(isPassing));
    };
    const watch = async () => {
      while (this.isHeld) await pause(this.#validUntil - performance.now());
    };
    // Each of the two ends when the lease is lost, and rejects once the work has ended.
    Promise.race([keep(), watch()]).then(lose, () => {});
    try {
      const result = await work(lost.signal);
      if (!this.isHeld) lose();
      lost.signal.throwIfAborted();
      return result;
    } finally {
      ended.abort();
      // If no node answers, the lease ends with its TTL.
      await this.release().catch((error: unknown) => (isPassing(error) ? undefined : Promise.reject(error as Error)));
    }
  }

  async #send(bucket: Operations<T>, method: 'POST' | 'PUT', own: Record<string, string>): Promise<boolean> {
    const [began, headers, fence] = [performance.now(), { ...own, 'ringdove-ttl': duration(this.#ttlMs) }, this.#fence];
    const answer = await bucket.send({ method, path: bucket.path('lease', this.#key), headers, writes: 'repeatable', expects: ['lease_held', 'lease_lost'] });
    // A release may have come during a renewal.
    if (method === 'PUT' && this.#fence !== fence) return false;
    if (answer.status === 200) [this.#fence, this.#validUntil] = [(parsed(answer) as { fence: number }).fence, began + VALID_FOR * this.#ttlMs];
    else if (method === 'PUT') this.#validUntil = -Infinity;
    return answer.status === 200;
  }
}
