// Shows the values of a key side by side, and marks the parts that not all of them have.

import { bytesOf, hex } from './bytes.js';
import { counted, html } from './dom.js';
import { format, parse } from './json.js';

/** How much of a value is shown, in characters or bytes. Browsers lay out megabytes slowly. */
const SHOWN_MAX = 20_000;

/** @typedef {import('./api.js').Value} Value */

/**
 * A value in the parts by which it is compared: lines of JSON, words of text, or bytes.
 * @type {(value: Value) => string[]}
 */
function partsOf({ value, value_base64 }) {
  if (value === undefined) return hex(bytesOf(value, value_base64).subarray(0, SHOWN_MAX), ' ').split(/(?= )/);
  const json = value.length > SHOWN_MAX ? undefined : parse(value);
  return json === undefined ? value.slice(0, SHOWN_MAX).split(/([\s,]+)/) : format(json).split(/(,?\n *)/);
}

/** @type {(values: Value[], action: (value: Value) => import('./dom.js').Child) => HTMLElement} */
export function siblings(values, action) {
  const parts = values.map(partsOf);
  const common = parts.reduce((shared, own) => new Set(own.filter((part) => shared.has(part))), new Set(parts[0]));
  return html('div', { class: 'siblings' }, ...values.map((value, at) => {
    const size = bytesOf(value.value, value.value_base64).length;
    const text = html('pre', { tabindex: 0 });
    for (const part of parts[at]) text.append(common.has(part) || /^[\s,]*$/.test(part) ? part : html('mark', {}, part));
    const facts = [counted(size, 'byte'), value.written_at, value.expires_at && `expires ${value.expires_at}`];
    return html('section', { class: 'card' },
      html('h3', {}, `#${at + 1} by ${value.written_by}`),
      html('div', { class: 'quiet' }, facts.filter(Boolean).join(' · ')),
      text,
      (value.value?.length ?? size) > SHOWN_MAX && html('p', { class: 'quiet' }, 'Only the beginning is shown and compared.'),
      action(value));
  }));
}
