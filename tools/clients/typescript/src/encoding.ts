// Keys and values as bytes, and as parts of URLs and of JSON.

import { parse, stringify } from './json.js';

/** The client returns keys as strings. In a key that is not UTF-8, a byte from 0x80 on becomes the surrogate 0xDC00 + byte. */
export type Key = string | Uint8Array;

/** Converts between the values of a program and the bytes of a key. */
export interface Codec<T> {
  encode(value: T): Uint8Array;
  decode(bytes: Uint8Array): T;
}

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export const utf8 = (text: string): Uint8Array => encoder.encode(text);
export const textOf = (data: Uint8Array): string => decoder.decode(data);

/** The JSON in a node's answer. */
export function parsed(answer: { body: Uint8Array }): unknown {
  return JSON.parse(textOf(answer.body));
}

/** Values as JSON. */
export const json: Codec<unknown> = { encode: (value) => utf8(stringify(value)), decode: (data) => parse(textOf(data)) };

/** Values as they are. */
export const bytes: Codec<Uint8Array> = { encode: (value) => value, decode: (data) => data };

export function joined(pieces: readonly Uint8Array[]): Uint8Array {
  const all = new Uint8Array(pieces.reduce((length, piece) => length + piece.length, 0));
  pieces.reduce((at, piece) => (all.set(piece, at), at + piece.length), 0);
  return all;
}

const isText = (key: Key): key is string => typeof key === 'string' && key.isWellFormed();

/** A key as the cluster has it. */
export function keyBytes(key: Key): Uint8Array {
  if (key instanceof Uint8Array) return key;
  // A number would otherwise become the empty key, and an object a text that many share.
  if (typeof key !== 'string') throw new TypeError(`a key is a string or a Uint8Array, not ${typeof key}`);
  if (key.isWellFormed()) return utf8(key);
  const parts = [...key].map((character) => {
    const code = character.codePointAt(0) ?? 0;
    if (code >= 0xdc80 && code <= 0xdcff) return [code - 0xdc00];
    // The encoder would give all lone surrogates the same bytes.
    if (code >= 0xd800 && code <= 0xdfff) throw new TypeError('the key has half of a surrogate pair');
    return [...utf8(character)];
  });
  return Uint8Array.from(parts.flat());
}

/** A key as the client returns it. */
export function keyText(key: Key): string {
  if (isText(key)) return key;
  const data = keyBytes(key);
  try {
    return textOf(data);
  } catch {
    return String.fromCharCode(...Array.from(data, (byte) => (byte < 0x80 ? byte : 0xdc00 + byte)));
  }
}

/** A key as a part of a URL. */
export function percentEncoded(key: Key): string {
  return isText(key) ? encodeURIComponent(key) : keyBytes(key).toHex().replace(/../g, '%$&');
}

/** A part of a query, without the values that are undefined. */
export function parameters(values: Record<string, Key | number | undefined>): string {
  const texts = Object.entries(values).map(([name, it]) => (it === undefined ? '' : `&${name}=${percentEncoded(typeof it === 'number' ? String(it) : it)}`));
  return texts.join('');
}

/** A time as nodes read it. */
export function duration(ms: number): string {
  return `${Math.ceil(ms)}ms`;
}

/** A field of a node's JSON, which is either text, or in base64 under another name. */
export type Field<Name extends string> = Partial<Record<Name | `${Name}_base64`, string>>;

export function asField(name: string, data: Key): Record<string, string> {
  return isText(data) ? { [name]: data } : { [`${name}_base64`]: keyBytes(data).toBase64() };
}

export function bytesIn<Name extends string>(field: Field<Name>, name: Name): Uint8Array {
  const text = field[name];
  return text === undefined ? Uint8Array.fromBase64(field[`${name}_base64`] ?? '') : utf8(text);
}

/** Such a field as the client returns a key. */
export function textIn<Name extends string>(field: Field<Name>, name: Name): string {
  return field[name] ?? keyText(bytesIn(field, name));
}

export function isEqual(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, index) => byte === b[index]);
}
