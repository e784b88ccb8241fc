// One key: its values, why they conflict, and the ways to replace or delete them.
//
// Invariant: a write carries the context of the read that is on the screen, so it replaces no value
// that the user has not seen. In a conflict, the page says which values a save drops before it is made,
// and only a merge is ever the primary button.

import * as api from './api.js';
import { bytesOf, keyText } from './bytes.js';
import { button, counted, failure, heading, html, notice } from './dom.js';
import { graph } from './graph.js';
import { indented } from './json.js';
import { drawRing } from './ring.js';
import { siblings } from './siblings.js';
import { timeline } from './timeline.js';
import { typed } from './typed.js';

/** The longest text that can be edited or merged, in characters. */
const EDITED_MAX = 1_000_000;
/** How much of an ancestor is shown, in characters. */
const ANCESTOR_SHOWN_MAX = 20_000;
/** How many of the values that a save drops are named. */
const NAMED_MAX = 4;
const VALUE_BYTES_MAX = 8 << 20;
const DOCUMENT_OFFER = 'All other changes are merged into each of these values. Keeping one drops only what the others have in those fields.';

/**
 * A value made from several expires with the last of them, as on the command line.
 * @type {(values: api.Value[]) => string | undefined}
 */
const lastExpiry = (values) => (values.every((value) => value.expires_at) ? values.map((value) => value.expires_at).sort().at(-1) : undefined);

/**
 * Names the values that a save drops, which are all but the one at `kept`.
 * @type {(values: api.Value[], kept?: number) => string}
 */
function dropped(values, kept) {
  const names = values.flatMap(({ written_by }, at) => (at === kept ? [] : `#${at + 1} by ${written_by}`));
  // Each of many siblings has such a list.
  return new Intl.ListFormat('en-GB').format(names.length > NAMED_MAX + 1 ? [...names.slice(0, NAMED_MAX), `${names.length - NAMED_MAX} more values`] : names);
}

/**
 * The text editor, and in a conflict the offer to fill it with the node's merge. `remark` says what that keeps.
 * @type {(read: api.Read, merge: api.Merge & {remark: string} | undefined, save: (text: string) => void) => {form: HTMLElement, offer?: HTMLElement}}
 */
function editor({ values }, merge, save) {
  // A text area turns every carriage return into a line feed.
  const texts = values.map(({ value }) => (value !== undefined && value.length <= EDITED_MAX && !value.includes('\r') ? value : undefined));
  if (texts.includes(undefined)) {
    return { form: html('p', { class: 'quiet' }, 'Values that are binary, very long or have carriage returns cannot be edited here, but a file can replace them.') };
  }
  const area = html('textarea', { rows: 6, spellcheck: 'false', 'aria-label': 'New value' }, texts.at(-1));
  const [remark, saveButton] = [html('p', { role: 'status' }), button('Save this value', () => save(area.value), 'primary')];
  const form = html('div', {}, area, values.length > 1 && remark, html('div', { class: 'row' }, saveButton));
  if (values.length < 2) return { form };

  /** @type {string | undefined} */
  let merged;
  const describe = () => {
    const kept = texts.lastIndexOf(area.value);
    const isMerge = merged === area.value;
    const loss = kept < 0 ? `Saving replaces ${dropped(values)}, and drops whatever this text lacks of them.` : `Saving keeps #${kept + 1}, and drops ${dropped(values, kept)}.`;
    remark.textContent = merge && isMerge ? merge.remark : loss;
    remark.className = `notice ${isMerge ? 'good' : 'warn'}`;
    saveButton.className = isMerge ? 'primary' : '';
  };
  area.addEventListener('input', describe);
  describe();

  if (merge?.conflicts.length) {
    return { form, offer: notice('warn', `The values disagree, so combine them in the editor below. ${merge.conflicts.join('; ')}`) };
  }
  const text = merge?.merged;
  if (text === undefined) return { form, offer: html('p', {}, 'Only JSON of up to 2 MiB is merged automatically. To keep something of each value, combine them in the editor below.') };
  const mergeAll = () => {
    merged = indented(text, Infinity) ?? text;
    area.value = merged;
    area.rows = Math.min(merged.split('\n').length + 1, 16);
    describe();
    form.scrollIntoView({ block: 'nearest' });
    saveButton.focus();
  };
  return { form, offer: html('p', { class: 'row' }, button('Merge JSON', mergeAll, 'primary'), 'Combines the values into one, which you can check before you save it.') };
}

