// Formats and merges JSON without rounding numbers: each number keeps the text that it was written with.

const exact = /** @type {JSON & {rawJSON?: (text: string) => object, isRawJSON: (value: unknown) => boolean}} */ (JSON);

/**
 * Returns `undefined` if the text is not JSON, or if this browser would round its numbers.
 * @type {(text: string | undefined) => unknown}
 */
export function parse(text) {
  const raw = exact.rawJSON;
  if (text === undefined || !raw) return undefined;
  /** @type {(key: string, value: unknown, context?: {source: string}) => unknown} */
  const keep = (_, value, context) => (typeof value === 'number' && context ? raw(context.source) : value);
  try {
    return JSON.parse(text, keep);
  } catch {
    return undefined;
  }
}

/** @type {(value: unknown) => string} */
export const format = (value) => JSON.stringify(value, null, 2);

/**
 * @param {unknown} value
 * @returns {value is Record<string, unknown>}
 */
const isObject = (value) => typeof value === 'object' && value !== null && !Array.isArray(value) && !exact.isRawJSON(value);

/**
 * The values without repetitions. The order of an object's fields does not count.
 * @type {(values: unknown[]) => unknown[]}
 */
function distinct(values) {
  /** @type {(key: string, value: unknown) => unknown} */
  const sorted = (_, value) => (isObject(value) ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value);
  return [...new Map(values.map((value) => [JSON.stringify(value, sorted), value])).values()];
}

/**
 * The union of siblings: all fields of objects, and each element of lists once. Where they differ
 * otherwise, the last sibling's value is taken, and the path is added to `disputed`.
 * @type {(sides: unknown[], disputed: string[], path?: string) => unknown}
 */
export function merge(sides, disputed, path = '$') {
  if (distinct(sides).length === 1) return sides[0];
  if (sides.every(Array.isArray)) return distinct(sides.flat());
  if (sides.every(isObject)) {
    const fields = [...new Set(sides.flatMap(Object.keys))];
    return Object.fromEntries(fields.map((field) => {
      const present = sides.filter((side) => Object.hasOwn(side, field)).map((side) => side[field]);
      return [field, merge(present, disputed, `${path}.${field}`)];
    }));
  }
  disputed.push(path);
  return sides.at(-1);
}

/**
 * Indents JSON for display, and keeps every token as it is, repeated fields included. It stops soon
 * after `most` characters. Returns `undefined` if the text is not JSON.
 * @type {(text: string, most: number) => string | undefined}
 */
export function indented(text, most) {
  try {
    JSON.parse(text);
  } catch {
    return undefined;
  }
  let [result, depth] = ['', 0];
  const newLine = () => `\n${'  '.repeat(depth)}`;
  for (const [token] of text.matchAll(/"(?:[^"\\]|\\.)*"|\[\s*]|{\s*}|[[\]{},:]|[^\s[\]{},:]+/g)) {
    if (result.length > most) break;
    const step = { '[': 1, '{': 1, ']': -1, '}': -1 }[token] ?? 0;
    depth += step;
    if (step < 0) result += newLine() + token;
    else if (step > 0 || token === ',') result += token + newLine();
    else result += token === ':' ? ': ' : token;
  }
  return result;
}
