// Keeps a map equal to the keys with a prefix.
//
// Invariant: the cursor that the program sees never passes a change that the copy lacks. A key is removed
// from the copy only because a read has found no value, and never because a list lacks it.

import { readLines, valueIn } from './batches.js';
import { isEqual, keyBytes, parameters, parsed, textIn, type Field, type Key } from './encoding.js';
import type { Read } from './entry.js';
import { RefusedError } from './errors.js';
import { keys } from './lists.js';
import type { Node } from './nodes.js';
import { UndecodableError, type Operations } from './operations.js';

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
  /** Changed keys that the codec cannot decode, or that hold a collection. The copy lacks them. */
  readonly unreadable: string[];
}

/** A page of the feed as a node sends it. */
interface FeedPage {
  changes: Field<'key'>[];
  next: string;
  reset: boolean;
  more: boolean;
  missing: string[];
  complete?: boolean;
}

export async function* follow<T>(bucket: Operations<T>, copy: Map<string, T>, prefix: Key, cursor: string | undefined): AsyncGenerator<Progress, never> {
  const start = keyBytes(prefix);
  // The feed would accept a cursor for other keys, and the copy would never get the existing ones.
  const subject = `${bucket.name}/${start.toBase64()}:`;
  if (cursor && !cursor.startsWith(subject)) throw new RefusedError('the cursor is not from a mirror of this bucket and prefix', 'invalid');
  // The keys that have changed, and that no read at its full level has seen since.
  const behind = new Set<string>();
  const tried: Node[] = [];
  let position = cursor?.slice(subject.length) ?? '';
  let mustList = position === '';
  let nextCatchUp = 0;
  let waitMs = 0;
  for (;;) {
    const query = parameters({ prefix, after: position });
    const page = parsed(await bucket.send({ method: 'GET', path: bucket.path('changes'), query, waitMs, tried })) as FeedPage;
    const seesAll = page.missing.length === 0 || page.complete === true;
    // Otherwise the node may be cut off from those that take the writes, and the next one is asked.
    if (seesAll) tried.length = 0;
    mustList ||= page.reset;
    const due = new Set(page.changes.map((line) => textIn(line, 'key')));
    if (page.reset || performance.now() >= nextCatchUp) {
      behind.forEach((key) => due.add(key));
      if (mustList) {
        mustList = false;
        for (const key of copy.keys()) if (isEqual(keyBytes(key).subarray(0, start.length), start)) due.add(key);
        // Keys without a quorum must not hold up the others.
        for await (const key of keys(bucket.using({ available: true }), { prefix }, (it) => (mustList ||= !it.complete))) due.add(key);
      }
      nextCatchUp = performance.now() + CATCH_UP_MS;
    }
    const names = [...due].sort();
    const reads = await readLines(bucket, names);
    // A conflict must be thrown before the copy changes, or the program would not be told of those changes.
    const found = names.map((key, at) => ({ key, ...outcome(bucket, key, reads[at] ?? {}) }));
    const changed = [];
    for (const { key, isKnown, isShort, value } of found) {
      if (isKnown && !isShort) behind.delete(key);
      else behind.add(key);
      if (!isKnown) continue;
      const old = copy.get(key);
      const isSame = old === undefined || value === undefined ? old === value : isEqual(bucket.encoded(old), bucket.encoded(value));
      if (!isSame) changed.push(key);
      if (value === undefined) copy.delete(key);
      else copy.set(key, value);
    }
    position = page.next;
    const isWhole = !mustList && behind.size === 0;
    if (isWhole) cursor = subject + position;
    waitMs = isWhole && seesAll ? WAIT_MS : CATCH_UP_MS;
    yield { changed, cursor, caughtUp: isWhole && seesAll && !page.more, unreadable: found.filter((it) => it.isUnreadable).map((it) => it.key) };
  }
}

function outcome<T>(bucket: Operations<T>, key: string, read: Read): { isKnown: boolean; isShort?: boolean; isUnreadable?: boolean; value?: T } {
  const { error, source, short } = read;
  if (error?.retryable === false) {
    if (!['refused', 'wrong_type'].includes(error.code)) throw new RefusedError(`${error.message}; ${error.hint}`, error.code);
    return { isKnown: true, isUnreadable: true };
  }
  try {
    return source === 'owners' ? { isKnown: true, isShort: short, value: valueIn(bucket, key, read) } : { isKnown: false };
  } catch (failure) {
    if (!(failure instanceof UndecodableError)) throw failure;
    return { isKnown: true, isShort: short, isUnreadable: true };
  }
}
