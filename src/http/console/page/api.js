// The node's HTTP API. The token is kept only in this module's memory.

import { hex, percentEncoded } from './bytes.js';

/**
 * @typedef {import('./bytes.js').Bytes} Bytes
 * @typedef {{bucket: string, key: Bytes}} Key
 * @typedef {{bucket?: string, key?: string, key_base64?: string}} Named
 * @typedef {Named & {time: string, milliseconds: number, node: string, front: string, command: string}} SlowRequest
 * @typedef {{hot_keys: (Named & {requests_per_second: number})[], slow_requests: SlowRequest[], missing: string[]}} Top
 * @typedef {{role: string | null, buckets: string | null, token: string | null, problem: string | null}} Rights
 * @typedef {{value?: string, value_base64?: string, dot: string, written_by: string, written_at: string, expires_at?: string}} Value
 * @typedef {{context: string, values: Value[], omitted: number, short?: boolean, further?: string[]}} Read `further` has the contexts of later pages
 * @typedef {Value & {label: string, live: boolean, via: string, parents: string[], earlier?: string}} Write
 * @typedef {{merged?: string, conflicts: string[]}} Merge
 * @typedef {Merge & {values: Value[], sides: {dot: string, changes: string[]}[]}} Ancestor
 * @typedef {{written_at: string, written_by: string, dot: string, based_on?: string, change: string, live: boolean, data_type?: string, member?: string, member_base64?: string,
 *   value?: string, value_base64?: string, score?: number | string, bytes: number, expires_at?: string}} Version
 * @typedef {{versions: Version[], next: string, readable_from: string | null}} VersionPage
 * @typedef {{path: string, sides: {writer: string, value: string | null}[]}} FieldConflict
 * @typedef {{slot: number, owners: string[], reasons: string[], outlook: string[], values: Write[], missing: string[], ancestor?: Ancestor, union?: Merge & {dots: string[]},
 *   fields?: FieldConflict[]}} Explanation
 * @typedef {{name?: string, name_base64?: string, value?: string, value_base64?: string, score?: number | string, index?: number}} Item a member of a collection
 * @typedef {Item & {via: string | null, written_by: string, written_at: string, added?: string, inherited?: string}} Contribution
 * @typedef {{bucket: string, key?: string, key_base64?: string, siblings: number, data_types?: string[]}} Listed
 * @typedef {{replicas_done: number, replicas_total: number, bytes_percent: number | null, text: string}} Rebalancing
 * @typedef {{health: 'healthy' | 'degraded' | 'unavailable', node: string, waiting: string, sentences: string[], moves: string[], missing: string[],
 *   keys: number, bytes: number, conflicts: number, conflicts_final?: boolean, hints_pending: number, partitions: number, partitions_unavailable: number,
 *   progress: {rebalancing: Rebalancing | null}}} Status
 * @typedef {{id: string, number: number, name: string, zone: string, state: string, note: string, share_percent: string, leader: boolean, me: boolean, latency?: {ms: number, slow: boolean}}} Member
 * @typedef {{epoch: number, paused: boolean, partitions: {first: number, slots: number, owners: string[], goal: string[], change: string}[]}} Ring
 * @typedef {{bucket: string, read_level: string, write_level: string, strict: boolean, local: boolean, available: boolean, ttl_ms: number | null,
 *   coordinator?: string, history_ms?: number}} Policy
 * @typedef {{id: string, time_ms: number, keys: number | null, disk_bytes: number | null, disk_free_bytes: number | null, hints_pending: number,
 *   copied_bytes: number, requests_ok: number, requests_failed: number, latency_bounds: number[], latency_counts: number[]}} Figures
 * @typedef {{id: string, figures: Figures | null}} MemberFigures
 * @typedef {{name: string, zone: string, running: boolean, outside: boolean, slow: boolean, cut: string[]}} DemoNode
 * @typedef {{nodes: DemoNode[], load: boolean}} DemoState
 * @typedef {number | Record<string, number>} Copies
 * @typedef {{id: string, rows: number, rows_at_risk: number, bytes_copied: number | null, seconds: number | null, copies_before: Copies, copies_after: Copies,
 *   warnings: {text: string}[], members: {name: string, zone: string, fate: string, slots: number, slots_after: number}[]}} Plan
 */

/** Names the console in the history of the keys that it deletes. */
const WRITER = { 'ringdove-writer': 'console' };

let token = '';
/** The node of the demo that gets the requests. */
let node = '';

