// Values as JSON.
//
// Invariant: what a program has read and writes back keeps its digits, and what JSON would lose is refused.

/** A text without this has no number that a double would round. Finding it costs far less than a reviver. */
const LONG_NUMBER = /\d(?:[\d.]{15}|[eE][+-]?\d{3})/;
const KINDS = ['Object', 'Array', 'String', 'Number', 'Boolean', 'Null'];

const raw = (JSON as unknown as { rawJSON(text: string): unknown }).rawJSON;

/** The significant digits of a number. */
function digits(text: string): string {
  return text.replace(/[-.]|[eE].*/g, '').replace(/^0+/, '').replace(/(?<!0)0+$/, '');
}

/** A whole number as a `number` if that is safe, and otherwise as a `bigint`. */
export function numberOf(text: string): number | bigint {
  return Number.isSafeInteger(Number(text)) || !/^-?\d+$/.test(text) ? Number(text) : BigInt(text);
}

function exact(_name: string, value: unknown, context?: { source?: string }): unknown {
  const text = context?.source;
  if (typeof value !== 'number' || text === undefined) return value;
  if (!/[.eE]/.test(text)) return numberOf(text);
  // C programs print a double with 17 digits.
  const isDouble = Number.isFinite(value) && [String(value), value.toPrecision(17)].some((it) => digits(it) === digits(text));
  return isDouble ? value : raw(text);
}

/** Refuses what `JSON.stringify` would silently store as `{}` or `null`. */
function lossless(this: Record<string, unknown>, name: string, value: unknown): unknown {
  if (typeof value === 'string' || typeof value === 'boolean' || (value === undefined && !Array.isArray(this))) return value;
  if (typeof value === 'bigint') return raw(String(value));
  // With an exponent, a large `number` does not come back as a `bigint`.
  if (Number.isFinite(value)) return Math.abs(value as number) > Number.MAX_SAFE_INTEGER ? raw((value as number).toExponential()) : value;
  // A `Buffer` and an invalid `Date` have a `toJSON`, which has run already.
  const original = ArrayBuffer.isView(this[name]) || value === null ? this[name] : value;
  const kind = typeof original === 'number' ? String(original) : Object.prototype.toString.call(original).slice(8, -1);
  if (!KINDS.includes(kind)) throw new TypeError(`JSON cannot hold ${kind}; convert it, or give the bucket a codec`);
  return value;
}

export function stringify(value: unknown): string {
  return JSON.stringify(value, lossless);
}

export function parse(text: string): unknown {
  return LONG_NUMBER.test(text) ? JSON.parse(text, exact) : JSON.parse(text);
}
