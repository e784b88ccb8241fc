// Runs the changes of one key one after another, because they would otherwise be concurrent.

import { type RingdoveError, UnavailableError, UnknownOutcomeError } from './errors.js';
import { node } from './runtime.js';
import { Places } from './waiting.js';

interface Queue {
  places: Places;
  /** Why the last change could not reach the key. */
  failure?: RingdoveError | undefined;
}

export class Turns {
  readonly #queues = new Map<string, Queue>();
  /** The keys whose update has called the running code. A write of one of those would wait for itself. */
  readonly #held = node && new (node.getBuiltinModule('node:async_hooks').AsyncLocalStorage)<string[]>();

  async take<R>(key: string, retryForMs: number, signal: AbortSignal | undefined, work: () => Promise<R>): Promise<R> {
    if (this.#held?.getStore()?.includes(key)) return work();
    const [queue, began] = [this.#queues.getOrInsertComputed(key, () => ({ places: new Places(1) })), performance.now()];
    await queue.places.enter(signal);
    try {
      // Otherwise each change in the queue would try for the whole time, one after another.
      if (queue.failure && performance.now() - began >= retryForMs) {
        throw new UnavailableError(`an earlier call for the key has failed meanwhile: ${queue.failure.message}`, queue.failure.code);
      }
      queue.failure = undefined;
      return await work();
    } catch (error) {
      if (error instanceof UnavailableError || error instanceof UnknownOutcomeError) queue.failure ??= error;
      throw error;
    } finally {
      queue.places.leave();
      if (queue.places.isIdle) this.#queues.delete(key);
    }
  }

  /** Calls a program's function during the turn of a key. */
  lend<R>(key: string, work: () => R): R {
    return this.#held ? this.#held.run([...(this.#held.getStore() ?? []), key], work) : work();
  }
}
