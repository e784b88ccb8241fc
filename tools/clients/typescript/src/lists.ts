// Lists of keys, with and without their values.

import { KEYS_PER_BATCH, readLines, valuesIn } from './batches.js';
import { parameters, parsed, textIn, type Field } from './encoding.js';
import type { Read } from './entry.js';
import type { Operations } from './operations.js';
import type { RangeOptions } from './options.js';

const ITEMS_PER_PAGE = 1000;

export interface KeyPage {
  keys: (Field<'key'> & { data_types?: string[] })[];
  reads: Read[];
  complete: boolean;
}

/** The items of a list's pages, up to a number. */
export async function* paged<T, Item>(
  bucket: Operations<T>,
  { path, query, limit, size = ITEMS_PER_PAGE }: { path: string; query: string; limit: number | undefined; size?: number },
  itemsIn: (page: unknown) => Item[] | Promise<Item[]>,
): AsyncGenerator<Item, void> {
  let [after, left] = ['', limit ?? Infinity];
  if (!(left >= 0)) throw new TypeError('`limit` must not be negative');
  while (left > 0) {
    const page = parsed(await bucket.send({ method: 'GET', path, query: query + parameters({ after, limit: Math.min(size, left) }) }));
    const items = await itemsIn(page);
    for (const item of items) yield item;
    after = (page as { next: string }).next;
    left = after === '' ? 0 : left - items.length;
  }
}

/** A list goes without the bucket's policy whenever a read does. */
function availability<T>({ options, reads }: Operations<T>): string {
  return options.available ? '&available=true' : reads.includes('&r=') ? '&available=false' : '';
}

export function keys<T>(bucket: Operations<T>, { prefix, start, limit }: RangeOptions, onPage?: (page: KeyPage) => void): AsyncGenerator<string, void> {
  const query = parameters({ sorted: 'true', prefix: prefix ?? '', start: start ?? '' }) + availability(bucket);
  return paged(bucket, { path: bucket.path('kv'), query, limit }, (page) => {
    onPage?.(page as KeyPage);
    return (page as KeyPage).keys.map((line) => textIn(line, 'key'));
  });
}

/** Collections are left out. */
export function items<T>(bucket: Operations<T>, { prefix, start, limit }: RangeOptions): AsyncGenerator<[string, T], void> {
  const query = parameters({ sorted: 'true', values: 'true', prefix: prefix ?? '', start: start ?? '' }) + availability(bucket) + bucket.reads.replace('&available=true', '');
  return paged(bucket, { path: bucket.path('kv'), query, limit, size: KEYS_PER_BATCH }, async (answer) => {
    const page = answer as KeyPage;
    const names = page.keys.map((line) => textIn(line, 'key'));
    const reads = [...page.reads, ...(await readLines(bucket, names.slice(page.reads.length)))];
    const isKept = (_: unknown, at: number) => !page.keys[at]?.data_types || reads[at]?.values !== undefined;
    return [...(await valuesIn(bucket, names.filter(isKept), reads.filter(isKept)))];
  });
}