/** @type {(error: {code: string, message: string, hint: string}) => Error} */
const problem = ({ code, message, hint }) =>
  new Error(`${message[0].toUpperCase()}${message.slice(1)}. Next: ${hint}.`, { cause: code });

/** @type {(path: string, options?: RequestInit & {headers?: Record<string, string>}) => Promise<Response>} */
async function request(path, options = {}) {
  const headers = {
    // Behind a proxy, this shows the node that the request is not from a page of another site.
    'x-requested-with': 'console',
    ...(token && { authorization: `Bearer ${token}` }),
    ...(node && { 'ringdove-node': node }),
    ...options.headers,
  };
  const changes = options.method === 'PUT' || options.method === 'DELETE' || /^v1\/(apply|map\/|history\/)/.test(path) && options.method === 'POST';
  const doubt = changes ? ' The change may have taken effect.' : '';
  const response = await fetch(path, { ...options, headers }).catch(() => {
    throw new Error(`The node does not answer.${doubt}`);
  });
  if (response.ok) return response;
  // A proxy in between may answer with something other than the node's JSON.
  const body = await response.json().catch(() => null);
  throw body?.error ? problem(body.error) : new Error(`The request failed with status ${response.status}.${response.status >= 500 ? doubt : ''}`);
}

/**
 * A browser would remove the keys `.` and `..` from a path if a plain slash came before them.
 * @type {(key: Key) => string}
 */
function pathOf({ bucket, key }) {
  const name = percentEncoded(key);
  return encodeURIComponent(bucket) + (/^\.\.?$/.test(name) ? '%2F' : '/') + name;
}

/** @type {(ttl: string) => Record<string, string>} */
function ttlHeader(ttl) {
  // `fetch` would reject such a header in the same way as it reports a node that does not answer.
  if (/[^ -~]/.test(ttl)) throw new Error('Write the TTL like 90s, 15m or 2h 30m.');
  return { 'ringdove-ttl': ttl };
}

/** @type {(text: string) => Promise<Rights>} */
export async function signIn(text) {
  if (/[^!-~]/.test(text)) throw new Error('This is not a token: it has spaces or other characters that no token has.');
  token = text;
  return (await request('v1/access')).json();
}

/** @type {(bucket: string, limit: number) => Promise<{keys: Listed[], more: boolean, missing: string}>} */
export async function conflicts(bucket, limit) {
  const response = await request(`v1/siblings?${new URLSearchParams({ available: 'true', limit: String(limit), ...(bucket && { bucket }) })}`);
  const missing = decodeURIComponent(response.headers.get('ringdove-missing') ?? '');
  return { keys: await response.json(), more: response.headers.get('ringdove-more') === 'true', missing };
}

/**
 * Passes on the events of the feed of conflicts until its stream ends. `EventSource` could not send the token.
 * @type {(bucket: string, signal: AbortSignal, onEvent: (name: string, problem?: Error) => void) => Promise<void>}
 */
export async function conflictEvents(bucket, signal, onEvent) {
  const { body } = await request(`v1/changes${bucket && `/${encodeURIComponent(bucket)}`}?conflicts`, { signal, headers: { accept: 'text/event-stream' } });
  const reader = /** @type {ReadableStream} */ (body).pipeThrough(new TextDecoderStream()).getReader();
  for (let unread = ''; ;) {
    const { value } = await reader.read().catch(() => {
      throw new Error('The node does not answer.');
    });
    if (value === undefined) return;
    const blocks = (unread + value).split('\n\n');
    unread = blocks.pop() ?? '';
    for (const block of blocks) {
      const [, name, data] = /^event: (\w+)\ndata: ([^\n]*)/.exec(block) ?? [];
      if (name) onEvent(name, name === 'problem' ? problem(JSON.parse(data).error) : undefined);
    }
  }
}

/**
 * Reads through a batch, which gives a key without a value the same form as any other.
 * @type {(key: Key, level: string, floor?: string) => Promise<Read>}
 */
async function readPage({ bucket, key }, level, floor) {
  const body = JSON.stringify({ op: 'get', key_base64: btoa(String.fromCharCode(...key)), floor });
  const headers = { 'content-type': 'application/x-ndjson' };
  const line = await (await request(`v1/kv/${encodeURIComponent(bucket)}${level && `?r=${level}`}`, { method: 'POST', headers, body })).json();
  if (line.error) throw problem(line.error);
  return line;
}