/** @type {(values: api.Value[], save: (file: File) => void) => HTMLElement} */
function upload(values, save) {
  const input = html('input', { type: 'file', required: '', 'aria-label': 'File to upload' });
  input.addEventListener('change', () => input.setCustomValidity((input.files?.[0]?.size ?? 0) > VALUE_BYTES_MAX ? 'A value may have at most 8 MiB.' : ''));
  return html('div', { class: 'row' }, input, button('Save this file', () => input.reportValidity() && input.files && save(input.files[0])),
    values.length > 1 && html('span', { class: 'quiet' }, `Drops ${dropped(values)}.`));
}

/** @type {(ancestor: api.Ancestor, values: api.Value[]) => HTMLElement} */
function changesSince({ values: ancestors, sides }, values) {
  const line = (/** @type {api.Value} */ { dot, written_by }, /** @type {number} */ at) =>
    html('li', {}, `#${at + 1} by ${written_by}: `, html('bdi', {}, sides.find((side) => side.dot === dot)?.changes.join('; ') || 'changed nothing'));
  return html('section', { class: 'changes' }, html('h2', {}, 'Common ancestor'),
    ...ancestors.map(({ value }) => html('pre', { class: 'card', tabindex: 0, role: 'group', 'aria-label': 'The common ancestor' }, value?.slice(0, ANCESTOR_SHOWN_MAX) ?? '(binary)')),
    ancestors.length ? html('ul', {}, ...values.map(line)) : html('p', {}, 'There is none: the writers had not read a value in common.'));
}

/** @type {(fields: api.FieldConflict[]) => HTMLElement} */
function fieldsInConflict(fields) {
  const line = (/** @type {api.FieldConflict} */ { path, sides }) => html('li', {}, html('code', {}, path), ': ',
    html('bdi', {}, sides.map(({ writer, value }) => `${writer} ${value === null ? 'removed it' : `wrote ${value}`}`).join('; ')));
  return html('section', { class: 'changes' }, html('h2', {}, 'Fields in conflict'), html('ul', {}, ...fields.map(line)));
}

/**
 * `merged` has the live writes of a document, of which its read names only one.
 * @type {(read: api.Read, written: string | null, merged: api.Value[]) => HTMLElement}
 */
function outcome({ values, omitted }, written, merged) {
  if (![...values, ...merged].some(({ dot }) => dot === written)) return notice('warn', 'Saved, but this read does not show the new value: it has been replaced, or has not reached these replicas yet.');
  if (values.length + omitted === 1) return notice('good', 'Saved. The key has one value.');
  return notice('warn', 'Saved. The key also has a value that you had not seen. It is kept beside yours.');
}

/**
 * The values of a key, or `undefined` for a counter or a collection. A counter reads as a value without a context.
 * @type {(key: api.Key) => Promise<api.Read | undefined>}
 */
const readPlain = (key) => api.read(key).then(
  (read) => (read.values.length && !read.context ? undefined : read),
  (error) => (error.cause === 'wrong_type' ? undefined : Promise.reject(error)));

/**
 * @param {HTMLElement} view
 * @param {api.Key} key
 * @param {api.Rights} rights
 * @param {string | null} [written] the dot of the value that was just saved
 * @returns {Promise<void>}
 */
