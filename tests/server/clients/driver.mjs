// Passes the calls of a scenario to the TypeScript client: one line of JSON in, and one out.

import { createInterface } from 'node:readline';
import { bytes, connect, RingdoveError } from 'ringdove';

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const copy = new Map();
let client;
let stream;
let lastError;

const say = (answer) => console.log(JSON.stringify(answer));
const keyOf = (key) => (typeof key === 'string' ? key : Uint8Array.from(key));
/** A key as text, or as its bytes if it is not UTF-8. */
const shown = (key) => (key.isWellFormed() ? key : Array.from(key, (character) => character.charCodeAt(0) & 0xff));

async function run(call) {
  const camelCase = ([name, value]) => [name.replace(/_(.)/g, (_, letter) => letter.toUpperCase()), value];
  const options = Object.fromEntries(Object.entries(call.options ?? {}).map(camelCase));
  switch (call.op) {
    case 'connect':
      client = await connect(call.endpoints, options);
      return;
    case 'resolve':
      return lastError.resolve(call.value);
    case 'retry':
      return lastError.retry();
    case 'next': {
      const { value } = await stream.next();
      if (!value?.changed) return value;
      return { changed: value.changed.sort(), cursor: value.cursor ?? null, caught_up: value.caughtUp, copy: Object.fromEntries(copy) };
    }
  }
  const merge = call.no_merge ? undefined : (siblings) => [...new Set(siblings.flat())].sort();
  const bucket = client.bucket(call.bucket, { merge, codec: call.bytes ? bytes : undefined });
  const key = keyOf(call.key ?? '');
  const value = call.bytes && call.value ? Uint8Array.from(call.value) : call.value;
  const append = async (items) => {
    if (call.pause) {
      say({ ok: 'has read' });
      await lines.next();
    }
    return [...(items ?? []), value].sort();
  };
  switch (call.op) {
    case 'get': {
      const found = await bucket.get(key, options);
      return call.bytes ? [...found] : found;
    }
    case 'siblings':
      return (await bucket.read(key, options)).siblings.sort();
    case 'append':
      return bucket.update(key, append, options);
    case 'forget_to_return':
      return bucket.update(key, (items) => void items.push(value), options);
    case 'put':
    case 'add':
      return bucket[call.op](key, value, options);
    case 'delete':
      return bucket.delete(key, options);
    case 'get_many':
      return Array.from(await bucket.getMany(call.keys.map(keyOf), options), ([name, found]) => [shown(name), found]);
    case 'keys':
      return Array.fromAsync(bucket.keys({ ...options, prefix: key }), shown);
    case 'watch':
      stream = bucket.watch(key, options);
      return;
    case 'mirror':
      stream = bucket.mirror(copy, { ...options, prefix: key, cursor: call.cursor ?? undefined });
      return;
    case 'first_step':
      return bucket.mirror(copy, { prefix: key, cursor: call.cursor }).next();
    default:
      throw new Error(call.op);
  }
}

for (let line = await lines.next(); !line.done; line = await lines.next()) {
  try {
    say({ ok: (await run(JSON.parse(line.value))) ?? null });
  } catch (error) {
    if (!(error instanceof RingdoveError || error instanceof TypeError)) throw error;
    lastError = error;
    say({ error: error.name.replace(/Error$/, ''), message: error.message, code: error.code ?? null, siblings: error.siblings?.sort() ?? [] });
  }
}
