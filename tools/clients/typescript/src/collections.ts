// Counters, maps, sets and sorted sets.
//
// Invariant: a change is not repeated once an attempt may have arrived, because the nodes cannot recognise a repeat.

import { asField, bytesIn, keyText, parameters, parsed, textIn, utf8, type Field, type Key } from './encoding.js';
import { numberOf } from './json.js';
import { paged } from './lists.js';
import { JSON_TYPE, type Operations } from './operations.js';
import { given } from './options.js';

/** The fields of the answers about counters and collections. A score is a text if it is infinite. */
interface Found extends Field<'name'>, Field<'value'> {
  score: number | string;
  rank: number;
  count: number;
  added: number;
  removed: number;
  members: Found[];
}

/** A number as text, which keeps all its digits and may be infinite. */
function amountOf(number: number | bigint): string {
  if (typeof number !== 'number' && typeof number !== 'bigint') throw new TypeError(`give a number, not ${typeof number}`);
  return String(number).replace('Infinity', 'inf');
}

const scoreIn = ({ score }: Found) => (typeof score === 'number' ? score : Number(score.replace('inf', 'Infinity')));

/** The pairs of a `Map`, of a list of pairs, or of an object. */
export function pairsOf<V>(values: Iterable<readonly [Key, V]> | Record<string, V>): Iterable<readonly [Key, V]> {
  const pairs = Symbol.iterator in values ? [...(values as Iterable<readonly [Key, V]>)] : Object.entries(values);
  if (!pairs.every(Array.isArray)) throw new TypeError('give a Map, an object, or pairs of key and value');
  return pairs;
}

abstract class Typed<T> {
  protected abstract readonly front: string;
  protected readonly key: string;

  constructor(protected readonly bucket: Operations<T>, key: Key) {
    this.key = keyText(key);
  }

  protected get path(): string {
    return this.bucket.path(this.front, this.key);
  }

  /** Deletes the key. Concurrent changes stay. */
  async clear(): Promise<void> {
    const { bucket } = this;
    await bucket.send({ method: 'DELETE', path: bucket.path('kv', this.key), query: bucket.writes, headers: bucket.signed({}, false), writes: 'once' });
  }

  protected async read(query = ''): Promise<Found | undefined> {
    const answer = await this.bucket.send({ method: 'GET', path: this.path, query: this.bucket.reads + query, expects: ['not_found'] });
    return answer.status === 404 ? undefined : (parsed(answer) as Found);
  }

  protected async change(op: string, fields: object): Promise<Found> {
    const { bucket } = this;
    const [headers, body] = [bucket.signed({ 'content-type': JSON_TYPE }, true), utf8(JSON.stringify({ op, ...fields }))];
    return parsed(await bucket.send({ method: 'POST', path: this.path, query: bucket.readsAndWrites, headers, body, writes: 'once' })) as Found;
  }
}

/** A number to which concurrent clients add, from `Bucket.counter`. A sum beyond the safe integers is a `bigint`. */
export class Counter<T = unknown> extends Typed<T> {
  protected readonly front = 'counter';

  /** The sum, which is 0 for a key without a value. */
  async get(): Promise<number | bigint> {
    return numberOf((await this.read())?.value ?? '0');
  }

  /** Adds an amount, which may be negative, and returns the sum. */
  async add(amount: number | bigint = 1): Promise<number | bigint> {
    return numberOf(textIn(await this.change('increment', { by: amountOf(amount) }), 'value'));
  }
}

abstract class Collection<T> extends Typed<T> {
  /** The number of members. */
  async count(): Promise<number> {
    return (await this.read('&limit=1'))?.count ?? 0;
  }

  /** Removes members, and returns how many of them were there. */
  async remove(...names: Key[]): Promise<number> {
    return names.length > 0 ? (await this.change('remove', { members: names.map((it) => asField('name', it)) })).removed : 0;
  }

  protected async write(members: object[]): Promise<number> {
    return members.length > 0 ? (await this.change('put', { members })).added : 0;
  }

  protected member(name: Key, query = ''): Promise<Found | undefined> {
    return this.read(parameters(asField('name', name)) + query);
  }