export async function showKey(view, key, rights, written) {
  const canWrite = rights.role !== 'read';
  const showChanged = (/** @type {HTMLElement} */ note) => showKey(view, key, rights).then(() => {
    view.querySelector('.about')?.after(note);
    view.querySelector('h1')?.focus();
  });
  // Without a quorum there is still a history to show.
  const [read, explanation, ring, members, versions] =
    await Promise.all([readPlain(key).catch(failure), api.explain(key), api.ring(), api.members(), timeline(key, rights, showChanged)]);
  const { slot, owners, missing, reasons, outlook, fields } = explanation;
  const top = [
    html('div', { class: 'about' },
      html('div', {}, heading(keyText(key.key)), html('p', { class: 'quiet' }, `Bucket ${key.bucket} · replicas ${owners.join(', ')}`)),
      drawRing(ring, members, slot)),
    missing.length > 0 && notice('warn', `No answer from ${missing.join(', ')}. Values that only they have are not shown.`),
  ];
  if (!read) return view.replaceChildren(html('div', {}, ...top, written !== undefined && notice('good', 'Saved.'), await typed(key, canWrite && (() => showChanged(notice('good', 'Deleted.')))).catch(failure), versions));
  const history = explanation.values.length > 0 && html('section', {}, html('h2', {}, 'History'), graph(explanation.values, explanation.ancestor),
    html('ul', {}, ...[...reasons, ...outlook].map((sentence) => html('li', {}, sentence))));
  if (read instanceof HTMLElement) return view.replaceChildren(html('div', {}, ...top, written !== undefined && notice('good', 'Saved.'), read, history));

  const { values, omitted } = read;
  // The explanation is another read, and may have found other siblings.
  const isOfRead = (/** @type {string[]} */ dots) => dots.length === values.length && values.every(({ dot }) => dots.includes(dot));
  const ancestor = explanation.ancestor && isOfRead(explanation.ancestor.sides.map(({ dot }) => dot)) ? explanation.ancestor : undefined;
  const union = explanation.union && isOfRead(explanation.union.dots) ? explanation.union : undefined;
  const merge = ancestor
    ? { ...ancestor, remark: 'Merged with the common ancestor: the changes of all writers are kept, and what one removed stays removed.' }
    : union && { ...union, remark: 'Merged: every field and list element of every value is kept, also one that a writer had removed.' };
  const level = html('select', {}, html('option', { value: '' }, 'bucket default'), ...['one', 'quorum', 'all'].map((name) => html('option', {}, name)));
  const ttl = html('input', { size: 10, placeholder: 'like 15m' });
  const [page, problem] = [html('div'), html('div')];
  /** @type {(change: () => Promise<string | null | undefined>) => Promise<void>} */
  const submit = async (change) => {
    // A second click would write a second sibling.
    page.inert = true;
    try {
      const dot = await change();
      // An error from here on must not look like a failed write, which the user would repeat.
      await showKey(view, key, rights, dot).catch((error) => view.replaceChildren(notice('good', 'The change was saved.'), failure(error)));
      view.querySelector('h1')?.focus();
    } catch (error) {
      page.inert = false;
      problem.replaceChildren(failure(error));
      problem.scrollIntoView({ block: 'nearest' });
    }
  };
  /** @type {(bytes: api.Bytes, sources: api.Value[]) => Promise<string | null>} */
  const write = (bytes, sources) => api.write(key, read, bytes, { level: level.value, ttl: ttl.value.trim(), expiresAt: lastExpiry(sources) });
  /** @type {(bytes: api.Bytes, sources: api.Value[]) => Promise<void>} */
  const save = (bytes, sources) => submit(() => write(bytes, sources));
  /** @type {(ttl: string) => Promise<void>} */
  const renew = (ttl) => submit(() => api.renew(key, read, ttl, level.value).then(() => undefined));
  const remove = () => confirm(`Delete the ${counted(values.length, 'value')} shown here?`) && submit(() => api.remove(key, read, level.value).then(() => undefined));
  /** @type {(value: api.Value, at: number) => HTMLElement} */
  const keep = (value, at) => html('div', { class: 'row keep' },
    button('Keep this value', () => save(bytesOf(value.value, value.value_base64), [value])), html('span', { class: 'quiet' }, `Drops ${dropped(values, at)}.`));
  const { form, offer } = editor(read, merge, (text) => save(bytesOf(text), values));
  page.append(html('div', {}, ...top,
    written !== undefined && outcome(read, written, fields ? explanation.values.filter(({ live }) => live) : []),
    read.short && notice('warn', 'Fewer replicas answered than the read level needs, so newer values may be missing.'),
    history,
    fields ? values.length > 1 && fieldsInConflict(fields) : ancestor && changesSince(ancestor, values),
    siblings(values.length ? counted(values.length + omitted, 'value') : 'This key has no value', values, canWrite && (fields ? values.length > 1 && DOCUMENT_OFFER : offer),
      (value, at) => canWrite && values.length > 1 && keep(value, at)),
    omitted > 0 && notice('warn', `Too large to be read with the others: ${counted(omitted, 'value')}. A write here does not replace them.`),
    canWrite && html('section', {},
      html('h2', {}, values.length > 1 ? 'Replace them by one value' : 'Write'),
      html('div', { class: 'row' }, html('label', {}, 'Write level ', level), html('label', {}, 'TTL ', ttl),
        values.length > 0 && button('Change only the TTL', () => (ttl.value.trim() ? renew(ttl.value.trim()) : ttl.focus())),
        values.some((value) => value.expires_at) && button('Remove the TTL', () => renew(''))),
      form,
      upload(values, (file) => submit(async () => write(new Uint8Array(await file.arrayBuffer()), values))),
      values.length > 0 && button('Delete', remove, 'danger')),
    problem,
    versions));
  view.replaceChildren(page);
}
