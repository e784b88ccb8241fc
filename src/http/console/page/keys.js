// Buckets with their policies, and the keys of one bucket.

import * as api from './api.js';
import { bytesOf } from './bytes.js';
import { keyAddress, keyLink } from './conflicts.js';
import { button, counted, heading, html, notice, table } from './dom.js';

const PAGE_ROWS = 100;

/** @type {(query: Record<string, string>) => string} */
const address = (query) => `#/keys?${new URLSearchParams(query)}`;

/** @type {(missing: string[]) => HTMLElement[]} */
const unanswered = (missing) => (missing.length ? [notice('warn', `No answer from ${missing.join(', ')}, so some keys may be missing here.`)] : []);

/** @type {(policy: api.Policy) => string} */
const options = (it) => [it.strict && 'strict', it.local && 'local', it.available && 'available', it.ttl_ms && `TTL ${it.ttl_ms / 1000} s`,
  it.coordinator === 'any' && 'coordinator any', it.history_ms && `history ${it.history_ms / 1000} s`].filter(Boolean).join(', ');

/** @type {(bucket: string, policies: api.Policy[]) => string} */
function policyText(bucket, policies) {
  const policy = api.policyOf(bucket, policies);
  return policy ? [`read ${policy.read_level}, write ${policy.write_level}`, options(policy)].filter(Boolean).join(', ') : 'default';
}

/** @type {(after: string) => Promise<HTMLElement[]>} */
async function buckets(after) {
  const [{ buckets, next, missing }, policies] = await Promise.all([api.buckets(after), api.policies()]);
  const names = Object.keys(buckets);
  return [
    ...unanswered(missing),
    names.length
      ? table(['Bucket', next || after ? 'Keys in this part of the ring' : 'Keys', 'Policy'],
        names.map((bucket) => [html('a', { href: address({ bucket }) }, bucket), buckets[bucket].toLocaleString('en'), policyText(bucket, policies)]))
      : html('p', { class: 'card' }, 'No keys were found. To write one, enter a bucket and a key, and open it.'),
    html('p', {}, next && html('a', { href: address({ after: next }) }, 'Scan the next part')),
    html('h2', {}, 'Policies'),
    policies.length
      ? table(['Buckets', 'Read', 'Write', 'Options'], policies.map((it) => [it.bucket, it.read_level, it.write_level, options(it)]))
      : html('p', { class: 'card' }, 'No policy is set, so requests use quorum unless they name a level.'),
  ];
}

/** @type {(listed: api.Listed) => string} */
const typeText = (listed) => (listed.data_types ?? ['plain']).map((type) => (type === 'sorted' ? 'sorted set' : type)).join(', ');

/** @typedef {{prefix: string, start: string, end: string}} KeyRange */

/**
 * A cluster sorts only when its upgrade is complete. Until then a list without bounds comes in token order.
 * @type {(bucket: string, range: KeyRange, after: string) => Promise<Awaited<ReturnType<typeof api.keys>> & {sorted: boolean}>}
 */
async function page(bucket, range, after) {
  const query = { prefix: range.prefix, after, limit: String(PAGE_ROWS) };
  if (!/^\d+$/.test(after)) {
    try {
      return { ...(await api.keys(bucket, { ...query, ...range, sorted: 'true' })), sorted: true };
    } catch (error) {
      if (after || range.start || range.end) throw error;
    }
  }
  return { ...(await api.keys(bucket, query)), sorted: false };
}

/** @type {(bucket: string, range: KeyRange, after: string) => Promise<HTMLElement[]>} */
async function keys(bucket, range, after) {
  const { keys, next, missing, sorted } = await page(bucket, range, after);
  return [
    ...unanswered(missing),
    keys.length
      ? table(['Key', 'Type', 'Values'], keys.map((listed) => [keyLink(listed), typeText(listed), String(listed.siblings)]))
      : html('p', { class: 'card' }, next ? 'This page has no such key, but the next may.' : 'No more keys match.'),
    html('p', { class: 'row' }, html('span', { class: 'quiet' }, `${counted(keys.length, 'key')}, in ${sorted ? 'byte order' : 'the order of the ring'}`),
      next && html('a', { href: address({ bucket, ...range, after: next }) }, 'Next')),
  ];
}

/** @type {(view: HTMLElement, query: URLSearchParams, rights: api.Rights) => Promise<void>} */
export async function showKeys(view, query, rights) {
  const covered = rights.buckets ?? '';
  const bucket = query.get('bucket') || (covered.endsWith('*') ? '' : covered);
  const [prefix, after] = [query.get('prefix') ?? '', query.get('after') ?? ''];
  const [bucketField, keyField] = [html('input', { value: bucket, required: '' }), html('input', { value: prefix })];
  const range = { prefix, start: query.get('start') ?? '', end: query.get('end') ?? '' };
  const startField = html('input', { value: range.start });
  const endField = html('input', { value: range.end });
  const open = () => {
    if (!keyField.value) keyField.focus();
    else if (bucketField.reportValidity()) location.hash = keyAddress(bucketField.value.trim(), bytesOf(keyField.value));
  };
  const form = html('form', { class: 'row' }, html('label', {}, 'Bucket ', bucketField), html('label', {}, 'Key or prefix ', keyField),
    html('label', {}, 'From ', startField), html('label', {}, 'Before ', endField), html('button', { class: 'primary' }, 'Search'), button('Open this key', open));
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    location.hash = address({ bucket: bucketField.value.trim(), prefix: keyField.value, start: startField.value, end: endField.value });
  });
  view.append(heading('Keys'), form);
  if (bucket) view.append(...(await keys(bucket, range, after)));
  else if (covered === '*') view.append(...(await buckets(after)));
  else view.append(notice('warn', `This token covers only the buckets ${covered}. Enter one of them.`));
}
