// The list of keys with conflicting values.

import * as api from './api.js';
import { bytesOf, keyText, percentEncoded } from './bytes.js';
import { counted, heading, html, notice, table, update } from './dom.js';
import { followConflicts } from './live.js';

/** The most keys that a node lists. */
const LISTED_MAX = 10_000;
const PAGE_ROWS = 100;

/** @type {(bucket: string, key: api.Bytes) => string} */
export const keyAddress = (bucket, key) => `#/key/${bucket}/${percentEncoded(key)}`;

/** @type {(listed: api.Named & {bucket: string}) => HTMLElement} */
export function keyLink({ bucket, key, key_base64 }) {
  const bytes = bytesOf(key, key_base64);
  return html('a', { href: keyAddress(bucket, bytes) }, keyText(bytes));
}

/** @type {(bucket: string, page: number) => string} */
const address = (bucket, page) => `#/conflicts?${new URLSearchParams({ bucket, page: String(page) })}`;

/**
 * Says why a list that names `missing` members may be incomplete. The list does not tell whether they are catching up or
 * did not answer, but the status does.
 * @type {(missing: string) => Promise<HTMLElement>}
 */
async function caveat(missing) {
  const silent = (await api.status()).missing.join(', ');
  const reason = silent ? `there is no answer from ${silent}` : `members are still catching up with other replicas (${missing})`;
  return notice('warn', `This list is not final: ${reason}.`);
}

/** @type {(bucket: string, wanted: number, listed: {keys: api.Listed[], more: boolean, warning?: HTMLElement}) => import('./dom.js').Child[]} */
function draw(bucket, wanted, { keys, more, warning }) {
  if (!keys.length && warning) return [warning];
  if (!keys.length) return [html('p', { class: 'card' }, 'No key has conflicting values. A conflict arises when two clients write a key without having read each other\'s value.')];
  const pages = Math.ceil(keys.length / PAGE_ROWS);
  const page = Math.min(Math.max(wanted, 1), pages);
  return [
    warning,
    table(['Key', 'Bucket', 'Values'], keys.slice((page - 1) * PAGE_ROWS, page * PAGE_ROWS).map((it) => [keyLink(it), it.bucket, String(it.siblings)])),
    html('div', { class: 'row' },
      page > 1 && html('a', { href: address(bucket, page - 1) }, 'Previous'),
      html('span', { class: 'quiet' }, `${more ? 'The first ' : ''}${counted(keys.length, 'key')} · page ${page} of ${pages}`),
      page < pages && html('a', { href: address(bucket, page + 1) }, 'Next')),
  ];
}

/** @type {(view: HTMLElement, query: URLSearchParams, rights: api.Rights) => Promise<void>} */
export async function showConflicts(view, query, rights) {
  const covered = rights.buckets ?? '';
  const bucket = query.get('bucket') || (covered.endsWith('*') ? '' : covered);
  const input = html('input', { value: bucket });
  const form = html('form', { class: 'row' }, html('label', {}, 'Bucket ', input), html('button', {}, 'Filter'));
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    location.hash = address(input.value.trim(), 1);
  });
  view.append(heading('Conflicts'), form);
  if (!bucket && covered !== '*') return view.append(notice('warn', `This token covers only the buckets ${covered}. Enter one of them.`));

  const [list, status] = [html('div'), html('div')];
  const reload = async () => {
    const listed = await api.conflicts(bucket, LISTED_MAX);
    const warning = listed.missing ? await caveat(listed.missing) : undefined;
    update(list, ...draw(bucket, parseInt(query.get('page') ?? '') || 1, { ...listed, warning }));
    // A member that did not answer, or is catching up, may have conflicts.
    return Boolean(listed.keys.length || listed.missing);
  };
  await reload();
  view.append(list, status);
  followConflicts(status, bucket, reload);
}
