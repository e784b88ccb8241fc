// The versions of a key in a bucket with history, each with its difference from the one that its writer had read.
//
// Invariant: restoring a version replaces only the writes that are on the screen.

import * as api from './api.js';
import { bytesOf, keyText } from './bytes.js';
import { button, failure, html, moment, notice, size, table } from './dom.js';

const PAGE_ROWS = 20;
/** How much of a value is fetched and compared, in bytes. */
const SHOWN_MAX = 2_000;
/** @type {Record<string, string>} */
const NOT_RESTORED = {
  unchanged: 'The key is as it was then, so nothing was written.',
  changed_later: 'The key has changed since this page was loaded, so it was not restored. Reload the page to see that.',
  lease: 'A lease is never restored.',
  purged: 'The history of that time has been purged.',
};

/** @type {(version: api.Version) => string} */
const textOf = ({ value, value_base64, score }) => String(score ?? value ?? keyText(bytesOf(undefined, value_base64)));

/**
 * A text in which the words are marked that another lacks.
 * @type {(tag: 'ins' | 'del', text: string, other: string) => HTMLElement}
 */
function marked(tag, text, other) {
  const words = (/** @type {string} */ whole) => whole.split(/([\s,:[\]{}]+)/);
  const known = new Set(words(other));
  return html('bdi', {}, ...words(text).map((word, at) => (at % 2 || !word || known.has(word) ? word : html(tag, {}, word))));
}

/** @type {(version: api.Version, older: api.Version[]) => HTMLElement} */
function change(version, older) {
  const { member, member_base64, data_type, expires_at } = version;
  const before = version.based_on === undefined ? undefined : older.find((it) => it.dot === version.based_on);
  const old = before?.change === 'put' && data_type !== 'set' ? textOf(before) : '';
  const name = data_type && html('code', {}, html('bdi', {}, keyText(bytesOf(member, member_base64))));
  const text = textOf(version);
  /** @type {Record<string, import('./dom.js').Child[]>} */
  const kinds = {
    put: data_type === 'set' ? ['added'] : [old && html('div', { class: 'quiet' }, marked('del', old, text)), marked('ins', text, old), version.bytes > SHOWN_MAX && ` … (${size(version.bytes)})`],
    delete: ['deleted ', old && marked('del', old, '')],
    increment: [`${text} added in all through one node`],
    ttl: [expires_at ? 'changed the TTL' : 'removed the TTL'],
    purge: ['purged the earlier versions'],
  };
  return html('div', {}, name, name && ' ', ...kinds[version.change] ?? [version.change], expires_at && html('span', { class: 'quiet' }, ` · expires ${moment(expires_at)}`));
}

/**
 * The timeline, or `false` if the bucket keeps no history.
 * @param {api.Key} key
 * @param {api.Rights} rights
 * @param {(note: HTMLElement) => Promise<void>} onRestored shows the key anew
 */
export async function timeline(key, rights, onRestored) {
  const canWrite = rights.role !== 'read';
  // Asking for the versions of a bucket without history would be an error in the browser's log.
  // A token for some buckets has no other way, because it may not read the policies.
  const policies = (rights.buckets ?? '*') === '*' && await api.policies().catch(() => undefined);
  if (policies && !api.policyOf(key.bucket, policies)?.history_ms) return false;
  const section = html('section', { class: 'members' });
  const problem = html('div');
  /** @type {api.Version[]} */
  const versions = [];
  /** @type {(work: () => Promise<void>) => Promise<void>} */
  const attempt = async (work) => {
    section.inert = true;
    await work().catch((error) => problem.replaceChildren(failure(error)));
    section.inert = false;
    problem.scrollIntoView({ block: 'nearest' });
  };
  /** @param {string} to */
  const restore = async (to) => {
    const { outcome, has_expired } = await api.revert(key, { to, until: versions[0].written_at });
    const expired = has_expired ? ' What it had with a TTL has expired since, and does not come back.' : '';
    if (outcome in NOT_RESTORED) return problem.replaceChildren(notice('warn', NOT_RESTORED[outcome] + expired));
    return onRestored(notice('good', `The version is restored.${expired}`));
  };
  /** @type {(at: number, readableFrom: string | null) => import('./dom.js').Child} */
  const action = (at, readableFrom) => {
    const replacedAt = versions[at - 1]?.written_at;
    // A state exists only between two milliseconds, and only within the period.
    if (!canWrite || !replacedAt || !readableFrom || replacedAt <= readableFrom || replacedAt === versions[at].written_at) return false;
    return button('Restore this version', () => attempt(() => restore(new Date(Date.parse(replacedAt) - 1).toISOString())));
  };
  /** @param {string} after */
  const load = async (after) => {
    const page = await api.versions(key, { after, limit: String(PAGE_ROWS), bytes: String(SHOWN_MAX), available: 'true' });
    versions.push(...page.versions);
    const row = (/** @type {api.Version} */ version, /** @type {number} */ at) =>
      [moment(version.written_at), version.written_by, change(version, versions.slice(at + 1)), html('span', {}, version.live && 'live ', action(at, page.readable_from))];
    const writers = versions.filter(({ live, change, data_type }) => live && change === 'put' && !data_type).map(({ written_by }) => written_by);
    section.replaceChildren(html('div', {}, html('h2', {}, 'Timeline'),
      canWrite && writers.length > 1 && html('p', { class: 'quiet' }, `Restoring a version drops the live values, by ${writers.join(', ')}, unless the key had them at that time.`),
      versions.length ? table(['Time', 'Writer', 'Change', 'State'], versions.map(row)) : html('p', { class: 'quiet' }, 'This key has no versions.'),
      page.next && html('p', {}, button('Older versions', () => attempt(() => load(page.next))))), problem);
  };
  return load('').then(() => section, (error) => error.cause !== 'no_history' && failure(error));
}