/**
 * Reads all values of a key, in several pages if they do not fit into one answer.
 * @type {(key: Key, level?: string) => Promise<Read>}
 */
export async function read(key, level = '') {
  let whole = { ...await readPage(key, level), further: /** @type {string[]} */ ([]) };
  let fewest = whole.values.length + whole.omitted;
  while (whole.omitted > 0) {
    const page = await readPage(key, level, whole.further.at(-1) ?? whole.context);
    const all = page.values.length + page.omitted;
    // Siblings have expired or were replaced, and the earlier pages may show those.
    if (all < fewest || page.omitted === 0) {
      whole = { ...page, further: [] };
      fewest = all;
      continue;
    }
    const known = new Set(whole.values.map(({ dot }) => dot));
    const unseen = page.values.filter(({ dot }) => !known.has(dot));
    whole.values.push(...unseen);
    whole.omitted = Math.max(all - whole.values.length, 0);
    // A concurrent write may have replaced the values that were left out.
    if (!unseen.length) break;
    whole.further.push(page.context);
  }
  return whole;
}

/** @type {(key: Key) => Promise<Explanation>} */
export const explain = async (key) => (await request(`v1/explain/${pathOf(key)}?union`)).json();

/** The context of a large document goes into the body, because proxies refuse long headers. */
const HEADER_CONTEXT_MAX = 4096;

/** @type {(context: string, headers: Record<string, string>, body?: Bytes) => {headers: Record<string, string>, body?: Bytes | Blob}} */
const withContext = (context, headers, body) => (context.length <= HEADER_CONTEXT_MAX
  ? { headers: { ...headers, 'ringdove-context': context }, body }
  : { headers: { ...headers, 'ringdove-context': 'body' }, body: new Blob([context, '\n', body ?? '']) });

/**
 * Replaces exactly the values that `seen` has, and returns the dot of the new value.
 * @type {(key: Key, seen: Read, body: Bytes, options: {level: string, ttl?: string, expiresAt?: string, writer?: string}) => Promise<string | null>}
 */
export async function write(key, seen, body, { level, ttl, expiresAt, writer = 'console' }) {
  const headers = {
    'ringdove-writer': writer,
    // A browser may send a PUT again by itself when a connection breaks.
    'idempotency-key': hex(crypto.getRandomValues(new Uint8Array(16))),
    ...(ttl ? ttlHeader(ttl) : expiresAt && { 'ringdove-expires-at': expiresAt }),
  };
  const response = await request(`v1/kv/${pathOf(key)}${level && `?w=${level}`}`, { method: 'PUT', ...withContext(seen.context, headers, body) });
  const { dot } = await response.json();
  await removeCovered(key, seen.further ?? [], level);
  return dot;
}

/** @type {(key: Key, contexts: string[], level: string) => Promise<void>} */
async function removeCovered(key, contexts, level) {
  for (const context of contexts) await request(`v1/kv/${pathOf(key)}${level && `?w=${level}`}`, { method: 'DELETE', ...withContext(context, WRITER) });
}

/** @type {(seen: Read) => string[]} */
const contextsOf = (seen) => [seen.context, ...seen.further ?? []];

/** @type {(key: Key, seen: Read, level: string) => Promise<void>} */
export const remove = (key, seen, level) => removeCovered(key, contextsOf(seen), level);

/**
 * Deletes whatever the replicas have now. A counter or a collection has no context to limit that.
 * @type {(key: Key, level?: string) => Promise<unknown>}
 */
export const removeAll = (key, level) => request(`v1/kv/${pathOf(key)}${level ? `?w=${level}` : ''}`, { method: 'DELETE', headers: WRITER });

/**
 * Gives the values that `seen` has a new TTL. An empty one means that they never expire.
 * @type {(key: Key, seen: Read, ttl: string, level: string) => Promise<void>}
 */
export async function renew(key, seen, ttl, level) {
  for (const context of contextsOf(seen)) {
    // A large document is renewed as it is now, with any writes that have merged into it.
    const only = context.length <= HEADER_CONTEXT_MAX && { 'ringdove-context': context };
    await request(`v1/ttl/${pathOf(key)}${level && `?w=${level}`}`, { method: ttl ? 'PUT' : 'DELETE', headers: { ...only, ...(ttl && ttlHeader(ttl)) } });
  }
}

