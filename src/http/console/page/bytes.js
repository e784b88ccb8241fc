// Keys and values are bytes. The API gives them as text if they are UTF-8, and otherwise as base64.

/** @typedef {Uint8Array<ArrayBuffer>} Bytes */

/** @type {(text: string | undefined, base64?: string) => Bytes} */
export function bytesOf(text, base64 = '') {
  if (text !== undefined) return new TextEncoder().encode(text);
  const binary = atob(base64);
  return new Uint8Array(binary.length).map((_, at) => binary.charCodeAt(at));
}

/** @type {(bytes: Bytes, before?: string) => string} */
export const hex = (bytes, before = '') => Array.from(bytes, (byte) => before + byte.toString(16).padStart(2, '0')).join('');

/** @type {(bytes: Bytes) => string} */
export const percentEncoded = (bytes) =>
  hex(bytes, '%').replace(/%(2[de]|3\d|[46][1-9a-f]|[57][\da]|5f)/g, decodeURIComponent);

/** @type {(text: string) => Bytes} */
export const percentDecoded = (text) =>
  Uint8Array.from(text.match(/%[\da-f]{2}|[^]/gi) ?? [], (part) => (part.length === 3 ? parseInt(part.slice(1), 16) : part.charCodeAt(0)));

/**
 * A key as text, with escapes where it is not printable UTF-8.
 * @type {(key: Bytes) => string}
 */
export function keyText(key) {
  const text = new TextDecoder('utf-8', { ignoreBOM: true }).decode(key);
  return /[\p{Cc}\ufffd]/u.test(text) ? percentEncoded(key).replaceAll('%', '\\x') : text;
}
