// Shared notes that work offline. Each device keeps all notes in a file, together with its unsent lines.
//
// In a project with the package `ringdove` (tools/clients/typescript), compile this file with tsc, and run:
//
//   node notes.js 127.0.0.1:7400 phone.json [TITLE LINE]

import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { connect, UnavailableError, UnknownOutcomeError } from 'ringdove';

/** The lines of a note by their IDs, which sort by time. A line that is sent twice counts once. */
type Note = Record<string, string>;

interface Device {
  notes: [string, Note][];
  cursor?: string;
  outbox: { title: string; lines: Note }[];
}

const [endpoint, file, title, line] = process.argv.slice(2);
if (!endpoint || !file) throw new Error('usage: notes.js HOST:PORT FILE [TITLE LINE]');
const device: Device = existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : { notes: [], outbox: [] };

/** The cursor is only right for the notes that were saved with it, so one file has both. */
function save(): void {
  writeFileSync(`${file}.new`, JSON.stringify(device));
  renameSync(`${file}.new`, file);
}

async function synchronize(): Promise<void> {
  const db = await connect(endpoint, { retryForMs: 2000 });
  const notes = db.bucket<Note>('json:notes', { retryForMs: 10_000 });
  for (const unsent of device.outbox) await notes.update(unsent.title, (note) => ({ ...note, ...unsent.lines }));
  const copy = new Map(device.notes);
  // A program that stays open would simply go on with this loop.
  for await (const { cursor, caughtUp } of notes.mirror(copy, { cursor: device.cursor })) {
    Object.assign(device, { notes: [...copy], cursor });
    if (caughtUp) device.outbox = [];
    save();
    if (caughtUp) break;
  }
}

if (title && line) {
  device.outbox.push({ title, lines: { [`${new Date().toISOString()} ${crypto.randomUUID()}`]: line } });
  save();
}
try {
  await synchronize();
} catch (error) {
  if (!(error instanceof UnavailableError || error instanceof UnknownOutcomeError)) throw error;
  console.log('offline');
}
const shown = new Map(device.notes);
for (const unsent of device.outbox) shown.set(unsent.title, { ...shown.get(unsent.title), ...unsent.lines });
for (const [name, note] of shown) {
  console.log(`${name}: ${Object.keys(note).sort().map((id) => note[id]).join(', ')}`);
}
