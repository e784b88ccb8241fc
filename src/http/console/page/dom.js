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
export const notice = (kind, text) => html('p', { class: `notice ${kind}`, role: kind === 'bad' ? 'alert' : 'status' }, text);

/** @type {(error: unknown) => HTMLElement} */
export const failure = (error) => notice('bad', error instanceof Error ? error.message : String(error));

/** @type {(text: string) => HTMLElement} */
export const heading = (text) => html('h1', { tabindex: -1 }, text);

/** @type {(count: number, noun: string) => string} */
export const counted = (count, noun) => `${count.toLocaleString('en')} ${noun}${count === 1 ? '' : 's'}`;