/** @type {(path: string, from?: string) => Promise<any>} `from` is a node of the demo other than the viewed one */
const get = async (path, from) => (await request(`v1/${path}`, { headers: from ? { 'ringdove-node': from } : {} })).json();
/** @type {(key: Key) => Promise<{type: 'value' | 'counter' | 'map' | 'set' | 'sorted' | 'list', expires_at?: string}>} */
export const typeOf = (key) => get(`type/${pathOf(key)}`);
/** @type {(type: string, key: Key, query: Record<string, string>) => Promise<{members: Item[], next: string, count: number, short?: boolean}>} */
export const page = (type, key, query) => get(`${type}/${pathOf(key)}?${new URLSearchParams(query)}`);
/**
 * A counter, or the member with this name, and the writes that it comes from.
 * @type {(type: string, key: Key, name?: Bytes) => Promise<Item & {contributions: Contribution[], short?: boolean}>}
 */
export const explained = (type, key, name) =>
  get(`${type}/${pathOf(key)}?${new URLSearchParams({ explain: 'true', ...(name && { name_base64: btoa(String.fromCharCode(...name)) }) })}`);
/** @type {(key: Key, query: Record<string, string>) => Promise<VersionPage>} */
export const versions = (key, query) => get(`history/${pathOf(key)}?${new URLSearchParams(query)}`);
/**
 * Gives a key the contents that it had at the time `to`, unless it has changed after `until`.
 * @type {(key: Key, times: {to: string, until: string}) => Promise<{outcome: string, has_expired: boolean}>}
 */
export const revert = async (key, times) => (await request(`v1/history/${pathOf(key)}?${new URLSearchParams(times)}`, { method: 'POST' })).json();
/** @type {(from?: string) => Promise<Status>} */
export const status = (from) => get('status', from);
/** @type {(from?: string) => Promise<Member[]>} */
export const members = (from) => get('members', from);
/** @type {() => Promise<MemberFigures[]>} */
export const nodes = () => get('nodes');
/** @type {() => Promise<Ring>} */
export const ring = () => get('ring');
/** @typedef {{grade: string, code: string, members: string[], what: string, next: string}} Finding */
/** @type {() => Promise<Finding[]>} */
export const doctor = () => get('doctor');
/** @type {(bucket: string) => Promise<Top>} */
export const top = (bucket) => get(`top?${new URLSearchParams({ limit: '20', ...(bucket && { bucket }) })}`);
/** @type {() => Promise<Policy[]>} */
export const policies = () => get('policies');
/**
 * A bucket has the policy with its name, or else the one with the longest prefix.
 * @type {(bucket: string, all: Policy[]) => Policy | undefined}
 */
export function policyOf(bucket, all) {
  const prefixes = all.filter((it) => it.bucket.endsWith('*') && bucket.startsWith(it.bucket.slice(0, -1)));
  return all.find((it) => it.bucket === bucket) ?? prefixes.sort((a, b) => b.bucket.length - a.bucket.length)[0];
}
/** @type {(after: string) => Promise<{buckets: Record<string, number>, next: string, missing: string[]}>} */
export const buckets = (after) => get(`buckets?${new URLSearchParams({ available: 'true', after })}`);
/** @type {(bucket: string, query: Record<string, string>) => Promise<{keys: Listed[], next: string, missing: string[]}>} */
export const keys = (bucket, query) => get(`kv/${encodeURIComponent(bucket)}?available&${new URLSearchParams(query)}`);

/**
 * @param {string} path
 * @param {object} body
 * @param {Record<string, string>} [headers]
 */
const post = async (path, body, headers) =>
  (await request(path, { method: 'POST', headers: { ...headers, 'content-type': 'application/json' }, body: JSON.stringify(body) })).json();
/** @type {(key: Key, change: object, writer: string, level?: string) => Promise<unknown>} */
export const changeMap = (key, change, writer, level) => post(`v1/map/${pathOf(key)}${level ? `?r=${level}&w=${level}` : ''}`, change, { 'ringdove-writer': writer });
/** @type {(change: object) => Promise<Plan>} */
export const plan = (change) => post('v1/plan', { changes: [change] });
/**
 * With the ID of a plan, the node refuses the change unless that plan still holds.
 * @type {(change: object, plan?: string) => Promise<{changed: boolean, epoch: number}>}
 */
export const apply = (change, plan) => post('v1/apply', { changes: [change], plan });

/** @type {(action?: object) => Promise<DemoState>} */
export const demo = async (action) => (action ? post('demo', action) : (await request('demo')).json());
/** @type {(name: string) => void} */
export const useNode = (name) => void (node = name);
