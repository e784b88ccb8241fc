// Keys and values as bytes, and as parts of URLs and of JSON.

/** The client returns keys as strings. In a key that is not UTF-8, a byte from 0x80 on becomes the surrogate 0xDC00 + byte. */
export type Key = string | Uint8Array;

/** Converts between the values of a program and the bytes of a key. */
export interface Codec<T> {
  encode(value: T): Uint8Array;
  decode(bytes: Uint8Array): T;
}

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Refuses what `JSON.stringify` would silently store as `{}` or `null`, or leave out. */
function lossless(_name: string, value: unknown): unknown {
  const kind = typeof value === 'number' && !Number.isFinite(value) ? String(value) : Object.prototype.toString.call(value).slice(8, -1);
  if (!['Object', 'Array', 'String', 'Number', 'Boolean', 'Null', 'Undefined'].includes(kind)) {
    throw new TypeError(`JSON cannot hold ${kind}; convert it, or give the bucket a codec`);
  }
  return value;
}

/** Values as JSON. */
export const json: Codec<unknown> = {
  encode: (value) => encoder.encode(JSON.stringify(value, lossless)),
  decode: (data) => JSON.parse(decoder.decode(data)) as unknown,
};

/** Values as they are. */
export const bytes: Codec<Uint8Array> = { encode: (value) => value, decode: (data) => data };

/** A key as the cluster has it. */
export function keyBytes(key: Key): Uint8Array {
  if (key instanceof Uint8Array) return key;
  // A number would otherwise become the empty key, and an object a text that many share.
  if (typeof key !== 'string') throw new TypeError(`a key is a string or a Uint8Array, not ${typeof key}`);
  const parts = [...key].map((character) => {
    const code = character.codePointAt(0) ?? 0;
    if (code >= 0xdc80 && code <= 0xdcff) return [code - 0xdc00];
    // The encoder would give all lone surrogates the same bytes.
    if (code >= 0xd800 && code <= 0xdfff) throw new TypeError('the key has half of a surrogate pair');
    return [...encoder.encode(character)];
  });
  return Uint8Array.from(parts.flat());
}

/** A key as the client returns it. */
export function keyText(key: Key): string {
  const data = keyBytes(key);
  try {
    return decoder.decode(data);
  } catch {
    return String.fromCharCode(...Array.from(data, (byte) => (byte < 0x80 ? byte : 0xdc00 + byte)));
  }
}

/** A key as a part of a URL. */
export function percentEncoded(key: Key): string {
  const escaped = (byte: number) => `%${byte.toString(16).padStart(2, '0')}`;
  const isPlain = (byte: number) => /[\w.-]/.test(String.fromCharCode(byte));
  return Array.from(keyBytes(key), (byte) => (isPlain(byte) ? String.fromCharCode(byte) : escaped(byte))).join('');
}

/** A key in base64. */
export function base64(key: Key): string {
  return keyBytes(key).toBase64();
}

/** The bytes that an answer has either as text, or else in base64. */
export function bytesOf(text: string | undefined, inBase64: string | undefined): Uint8Array {
  return text === undefined ? Uint8Array.fromBase64(inBase64 ?? '') : encoder.encode(text);
}

/** A key in a list or in the feed. */
export interface KeyLine {
  key?: string;
  key_base64?: string;
}

/** The keys of such lines. */
export function keysOf(lines: KeyLine[]): string[] {
  return lines.map((line) => keyText(bytesOf(line.key, line.key_base64)));
}
