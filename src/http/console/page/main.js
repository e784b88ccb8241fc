// Asks for a token if the node needs one, and shows the view that the address names.

import * as api from './api.js';
import { percentDecoded } from './bytes.js';
import { showChanges } from './changes.js';
import { showCluster } from './cluster.js';
import { showConflicts } from './conflicts.js';
import { button, failure, heading, html, notice } from './dom.js';
import { showKey } from './key.js';
import { showKeys } from './keys.js';

const main = /** @type {HTMLElement} */ (document.querySelector('main'));
const session = /** @type {HTMLElement} */ (document.querySelector('#session'));

/** @param {api.Rights} rights */
async function route(rights) {
  // Each visit has its own element, so a late answer for an earlier address changes nothing.
  const view = html('div', { 'aria-busy': 'true' });
  main.replaceChildren(view);
  const [path, query] = location.hash.split('?');
  const [, bucket, key] = /^#\/key\/([^/]+)\/(.+)$/.exec(path) ?? [];
  for (const link of document.querySelectorAll('nav a')) link.ariaCurrent = link.getAttribute('href') === (path || '#/cluster') ? 'page' : null;
  try {
    if (key) await showKey(view, { bucket, key: percentDecoded(key) }, rights);
    else if (path === '#/keys') await showKeys(view, new URLSearchParams(query), rights);
    else if (path === '#/conflicts') await showConflicts(view, new URLSearchParams(query), rights);
    else if (path === '#/changes') await showChanges(view, rights);
    else await showCluster(view);
  } catch (error) {
    view.append(failure(error), button('Try again', () => route(rights)));
  }
  view.removeAttribute('aria-busy');
  const title = view.querySelector('h1');
  if (!title || !view.isConnected) return;
  document.title = `${title.textContent} · Ringdove`;
  title.focus();
}

/** @param {import('./dom.js').Child} problem */
function askForToken(problem) {
  const input = html('input', { type: 'password', autocomplete: 'off', required: '' });
  const form = html('form', { class: 'row' }, html('label', {}, 'Access token ', input), html('button', { class: 'primary' }, 'Sign in'));
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    start(input.value.trim());
  });
  const advice = 'This cluster has a secret. `ringdove token new --role write` creates a token. The page forgets it when it is closed or reloaded.';
  main.replaceChildren(html('div', {}, heading('Sign in'), html('p', {}, advice), form, problem));
  input.focus();
}

/** @param {string} token */
async function start(token) {
  try {
    const rights = await api.signIn(token);
    if (!rights.role) return askForToken(token && notice('bad', rights.problem ?? ''));
    if (rights.token) session.append(`${rights.role} · buckets ${rights.buckets} `, button('Sign out', () => location.reload()));
    addEventListener('hashchange', () => route(rights));
    await route(rights);
  } catch (error) {
    if (token) askForToken(failure(error));
    else main.replaceChildren(failure(error), button('Try again', () => start('')));
  }
}

start('');
