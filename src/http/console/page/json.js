// Formats JSON without rounding numbers: each number keeps the text that it was written with.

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
