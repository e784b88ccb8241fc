// The calls of the client, against real nodes. Most tests share one, and each has buckets of its own.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { bytes, connect, ConflictError, RefusedError, UnavailableError } from 'ringdove';
import { TestCluster } from 'ringdove/testing';

const node = await TestCluster.start();
after(() => node.close());
// A busy machine must cause no error.
const PATIENT = { timeoutMs: 30_000, retryForMs: 120_000 };
const db = await node.connect({ ...PATIENT, name: 'zoë' });
const HOUR = 3_600_000;
const times = (count, each) => Array.from({ length: count }, (_, at) => each(at));
const increment = (count) => (count ?? 0) + 1;

test('an entry has the writer and the times of its values', async () => {
  const bucket = db.bucket('entries');
  await bucket.put('k', 1, { ttlMs: HOUR });
  const entry = await bucket.read('k');
  assert.deepEqual([entry.siblings, entry.writer, entry.expiresAt - entry.writtenAt], [[1], 'zoë', HOUR]);
  await sleep(2);
  await bucket.add('k', 2);
  const both = await bucket.read('k');
  assert.deepEqual([both.siblings, both.writes[0], both.expiresAt], [[1, 2], entry.writes[0], undefined]);
});

test('an update keeps the TTL, and only expire and persist change it', async () => {
  for (const bucket of ['ttl', 'json:ttl', 'serial:ttl'].map((name) => db.bucket(name))) {
    assert.equal(await bucket.expire('k', HOUR), false);
    await bucket.put('k', 1, { ttlMs: HOUR });
    const { expiresAt } = await bucket.read('k');
    await bucket.update('k', increment);
    assert(await bucket.putIfUnchanged(JSON.parse(JSON.stringify(await bucket.read('k'))), 3));
    assert.deepEqual([await bucket.get('k'), (await bucket.read('k')).expiresAt], [3, expiresAt]);
    assert((await bucket.expire('k', 2 * HOUR)) && (await bucket.read('k')).expiresAt > expiresAt);
    assert((await bucket.persist('k')) && (await bucket.read('k')).expiresAt === undefined);
  }
});

test('a value that expires during its update stays gone, unless it was renewed', async () => {
  const bucket = db.bucket('expiring');
  for (const [key, wanted] of [['gone', undefined], ['renewed', 2]]) {
    await bucket.put(key, 1, { ttlMs: 2000 });
    await bucket.update(key, async () => {
      if (wanted) await bucket.expire(key, HOUR);
      return sleep(2050, 2);
    });
    assert.equal(await bucket.get(key), wanted);
  }
});

test('one client wins a condition', async () => {
  const bucket = db.bucket('conditions');
  const won = await Promise.all(times(20, (at) => bucket.putIfAbsent('k', at)));
  assert.deepEqual([won.filter(Boolean).length, await bucket.get('k')], [1, won.indexOf(true)]);
  const entry = await bucket.read('k');
  assert.deepEqual([await bucket.putIfUnchanged(entry, 'a'), await bucket.putIfUnchanged(entry, 'b'), await bucket.deleteIfUnchanged(entry)], [true, false, false]);
  assert((await bucket.deleteIfUnchanged(await bucket.read('k'))) && (await bucket.putIfUnchanged(await bucket.read('k'), 'new')));
});

test('updates take turns, and those of a serial bucket repeat until they win', async () => {
  const others = (await Promise.all(times(4, () => node.connect(PATIENT)))).map((it) => it.bucket('serial:turns'));
  for (const buckets of [[db.bucket('turns')], others]) {
    const sums = await Promise.all(times(140, (at) => buckets[at % buckets.length].update('k', increment)));
    assert.deepEqual(sums.sort((a, b) => a - b), times(140, increment));
  }
});

test('a signal ends a wait for a turn, and a failed function ends its turn', async () => {
  const bucket = db.bucket('signals');
  const gate = Promise.withResolvers();
  const failed = assert.rejects(bucket.update('k', () => gate.promise.then(() => Promise.reject(new RangeError()))), RangeError);
  await assert.rejects(bucket.put('k', 9, { signal: AbortSignal.timeout(10) }), { name: 'TimeoutError' });
  gate.resolve();
  await failed;
  assert.equal(await bucket.update('k', increment), 1);
});

