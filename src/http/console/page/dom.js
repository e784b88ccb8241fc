// Builds elements. Strings always become text nodes, so keys and values are never parsed as markup.

/** @typedef {Node | string | false | undefined} Child */

/**
 * @template {Element} E
 * @param {E} element
 * @param {Record<string, string | number>} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  for (const child of children) if (child) element.append(child);
  return element;
}

/**
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Record<string, string | number>} attributes
 * @param {Child[]} children
 */
export const html = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);

/** @type {(tag: string, attributes: Record<string, string | number>, ...children: Child[]) => SVGElement} */
export const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);

/** @type {(label: string, onClick: () => unknown, kind?: string) => HTMLButtonElement} */
export function button(label, onClick, kind = '') {
  const element = html('button', { type: 'button', class: kind }, label);
  element.addEventListener('click', onClick);
  return element;
}

/** @type {(kind: 'good' | 'warn' | 'bad', text: string) => HTMLElement} */
export const notice = (kind, text) => html('p', { class: `notice ${kind}`, role: kind === 'bad' ? 'alert' : 'status' }, ...sentence(text));

/** @type {(error: unknown) => HTMLElement} */
export const failure = (error) => notice('bad', error instanceof Error ? error.message : String(error));

/** @type {(text: string) => HTMLElement} */
export const heading = (text) => html('h1', { tabindex: -1 }, text);

/** @type {(count: number, noun: string) => string} */
export const counted = (count, noun) => `${count.toLocaleString('en')} ${noun}${count === 1 ? '' : 's'}`;

/** @type {(bytes: number) => string} */
export function size(bytes) {
  const power = Math.min(Math.floor(Math.log2(bytes || 1) / 10), 4);
  return power ? `${(bytes / 1024 ** power).toFixed(1)} ${'KMGT'[power - 1]}iB` : counted(bytes, 'byte');
}

/** @type {(time: string) => string} */
export const moment = (time) => time.replace(/^(.*)T([\d:]+).*$/, '$1 $2 UTC');

/**
 * A sentence of the node, which puts commands between backticks.
 * @type {(text: string) => Child[]}
 */
export const sentence = (text) => text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? html('code', {}, part) : part));

/** @type {(columns: string[], rows: Child[][]) => HTMLElement} */
export const table = (columns, rows) => html('div', { class: 'table', tabindex: 0 }, html('table', {},
  html('thead', {}, html('tr', {}, ...columns.map((name) => html('th', { scope: 'col' }, name)))),
  html('tbody', {}, ...rows.map((cells) => html('tr', {}, ...cells.map((cell) => html('td', {}, cell)))))));

/**
 * Makes the content of an element equal to `children`, and keeps the nodes that it can. Replacing
 * them would lose the focus, the selection and a screen reader's position. A kept node also keeps
 * its event listeners.
 * @type {(element: Element, ...children: Child[]) => void}
 */
export function update(element, ...children) {
  const [present, wanted] = [[...element.childNodes], [...html('div', {}, ...children).childNodes]];
  present.slice(wanted.length).forEach((node) => node.remove());
  for (const [at, node] of wanted.entries()) {
    const old = present[at];
    if (!old) element.append(node);
    else if (old.isEqualNode(node)) continue;
    else if (old instanceof Element && node instanceof Element && old.tagName === node.tagName) {
      for (const name of old.getAttributeNames()) if (!node.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of node.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
      update(old, ...node.childNodes);
    } else old.replaceWith(node);
  }
}

export const REFRESH_MS = 2_000;

/**
 * Appends content that is refreshed for as long as the view is shown. After an error the last
 * content stays, marked as old.
 * @template T
 * @param {HTMLElement} view
 * @param {() => Promise<T>} load
 * @param {(loaded: T) => Child[]} draw
 */
export async function watch(view, load, draw) {
  const [problem, content] = [html('div'), html('div')];
  view.append(problem, content);
  const refresh = async () => {
    try {
      update(content, ...draw(await load()));
      problem.replaceChildren();
    } catch (error) {
      if (!problem.firstChild) problem.append(html('div', {}, failure(error), content.hasChildNodes() && notice('warn', 'What follows is out of date.')));
    }
    later();
  };
  const later = () => {
    if (view.isConnected) setTimeout(() => (document.hidden ? later() : refresh()), REFRESH_MS);
  };
  await refresh();
}
