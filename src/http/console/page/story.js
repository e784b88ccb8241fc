// The demo's guided story: two carts are changed on both sides of a split, and nothing is lost.
// Ann's is a value, whose siblings must be merged. Bob's is a map, which merges by itself.

import * as api from './api.js';
import { bytesOf } from './bytes.js';
import { keyAddress } from './conflicts.js';

const CART = { bucket: 'carts', key: bytesOf('ann') };
const MAP_CART = { bucket: 'carts', key: bytesOf('bob') };
const PATIENCE_MS = 60_000;
const POLL_MS = 250;

/**
 * @typedef {{act: (action: object) => Promise<api.DemoState>, use: (node: string) => void}} Controls
 * @typedef {{label: string, text: string, run: (controls: Controls) => Promise<string>}} Step `run` returns the address of the view that shows its result
 */

/** @type {{east: string, west: string, seen: api.Read}} A node in each zone, and the cart as both devices have read it. */
let cast;

/** @type {(what: string, isDone: () => Promise<boolean>) => Promise<void>} */
async function until(what, isDone) {
  const deadline = performance.now() + PATIENCE_MS;
  while (!(await isDone())) {
    if (performance.now() > deadline) throw new Error(`After a minute it is not yet true that ${what}. Repair the nodes below, and try again.`);
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

/**
 * Heartbeats resume before the connections for data do, so both are checked.
 * @type {(controls: Controls, nodes: string[]) => Promise<void>}
 */
async function untilWhole({ use }, nodes) {
  for (const node of nodes) {
    use(node);
    await until('all members are up', async () => (await api.members()).every(({ state }) => state[0] === 'U') && !(await api.status()).missing.length);
  }
}

/** @type {(seen: api.Read, items: string[], writer: string, level?: string) => Promise<unknown>} */
const fill = (seen, items, writer, level = '') => api.write(CART, seen, bytesOf(JSON.stringify({ items })), { level, writer });

/** @type {(name: string, by: number, writer: string) => Promise<unknown>} */
const add = (name, by, writer) => api.changeMap(MAP_CART, { op: 'increment', name, by }, writer);

/** @param {Controls} controls */
async function split(controls) {
  // The story must also work after the user has broken the cluster in other ways.
  const { nodes } = await controls.act({ action: 'heal' });
  for (const { name, running } of nodes) if (!running) await controls.act({ action: 'restart', node: name });
  const members = await api.members();
  const [east, west] = ['east', 'west'].map((zone) => nodes.find((node) => node.zone === zone && members.some(({ name }) => name === node.name))?.name);
  if (!east || !west) throw new Error('The story needs a member in each zone. Add a node below.');
  await untilWhole(controls, [west, east]);
  await fill(await api.read(CART), ['tea', 'jam'], 'phone', 'all');
  await api.changeMap(MAP_CART, { op: 'remove', members: ['tea', 'milk', 'bread'].map((name) => ({ name })) }, 'shop', 'all');
  cast = { east, west, seen: await api.read(CART) };
  await controls.act({ action: 'split' });
  for (const [node, other] of [[west, 'east'], [east, 'west']]) {
    controls.use(node);
    const isBeyond = (/** @type {api.Member} */ { name }) => nodes.some((it) => it.name === name && it.zone === other);
    await until('both sides have noticed the split', async () => (await api.members()).filter(isBeyond).every(({ state }) => state[0] === 'D'));
  }
  return '#/cluster';
}

/** @param {Controls} controls */
async function change({ use }) {
  use(cast.east);
  await fill(cast.seen, ['tea', 'jam', 'milk'], 'phone');
  await add('tea', 1, 'phone');
  await add('milk', 1, 'phone');
  use(cast.west);
  await fill(cast.seen, ['tea', 'bread'], 'laptop');
  await add('tea', 2, 'laptop');
  await add('bread', 1, 'laptop');
  return keyAddress(CART.bucket, CART.key);
}

/** @param {Controls} controls */
async function heal(controls) {
  await controls.act({ action: 'heal' });
  await untilWhole(controls, [cast.west, cast.east]);
  // A quorum could consist of one side's replicas, and those may not have caught up yet.
  await api.read(CART, 'all');
  return keyAddress(CART.bucket, CART.key);
}

async function resolve() {
  const seen = await api.read(CART, 'all');
  const merged = (await api.explain(CART)).ancestor?.merged;
  if (merged === undefined) throw new Error('The cart cannot be merged: it has no conflict any more, is not JSON, or its bucket keeps no history. Resolve it by hand.');
  await api.write(CART, seen, bytesOf(merged), { level: '', writer: 'shop' });
  return keyAddress(CART.bucket, CART.key);
}

async function showMap() {
  // A read at `all` makes this node catch up with both sides.
  await api.page('map', MAP_CART, { r: 'all' });
  return keyAddress(MAP_CART.bucket, MAP_CART.key);
}

/** @type {Step[]} */
export const STEPS = [
  { label: 'Split the network', run: split, text: 'Ann has tea and jam in her cart. Her phone uses the zone east, and her laptop the zone west. Cut all links between the two.' },
  { label: 'Change the cart on both sides', run: change, text: 'Neither zone reaches the other, but the bucket of the carts has the policy “available”, so both take writes. Let the phone add milk, and the laptop replace the jam by bread.' },
  { label: 'Heal the network', run: heal, text: 'Both writes were accepted. This is the view from the west, which knows nothing of the milk.' },
  { label: 'Resolve the conflict', run: resolve, text: 'Neither writer had seen the other, so both values were kept. The phone’s cart still has jam, but the common ancestor shows that the laptop removed it. Merge them into one cart.' },
  { label: 'See a cart that merged by itself', run: showMap, text: 'Ann has tea, milk and bread, and the jam stays removed. The timeline has all her carts. Bob shopped in the same split, but his cart is a map of counters. His phone added a tea and milk, and his laptop two teas and bread.' },
];

export const ENDING = 'Bob has three teas, milk and bread, and there was no conflict to resolve. “Why?” shows what each side added. Now start the load, and break the cluster in your own way.';