test('ten thousand calls at once succeed beside more watches than requests in flight', async () => {
  const bucket = db.bucket('burst');
  const watches = times(100, () => bucket.watch('watched'));
  await Promise.all(watches.map((it) => it.next()));
  const changes = Promise.all(watches.map(async (it) => (await it.next()).value));
  await bucket.put('k', 1);
  assert.deepEqual(await Promise.all(times(10_000, () => bucket.get('k'))), times(10_000, () => 1));
  await bucket.put('watched', 2);
  assert.deepEqual(await changes, times(100, () => 2));
});

test('equal siblings are no conflict', async () => {
  const bucket = db.bucket('equal');
  await Promise.all(times(2, () => bucket.add('k', [1])));
  assert.deepEqual([await bucket.get('k'), await db.bucket('equal', { merge: (all) => all.length }).get('k')], [[1], 2]);
  await bucket.add('k', [2]);
  await assert.rejects(bucket.get('k'), ConflictError);
});

test('JSON keeps every digit, and refuses what it would lose', async () => {
  const [bucket, raw] = [db.bucket('digits'), db.bucket('digits', { codec: bytes })];
  const text = new TextEncoder().encode('[1234567890123456789,-9007199254740993,0.12345678901234567890123,1e400,1e-400,"1234567890123456789",0.5]');
  await raw.put('k', text);
  assert.deepEqual((await bucket.update('k', (it) => it)).slice(0, 2), [1234567890123456789n, -9007199254740993n]);
  for (const value of [new Map(), [undefined], { a: NaN }, { a: Buffer.from('a') }, new Date(NaN), [() => 1], undefined]) {
    await assert.rejects(bucket.put('k', value), TypeError);
  }
  assert.deepEqual(await raw.get('k'), text);
  await bucket.put('k', { large: 2 ** 60, third: 1 / 3, exact: 2n ** 60n, absent: undefined });
  assert.deepEqual(await bucket.getMany(['k']), new Map([['k', { large: 2 ** 60, third: 1 / 3, exact: 2n ** 60n }]]));
});

test('many keys are written, and listed in pages', async () => {
  const bucket = db.bucket('many');
  const pairs = times(1200, (at) => [`k${String(at).padStart(4, '0')}`, 'é'.repeat(at % 400 === 7 ? 300_000 : 1) + at]);
  await Promise.all(['old', 'older'].map((it) => bucket.add('k0001', it)));
  await bucket.putMany([...pairs, ['l', 1]]);
  await bucket.set('k0500-set').add('a');
  assert.deepEqual(await Array.fromAsync(bucket.items({ prefix: 'k' })), pairs);
  assert.deepEqual(await Array.fromAsync(bucket.items({ prefix: 'k', start: 'k0499', limit: 300 })), pairs.slice(499, 799));
  assert.deepEqual(await Array.fromAsync(bucket.keys({ start: 'k1199', limit: 5 })), ['k1199', 'l']);
  for (const other of ['json:many', 'serial:many'].map((name) => db.bucket(name))) {
    for (const value of [[1], [2]]) await other.putMany({ a: value, '\udcff': value }, { ttlMs: HOUR });
    assert.deepEqual(await Array.fromAsync(other.items()), [['a', [2]], ['\udcff', [2]]]);
    assert((await other.read('a')).expiresAt);
  }
});

test('counters, maps, sets and sorted sets', async () => {
  const bucket = db.bucket('types');
  const [counter, map, set, scores] = [bucket.counter('counter'), bucket.map('map'), bucket.set('set'), bucket.sortedSet('sorted')];
  assert.deepEqual([await counter.get(), await counter.add(), await counter.add(2n ** 60n), await counter.clear(), await counter.add(0.5)], [0, 1, 2n ** 60n + 1n, undefined, 0.5]);
  assert.deepEqual([await map.put('a', {}), await map.putMany({ a: [], b: 2 }), await map.increment('b', 3), await map.count()], [1, 1, 5, 2]);
  assert.deepEqual([await map.get('a'), await map.get('none'), await map.remove('a', 'none'), await Array.fromAsync(map.items())], [[], undefined, 1, [['b', 5]]]);
  const names = times(2500, (at) => `é+${at}`);
  assert.deepEqual([await set.count(), await set.has('a'), await set.add(...names), await set.has('é+1')], [0, false, 2500, true]);
  assert.deepEqual((await Array.fromAsync(set.members())).sort(), names.sort());
  assert.deepEqual([await scores.put('a', 1), await scores.putMany({ b: 2.5, c: Infinity }), await scores.increment('a', 2)], [1, 2, 3]);
  assert.deepEqual([await scores.score('c'), await scores.score('none'), await scores.rank('b'), await scores.rank('b', { reverse: true })], [Infinity, undefined, 0, 2]);
  assert.deepEqual(await Array.fromAsync(scores.items({ min: 2.5, max: 3 })), [['b', 2.5], ['a', 3]]);
  assert.deepEqual(await Array.fromAsync(scores.items({ reverse: true, limit: 2 })), [['c', Infinity], ['a', 3]]);
  await assert.rejects(bucket.counter('set').add(), RefusedError);
});