  protected list<Item>(item: (member: Found) => Item, query = '', limit?: number): AsyncGenerator<Item, void> {
    return paged(this.bucket, { path: this.path, query: this.bucket.reads + query, limit }, (page) => (page as Found).members.map(item));
  }
}

/** Fields that change independently, from `Bucket.map`. */
export class FieldMap<T> extends Collection<T> {
  protected readonly front = 'map';

  /** The value of a field, or `undefined`. */
  async get(name: Key): Promise<T | undefined> {
    const found = await this.member(name);
    return found && this.bucket.decoded(this.key, bytesIn(found, 'value'));
  }

  /** Sets a field. Returns 1 if it is new, and otherwise 0. */
  put(name: Key, value: T): Promise<number> {
    return this.putMany([[name, value]]);
  }

  /** Sets fields, and returns how many of them are new. */
  async putMany(values: Iterable<readonly [Key, T]> | Record<string, T>): Promise<number> {
    return this.write(Array.from(pairsOf(values), ([name, it]) => ({ ...asField('name', name), ...asField('value', this.bucket.encoded(it)) })));
  }

  /** Adds an amount to the number in a field, and returns the sum. */
  async increment(name: Key, amount: number | bigint = 1): Promise<number | bigint> {
    return numberOf(textIn(await this.change('increment', { by: amountOf(amount), ...asField('name', name) }), 'value'));
  }

  /** The fields with their values, in no particular order. */
  items(): AsyncGenerator<[string, T], void> {
    return this.list((it) => [textIn(it, 'name'), this.bucket.decoded(this.key, bytesIn(it, 'value'))]);
  }
}

/** Distinct names, from `Bucket.set`. */
export class MemberSet<T = unknown> extends Collection<T> {
  protected readonly front = 'set';

  /** Adds members, and returns how many of them are new. */
  async add(...names: Key[]): Promise<number> {
    return this.write(names.map((it) => asField('name', it)));
  }

  async has(name: Key): Promise<boolean> {
    return (await this.member(name)) !== undefined;
  }

  /** The members, in no particular order. */
  members(): AsyncGenerator<string, void> {
    return this.list((it) => textIn(it, 'name'));
  }
}

/** Names in the order of their scores, from `Bucket.sortedSet`. */
export class SortedSet<T = unknown> extends Collection<T> {
  protected readonly front = 'sorted';

  /** Gives a member a score. Returns 1 if the member is new, and otherwise 0. */
  put(name: Key, score: number): Promise<number> {
    return this.putMany([[name, score]]);
  }

  /** Gives members their scores, and returns how many of them are new. */
  async putMany(scores: Iterable<readonly [Key, number]> | Record<string, number>): Promise<number> {
    return this.write(Array.from(pairsOf(scores), ([name, it]) => ({ ...asField('name', name), score: amountOf(it) })));
  }

  /** Adds an amount to the score of a member, and returns the sum. */
  async increment(name: Key, amount = 1): Promise<number> {
    return scoreIn(await this.change('increment', { by: amountOf(amount), ...asField('name', name) }));
  }

  /** The score of a member, or `undefined`. */
  async score(name: Key): Promise<number | undefined> {
    const found = await this.member(name);
    return found && scoreIn(found);
  }

  /** The number of members before this one, or `undefined`. */
  async rank(name: Key, options: { reverse?: boolean } = {}): Promise<number | undefined> {
    return (await this.member(name, given(options, ['reverse']).reverse ? '&reverse' : ''))?.rank;
  }

  /** The members with their scores, by score and then by name. The range includes both bounds. */
  items(options: { min?: number; max?: number; reverse?: boolean; limit?: number } = {}): AsyncGenerator<[string, number], void> {
    const { min = -Infinity, max = Infinity, reverse, limit } = given(options, ['min', 'max', 'reverse', 'limit']);
    return this.list((it) => [textIn(it, 'name'), scoreIn(it)], parameters({ min: amountOf(min), max: amountOf(max), reverse: String(reverse ?? false) }), limit);
  }
}
