// Keeps a list of conflicts current, by the feed of changes.

import * as api from './api.js';
import { html, notice, update } from './dom.js';

/** The pause between two reloads, so that a burst of changes causes few. */
const STEP_MS = 500;
const RECONNECT_MS = 3_000;
/** The feed of conflicts does not tell when one is resolved, so a list with keys is also reloaded. */
const RECHECK_MS = 5_000;

/** @type {(error: unknown) => HTMLElement} */
const stopped = (error) => notice('warn', `The list may be out of date. ${error instanceof Error ? error.message : error}`);

/**
 * Calls `reload` whenever the conflicts may have changed, for as long as `status` is in the
 * document. `reload` tells whether there are any.
 * @type {(status: HTMLElement, bucket: string, reload: () => Promise<boolean>) => Promise<void>}
 */
export async function followConflicts(status, bucket, reload) {
  /** @type {AbortController | undefined} */
  let stream;
  /** @type {unknown} Why no events arrive. */
  let broken;
  /** @type {unknown} Why the last reload has failed. */
  let failed;
  let [isReady, connectAt, reloadAt] = [false, 0, Infinity];

  /** @param {AbortSignal} signal */
  const listen = async (signal) => {
    try {
      // No cursor is needed, because the list is reloaded after each `ready`.
      await api.conflictEvents(bucket, signal, (name, problem) => {
        if (name === 'ready') [isReady, broken] = [true, undefined];
        if (problem) broken = problem;
        else reloadAt = 0;
      });
      broken ??= new Error('The node has closed the connection.');
    } catch (error) {
      if (!signal.aborted) broken = error;
    }
    [stream, connectAt] = [undefined, signal.aborted ? 0 : performance.now() + RECONNECT_MS];
  };

  while (status.isConnected) {
    // A browser opens only six connections to a host, so hidden tabs must not keep theirs.
    if (document.hidden) stream?.abort();
    else if (!stream && performance.now() >= connectAt) listen((stream = new AbortController()).signal);
    if (!document.hidden && performance.now() >= reloadAt) {
      [reloadAt, failed] = [Infinity, undefined];
      const hasKeys = await reload().catch((error) => (failed = error));
      if (hasKeys) reloadAt = Math.min(reloadAt, performance.now() + RECHECK_MS);
    }
    const problem = broken ?? failed;
    update(status, problem ? stopped(problem) : isReady && html('p', { class: 'quiet' }, 'This list updates by itself.'));
    await new Promise((resolve) => setTimeout(resolve, STEP_MS));
  }
  stream?.abort();
}