test('a lease has one holder, and its work learns of its loss', async () => {
  const bucket = db.bucket('leases');
  const [first, second] = [bucket.lease('k', HOUR), bucket.lease('k', 3000)];
  assert((await first.acquire()) && !(await second.acquire({ waitMs: 100 })) && (await first.renew()));
  const { fence } = first;
  await first.release();
  assert(await second.hold(async () => (await sleep(3200, second)).isHeld && second.fence > fence && !(await first.acquire())));
  const untilLost = (signal) => bucket.delete('k').then(() => sleep(HOUR, 0, { signal }).catch(() => {}));
  await assert.rejects(second.hold(untilLost), { code: 'lease_lost' });
});

test('a mirror goes on past what it cannot read', async () => {
  const [bucket, copy] = [db.bucket('mirror'), new Map([['b', 'old']])];
  await bucket.put('a', 1);
  await db.bucket('mirror', { codec: bytes }).put('b', Uint8Array.of(255));
  await bucket.set('c').add('member');
  const { value } = await bucket.mirror(copy).next();
  assert.deepEqual([copy, value.changed, value.unreadable], [new Map([['a', 1]]), ['a', 'b'], ['b', 'c']]);
});

test('fetch serves as well', async () => {
  const bucket = (await node.connect({ ...PATIENT, fetch })).bucket('fetch');
  for (const value of [1, 2]) await bucket.put('k', value);
  assert.deepEqual([await bucket.update('k', increment), await bucket.counter('c').add(), await bucket.get('none')], [3, 1, undefined]);
});

test('an unknown option is an error, and a token is neither sent in clear text nor shown', async () => {
  const [endpoint] = node.endpoints;
  await (await connect(endpoint, { token: '', ca: undefined, name: null, timeoutMs: Infinity })).bucket('b').put('k', 1, { level: null });
  await assert.rejects(connect(endpoint, { timeout: 1 }), /unknown options: timeout/);
  await assert.rejects(db.bucket('b').get('k', { limit: 1 }), /unknown options: limit/);
  await assert.rejects(db.bucket('b').get('k', { available: 'false' }), /is a boolean/);
  await assert.rejects(db.bucket('b').putMany(['ab']), /pairs/);
  await assert.rejects(db.bucket('b').get('k'.repeat(70_000)), RefusedError);
  await assert.rejects(connect(endpoint, { ca: 'hidden' }), (error) => !error.stack.includes('hidden'));
  for (const [address, token] of [[`http://${endpoint}`, 'hidden'], [endpoint, 'hidden ö'], [`https://a:hidden@${endpoint}`, undefined]]) {
    await assert.rejects(connect(address, { token }), (error) => error instanceof TypeError && !error.stack.includes('hidden'));
  }
});

test('a client leaves a side without a majority, and a killed node', async () => {
  await using cluster = await TestCluster.start({ nodes: 3 });
  const free = (await connect(cluster.addresses.a, PATIENT)).bucket('b');
  const alone = (await cluster.connect({ node: 'a', retryForMs: 0 })).bucket('b');
  await cluster.run('bucket set cache --available');
  const cache = (await cluster.connect({ node: 'a', retryForMs: 0 })).bucket('cache');
  await cluster.split('a');
  for (const list of ['keys', 'items']) {
    assert.deepEqual(await Array.fromAsync(cache[list]()), []);
    await assert.rejects(Array.fromAsync(cache[list]({ available: false })), UnavailableError);
  }
  await assert.rejects(alone.putMany({ k: 0 }), UnavailableError);
  await free.putMany({ k: 1, l: 2 });
  await cluster.heal();
  for (const name of ['a', 'b', 'c']) {
    await cluster.kill(name);
    await free.update('k', increment);
    await cluster.restart(name);
  }
  assert.deepEqual(await Array.fromAsync(free.items()), [['k', 4], ['l', 2]]);
  await assert.rejects(cluster.kill('z'), /no node/);
  await assert.rejects(TestCluster.start({ binary: 'no-such-program' }), /PATH/);
});
