// The demo's guided story: two carts are changed on both sides of a split, and nothing is lost.
// Ann's is a JSON document, which merges but for one field that both sides have set. Bob's is a map.
//
// Invariant: the visitor may use any other button between two steps. So each step first brings the
// nodes into the state that it needs, and the texts claim only what a step has seen.

import * as api from './api.js';
import { bytesOf } from './bytes.js';
import { keyAddress } from './conflicts.js';

const CART = { bucket: 'json:carts', key: bytesOf('ann') };
const MAP_CART = { bucket: 'carts', key: bytesOf('bob') };
const ZONES = ['east', 'west'];
const PATIENCE_MS = 60_000;
const POLL_MS = 250;

/**
 * @typedef {{act: (action?: object) => Promise<api.DemoState>, use: (node: string) => void}} Controls
 * @typedef {{label: string, readonly text: string, run: (controls: Controls) => Promise<string>}} Step `run` returns the address of the view that shows its result
 */

/** @type {api.Read} The cart as both devices have read it before the split. */
let original;
/** Whether the conflict has arisen, and each cart has ended, as the story tells it. */
const isAsTold = { conflict: true, ann: true, bob: true };

/** @type {(what: string, isDone: () => Promise<boolean>) => Promise<void>} */
async function until(what, isDone) {
  const deadline = performance.now() + PATIENCE_MS;
  while (!(await isDone())) {
    if (performance.now() > deadline) throw new Error(`After a minute it is not yet true that ${what}. Repair the nodes below, and try again.`);
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

/**
 * Restarts the killed nodes.
 * @param {Controls} controls
 */
async function revive({ act }) {
  for (const { name, running } of (await act()).nodes) if (!running) await act({ action: 'restart', node: name });
}

/**
 * What each member sees. A node that has left still runs, but waits like one that has not joined yet.
 * @param {Controls} controls
 */
async function views({ act }) {
  const found = [];
  for (const node of (await act()).nodes.filter(({ running }) => running)) {
    const [status, members] = await Promise.all([api.status(node.name), api.members(node.name)]);
    if (!status.waiting) found.push({ ...node, missing: status.missing, members, state: members.find(({ me }) => me)?.state });
  }
  return found;
}

/**
 * Heals the network, and waits until all members reach each other.
 * @param {Controls} controls
 */
async function repair(controls) {
  await controls.act({ action: 'heal' });
  await revive(controls);
  await until('all members are up', async () => {
    const all = await views(controls);
    // The viewed node may have left.
    if (all.length) controls.use(all[0].name);
    // Heartbeats resume before the connections for data do, so both are checked.
    return all.length > 0 && all.every(({ members, missing }) => !missing.length && members.every(({ name, state }) => state[0] === 'U' && all.some((it) => it.name === name)));
  });
}

/**
 * A member of each zone. A zone whose members have all left gets a new one.
 * @type {(controls: Controls) => Promise<string[]>}
 */
async function sides(controls) {
  /** @type {string[]} */
  const chosen = [];
  for (const zone of ZONES) {
    const staying = async () => (await views(controls)).filter((it) => it.zone === zone && it.state !== 'UL');
    if (!(await staying()).length) {
      await repair(controls);
      await controls.act({ action: 'add', zone });
    }
    await until(`a member in the zone ${zone} has its data`, async () => {
      const member = (await staying()).find(({ state }) => state === 'UN');
      if (member) chosen.push(member.name);
      return Boolean(member);
    });
  }
  return chosen;
}

/**
 * Splits the zones, and returns a member of each.
 * @param {Controls} controls
 */
async function separate(controls) {
  await revive(controls);
  const chosen = await sides(controls);
  await controls.act({ action: 'split' });
  await until('both sides have noticed the split', async () => {
    const all = await views(controls);
    return all.every(({ zone, members }) => members.every(({ name, state }) => state[0] === 'D' || all.some((it) => it.name === name && it.zone === zone)));
  });
  return chosen;
}

/** @type {(seen: api.Read, cart: {items: string[], delivery?: string}, writer: string, level?: string) => Promise<unknown>} */
const fill = (seen, cart, writer, level = '') => api.write(CART, seen, bytesOf(JSON.stringify(cart)), { level, writer });

/** @type {(value: api.Value) => boolean} */
const isMerged = ({ value }) => Boolean(value?.replace(/\s/g, '').includes('"items":["tea","bread","milk"]'));

/** @type {(name: string, by: number, writer: string) => Promise<unknown>} */
const add = (name, by, writer) => api.changeMap(MAP_CART, { op: 'increment', name, by }, writer);

/**
 * The members of Bob's cart, which the visitor may have replaced by a value. A read at `all` makes the replicas catch up with both sides.
 * @type {() => Promise<api.Item[]>}
 */
const readMap = () => api.page('map', MAP_CART, { r: 'all' }).then(({ members }) => members, (error) => (error.cause === 'wrong_type' ? [] : Promise.reject(error)));

/** @param {Controls} controls */
async function split(controls) {
  await repair(controls);
  await fill(await api.read(CART, 'all'), { items: ['tea', 'jam'] }, 'phone', 'all');
  // The delete must see all that an earlier round has left.
  const exists = await api.page('map', MAP_CART, { r: 'all' }).then(({ members }) => members.length > 0, (error) => error.cause === 'wrong_type' || Promise.reject(error));
  if (exists) await api.removeAll(MAP_CART, 'all');
  original = await api.read(CART);
  const [east] = await separate(controls);
  controls.use(east);
  return '#/cluster';
}

/** @param {Controls} controls */
async function change(controls) {
  const [east, west] = await separate(controls);
  controls.use(east);
  await fill(original, { items: ['tea', 'jam', 'milk'], delivery: 'Monday' }, 'phone');
  await add('tea', 1, 'phone');
  await add('milk', 1, 'phone');
  controls.use(west);
  await fill(original, { items: ['tea', 'bread'], delivery: 'Friday' }, 'laptop');
  await add('tea', 2, 'laptop');
  await add('bread', 1, 'laptop');
  return keyAddress(CART.bucket, CART.key);
}

/** @param {Controls} controls */
async function heal(controls) {
  await repair(controls);
  // A quorum could consist of one side's replicas, and those may not have caught up yet.
  const { values } = await api.read(CART, 'all');
  isAsTold.conflict = values.length === 2 && values.every(isMerged);
  return keyAddress(CART.bucket, CART.key);
}

/** @param {Controls} controls */
async function resolve(controls) {
  await repair(controls);
  const seen = await api.read(CART, 'all');
  // The visitor may have resolved the conflict with the page's own buttons.
  const latest = seen.values.slice(1).at(-1);
  if (latest) await api.write(CART, seen, bytesOf(latest.value), { level: '', writer: 'shop' });
  const { values } = await api.read(CART, 'all');
  isAsTold.ann = values.length === 1 && isMerged(values[0]);
  return keyAddress(CART.bucket, CART.key);
}

/** @param {Controls} controls */
async function showMap(controls) {
  await repair(controls);
  isAsTold.bob = (await readMap()).map(({ name, value }) => `${name} ${value}`).sort().join() === 'bread 1,milk 1,tea 3';
  return keyAddress(MAP_CART.bucket, MAP_CART.key);
}

/** @type {Step[]} */
export const STEPS = [
  { label: 'Split the network', run: split, text: 'Ann has tea and jam in her cart. Her phone uses the zone east, and her laptop the zone west. Cut all links between the two.' },
  { label: 'Change the cart on both sides', run: change, text: 'Neither zone reaches the other, but the carts have the policy “available”, so both take writes. Let the phone add milk and choose Monday for the delivery. Let the laptop replace the jam by bread, and choose Friday.' },
  { label: 'Heal the network', run: heal, text: 'Both writes were accepted. As long as the split lasts, the west knows nothing of the milk, and the east nothing of the bread.' },
  {
    label: 'Resolve the conflict',
    run: resolve,
    get text() {
      return isAsTold.conflict
        ? 'The items have merged by themselves: milk and bread are there, and the jam stays removed. Only the day of the delivery is a real conflict, so the cart is shown once for each day. Keep the later choice.'
        : 'You have changed the cart during the split. All changes were merged. If some disagree, keep the latest.';
    },
  },
  {
    label: 'See a cart of counters',
    run: showMap,
    get text() {
      const ann = isAsTold.ann ? 'Ann has tea, milk and bread, and the jam stays removed.' : 'Ann’s cart is as you have left it.';
      return `${ann} The timeline has all her carts. Bob shopped in the same split, but his cart is a map of counters. His phone added a tea and milk, and his laptop two teas and bread.`;
    },
  },
];

export function ending() {
  const bob = isAsTold.bob
    ? 'Bob has three teas, milk and bread, and there was no conflict to resolve. “Why?” shows what each side added.'
    : 'You have changed Bob’s cart since the split. The timeline shows what each side added.';
  return `${bob} Now start the load, and break the cluster in your own way.`;
}
