// The hottest keys of the cluster, and its slowest recent requests.

import * as api from './api.js';
import { keyLink } from './conflicts.js';
import { heading, html, moment, notice, table, watch } from './dom.js';

/** @type {(named: api.Named) => import('./dom.js').Child} */
const link = ({ bucket, key, key_base64 }) => (bucket && (key || key_base64) ? keyLink({ bucket, key, key_base64 }) : '–');

/** @type {(number: number) => string} */
const rounded = (number) => number.toLocaleString('en', { maximumFractionDigits: number < 100 ? 1 : 0 });

/** @type {(top: api.Top) => import('./dom.js').Child[]} */
const draw = ({ hot_keys, slow_requests, missing }) => [
  missing.length > 0 && notice('warn', `No answer from ${missing.join(', ')}. The requests of their clients are not shown.`),
  html('h2', {}, 'Hottest keys'),
  hot_keys.length
    ? table(['Key', 'Bucket', 'Requests a second'], hot_keys.map((it) => [link(it), it.bucket ?? '', rounded(it.requests_per_second)]))
    : html('p', { class: 'card' }, 'No key has stood out in the last seconds.'),
  html('h2', {}, 'Slowest requests'),
  slow_requests.length
    ? table(['Milliseconds', 'Command', 'Key', 'Bucket', 'Front', 'Node', 'Time'],
      slow_requests.map((it) => [rounded(it.milliseconds), it.command, link(it), it.bucket ?? '–', it.front, it.node, moment(it.time)]))
    : html('p', { class: 'card' }, 'No request has taken 10 ms in the last 15 minutes.'),
];

/** @type {(view: HTMLElement, query: URLSearchParams, rights: api.Rights) => Promise<void>} */
export async function showTop(view, query, rights) {
  const covered = rights.buckets ?? '';
  const bucket = query.get('bucket') || (covered.endsWith('*') ? '' : covered);
  const input = html('input', { value: bucket });
  const form = html('form', { class: 'row' }, html('label', {}, 'Bucket ', input), html('button', {}, 'Filter'));
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    location.hash = `#/top?${new URLSearchParams({ bucket: input.value.trim() })}`;
  });
  view.append(heading('Top'), form);
  if (!bucket && covered !== '*') return view.append(notice('warn', `This token covers only the buckets ${covered}. Enter one of them.`));
  await watch(view, () => api.top(bucket), draw);
}
