// The same as `shopper.py`, with the TypeScript client.

import { createInterface } from 'node:readline';
import { connect, UnavailableError, UnknownOutcomeError } from 'ringdove';

const [endpoints, name] = process.argv.slice(2);
const carts = (await connect(endpoints.split(','), { name, discover: false })).bucket('json:carts', { available: true, retryForMs: 500 });
const below = (count) => Math.floor(Math.random() * count);

function shop(lines, done, mark) {
  const [line, roll] = [lines[below(lines.length)], Math.random()];
  if (!line || roll < 0.4) {
    Object.assign(done, { op: 'add', id: mark });
    return lines.toSpliced(below(lines.length + 1), 0, { id: mark, stays: roll < 0.1 });
  }
  Object.assign(done, { op: line.stays ? 'change' : 'remove', id: line.id, field: mark });
  line[mark] = true;
  return lines.filter((it) => it !== line || line.stays);
}

const input = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
for (let number = 0; !(await input.next()).done; number++) {
  const done = { key: `cart${below(6)}`, ok: true };
  try {
    await carts.update(done.key, (lines) => shop(lines ?? [], done, `${name}-${number}`));
  } catch (error) {
    if (!(error instanceof UnavailableError || error instanceof UnknownOutcomeError)) throw error;
    done.ok = false;
  }
  console.log(JSON.stringify(done));
}
