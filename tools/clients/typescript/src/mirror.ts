// Keeps a map equal to the keys with a prefix.
//
// Invariant: the cursor that the program sees never passes a change that the copy lacks. A key is removed
// from the copy only because a read has found no value, and never because a list lacks it.

import { keyBytes, keysOf, type Key, type KeyLine } from './encoding.js';
import { RefusedError } from './errors.js';

/** How long a node holds a request while nothing changes. A frozen node is noticed only after that. */
export const WAIT_MS = 10_000;
/** How often a mirror tries again for what it could not list or read. */
const CATCH_UP_MS = 2000;

/** What one step of a mirror has done. */
export interface Progress {
  /** The keys that were set in the copy, or removed from it. */
  readonly changed: string[];
  /** Save it together with the copy, and pass it to the next `mirror`. */
  readonly cursor: string | undefined;
  /** The cluster has no further change for the copy at the moment. */
  readonly caughtUp: boolean;
}

/** A page of the feed as a node sends it. */
export interface FeedPage {
  changes: KeyLine[];
  next: string;
  reset: boolean;
  more: boolean;
  missing: string[];
}

/** What a mirror needs of its bucket. */
interface Source<T> {
  prefix: Key;
  /** Names the bucket and the prefix, at the start of each cursor. */
  subject: string;
  changes(after: string, waitMs: number): Promise<FeedPage>;
  list(): AsyncIterable<{ keys: KeyLine[]; complete: boolean }>;
  /** Leaves out the keys that cannot be read just now. */
  read(keys: string[]): Promise<{ key: string; value: T | undefined; short: boolean; partial: boolean }[]>;
  encode(value: T): Uint8Array;
}

export async function* follow<T>(copy: Map<string, T>, cursor: string | undefined, source: Source<T>): AsyncGenerator<Progress, never> {
  const prefix = keyBytes(source.prefix);
  // The keys that have changed, and that no read at its full level has seen since.
  const behind = new Set<string>();
  // The feed would accept a cursor for other keys, and the copy would never get the existing ones.
  if (cursor && !cursor.startsWith(source.subject)) throw new RefusedError('the cursor is not from a mirror of this bucket and prefix', 'invalid');
  let position = cursor?.slice(source.subject.length) ?? '';
  let mustList = position === '';
  let nextCatchUp = 0;
  let waitMs = 0;
  for (;;) {
    const page = await source.changes(position, waitMs);
    mustList ||= page.reset;
    const due = new Set(keysOf(page.changes));
    if (page.reset || performance.now() >= nextCatchUp) {
      behind.forEach((key) => due.add(key));
      if (mustList) {
        mustList = false;
        for (const key of copy.keys()) if (isEqual(keyBytes(key).subarray(0, prefix.length), prefix)) due.add(key);
        for await (const listed of source.list()) {
          keysOf(listed.keys).forEach((key) => due.add(key));
          mustList ||= !listed.complete;
        }
      }
      nextCatchUp = performance.now() + CATCH_UP_MS;
    }
    due.forEach((key) => behind.add(key));
    const changed = [];
    for (const { key, value, short, partial } of await source.read([...due].sort())) {
      if (partial) continue;
      if (!short) behind.delete(key);
      const old = copy.get(key);
      const isSame = old === undefined || value === undefined ? old === value : isEqual(source.encode(old), source.encode(value));
      if (!isSame) changed.push(key);
      if (value === undefined) copy.delete(key);
      else copy.set(key, value);
    }
    position = page.next;
    const isWhole = !mustList && behind.size === 0;
    if (isWhole) cursor = source.subject + position;
    waitMs = isWhole ? WAIT_MS : CATCH_UP_MS;
    // Fewer than two missing members hide no write that has met a quorum of three.
    yield { changed, cursor, caughtUp: isWhole && !page.more && page.missing.length < 2 };
  }
}

function isEqual(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, index) => byte === b[index]);
}
