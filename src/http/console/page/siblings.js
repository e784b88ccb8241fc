// Shows the values of a key side by side, and marks the parts that not all of them have.

import { bytesOf, hex } from './bytes.js';
import { counted, html, moment, size } from './dom.js';
import { indented } from './json.js';

/** How much of a value is shown, in characters or bytes. Browsers lay out megabytes slowly. */
const SHOWN_MAX = 20_000;
/** The longest text that is formatted as JSON, in characters. */
const FORMATTED_MAX = 1_000_000;
/** The longest side of an image as it is drawn, in pixels. */
const IMAGE_MAX = 1024;
/** The beginnings of PNG, JPEG, GIF and WebP. SVG is a document with scripts and links, and is shown as text. */
const IMAGE = /^(89504e47|ffd8ff|474946383[79]61|52494646.{8}57454250)/;

/**
 * @typedef {import('./api.js').Value} Value
 * @typedef {import('./api.js').Bytes} Bytes
 * @typedef {{parts: string[], remark?: string, isImage?: boolean}} Shown `parts` are compared between siblings
 */

/** @type {(length: number) => string | undefined} */
const ifCut = (length) => (length > SHOWN_MAX ? 'Only the beginning is shown and compared.' : undefined);

/**
 * Splits a value into lines of JSON, words of text, or bytes.
 * @type {(text: string | undefined, bytes: Bytes, format: string) => Shown}
 */
function shownAs(text, bytes, format) {
  const isAutomatic = format === 'automatic';
  if ((isAutomatic || format === 'image') && IMAGE.test(hex(bytes.subarray(0, 12)))) return { parts: [], isImage: true };
  if (format === 'image') return { parts: [], remark: 'This is not a PNG, JPEG, GIF or WebP image.' };
  if (format === 'hex' || (isAutomatic && text === undefined)) {
    return { parts: hex(bytes.subarray(0, SHOWN_MAX), ' ').slice(1).split(/( )/), remark: ifCut(bytes.length) };
  }
  const json = format !== 'text' && text !== undefined && text.length <= FORMATTED_MAX ? indented(text, SHOWN_MAX) : undefined;
  if (json !== undefined) return { parts: json.slice(0, SHOWN_MAX).split(/(,?\n *)/), remark: ifCut(json.length) };
  if (format === 'JSON') return { parts: [], remark: 'This is not JSON, or is too long to be formatted.' };
  const remark = text === undefined ? 'This is not UTF-8, so some bytes are not shown as they are.' : ifCut(text.length);
  return { parts: (text ?? new TextDecoder().decode(bytes.subarray(0, SHOWN_MAX))).slice(0, SHOWN_MAX).split(/([\s,]+)/), remark };
}

/**
 * A canvas needs no address for the image, so the content security policy can forbid all others.
 * @type {(bytes: Bytes) => HTMLElement}
 */
function picture(bytes) {
  const [canvas, caption] = [html('canvas', { role: 'img', 'aria-label': 'The value as an image', width: 0, height: 0 }), html('div', { class: 'quiet' })];
  createImageBitmap(new Blob([bytes])).then((image) => {
    const scale = Math.min(1, IMAGE_MAX / Math.max(image.width, image.height));
    [canvas.width, canvas.height] = [Math.ceil(image.width * scale), Math.ceil(image.height * scale)];
    canvas.getContext('2d')?.drawImage(image, 0, 0, canvas.width, canvas.height);
    caption.append(`${image.width} × ${image.height} pixels`);
    image.close();
  }, () => caption.append('This image is damaged. Its bytes can be shown as hex.'));
  return html('div', { class: 'picture' }, canvas, caption);
}

/**
 * @param {string} title
 * @param {Value[]} values
 * @param {import('./dom.js').Child} offer comes before the values and their actions
 * @param {(value: Value, at: number) => import('./dom.js').Child} action
 */
export function siblings(title, values, offer, action) {
  const bytes = values.map(({ value, value_base64 }) => bytesOf(value, value_base64));
  const format = html('select', {}, ...['automatic', 'text', 'JSON', 'image', 'hex'].map((name) => html('option', {}, name)));
  const cards = html('div', { class: 'siblings' });
  const draw = () => {
    const shown = values.map(({ value }, at) => shownAs(value, bytes[at], format.value));
    const common = shown.reduce((shared, { parts }) => new Set(parts.filter((part) => shared.has(part))), new Set(shown[0]?.parts));
    cards.replaceChildren(...values.map((value, at) => {
      const { parts, remark, isImage } = shown[at];
      const text = html('pre', { tabindex: 0, role: 'group', 'aria-label': `Value ${at + 1}` });
      for (const part of parts) text.append(common.has(part) || /^[\s,]*$/.test(part) ? part : html('mark', {}, part));
      text.normalize();
      const { length } = bytes[at];
      const facts = [length < 10_000 ? counted(length, 'byte') : size(length), moment(value.written_at), value.expires_at && `expires ${moment(value.expires_at)}`];
      return html('section', { class: 'card' },
        html('h3', {}, `#${at + 1} by ${value.written_by}`),
        html('div', { class: 'quiet' }, facts.filter(Boolean).join(' · ')),
        isImage ? picture(bytes[at]) : parts.length > 0 && text,
        remark && html('p', { class: 'quiet' }, remark),
        action(value, at));
    }));
  };
  format.addEventListener('change', draw);
  draw();
  return html('section', {}, html('div', { class: 'about' }, html('h2', {}, title), values.length > 0 && html('label', { class: 'quiet' }, 'Show as ', format)), offer, cards);
}
