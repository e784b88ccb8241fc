// Pauses, and queues for a limited number of places. A signal ends each wait.

/** A timer with a longer delay fires at once. */
export const DELAY_MAX_MS = 2 ** 31 - 1;

/** Resolves when `start` calls its argument. If the signal comes first, it calls the result of `start`, and rejects. */
function abortable(signal: AbortSignal | undefined, start: (done: () => void) => () => void): Promise<void> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const abort = () => {
      cancel();
      reject(signal?.reason as Error);
    };
    const cancel = start(() => {
      signal?.removeEventListener('abort', abort);
      resolve();
    });
    signal?.addEventListener('abort', abort, { once: true });
  });
}

export function sleep(ms: number, signal: AbortSignal | undefined): Promise<void> {
  return abortable(signal, (done) => {
    const timer = setTimeout(done, Math.min(Math.max(0, ms), DELAY_MAX_MS));
    return () => clearTimeout(timer);
  });
}

/** The pause before the repeat with this number, which begins at 0: an exponential backoff with jitter. */
export function pauseMs(number: number): number {
  return (Math.min(20 * 2 ** number, 1000) * (1 + Math.random())) / 2;
}

/** A semaphore that serves in the order of arrival. */
export class Places {
  readonly #waiting = new Set<() => void>();
  #taken = 0;

  constructor(readonly count: number) {}

  get isIdle(): boolean {
    return this.#taken === 0;
  }

  /** Takes a place, which must be given back with `leave`. There is a promise only if that takes a wait. */
  enter(signal: AbortSignal | undefined): Promise<void> | undefined {
    if (this.#taken < this.count) return void this.#taken++;
    return abortable(signal, (done) => {
      this.#waiting.add(done);
      return () => this.#waiting.delete(done);
    });
  }

  leave(): void {
    const [next] = this.#waiting;
    if (!next) return void this.#taken--;
    this.#waiting.delete(next);
    next();
  }
}
