// Asks for a token if the node needs one, and shows the view that the address names.

import * as api from './api.js';
import { percentDecoded } from './bytes.js';
import { showChanges } from './changes.js';
import { showCluster } from './cluster.js';
import { showConflicts } from './conflicts.js';
import { button, failure, heading, html, notice, sentence } from './dom.js';
import { showKey } from './key.js';
import { showKeys } from './keys.js';
import { showTop } from './top.js';

const main = /** @type {HTMLElement} */ (document.querySelector('main'));
const session = /** @type {HTMLElement} */ (document.querySelector('#session'));

/** @type {api.Rights | undefined} */
let rights;

async function route() {
  if (!rights) return;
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
    else if (path === '#/top') await showTop(view, new URLSearchParams(query), rights);
    else if (path === '#/changes') await showChanges(view, rights);
    else await showCluster(view);
  } catch (error) {
    view.append(failure(error), button('Try again', route));
  }
  view.removeAttribute('aria-busy');
  const title = view.querySelector('h1');
  if (!title || !view.isConnected) return;
  document.title = `${title.textContent} · Ringdove`;
  title.focus();
}

/**
 * Shows the view at an address, also if it is shown already.
 * @param {string} address
 */
export async function show(address) {
  if (address !== location.hash) history.pushState(null, '', address);
  await route();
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
  main.replaceChildren(html('div', {}, heading('Sign in'), html('p', {}, ...sentence(advice)), form, problem));
  input.focus();
}

/** @param {string} token */
async function start(token) {
  try {
    const granted = await api.signIn(token);
    if (!granted.role) return askForToken(token && notice('bad', granted.problem ?? ''));
    if (granted.token) session.append(`${granted.role} · buckets ${granted.buckets} `);
    if (token) session.append(button('Sign out', () => location.reload()));
    rights = granted;
    await route();
  } catch (error) {
    if (token) askForToken(failure(error));
    else main.replaceChildren(failure(error), button('Try again', () => start('')));
  }
}

addEventListener('hashchange', route);
start('');
