// A counter or a collection: its members in pages, and the writes that a counter or a member comes from.

import * as api from './api.js';
import { bytesOf, keyText } from './bytes.js';
import { button, counted, failure, html, moment, notice, table } from './dom.js';

const PAGE_ROWS = 50;
/** How much of a value is shown, in characters or bytes. */
const SHOWN_MAX = 200;

/** The title of each collection, and the column for what its members have beside their names. */
const COLLECTIONS = { map: ['Map', 'Value'], set: ['Set'], sorted: ['Sorted set', 'Score'], list: ['List', 'Element'] };
/** What orders the members of each collection. */
const ORDERS = { map: "the names' hashes", set: "the names' hashes", sorted: 'the scores', list: 'the list' };

/** @type {(member: api.Item) => string} */
const nameOf = ({ name, name_base64 }) => keyText(bytesOf(name, name_base64)) || '(empty name)';

/** @type {(item: api.Item) => string} */
function contentOf({ value, value_base64, score }) {
  if (score !== undefined) return String(score);
  if (value !== undefined && !/\p{Cc}/u.test(value.slice(0, SHOWN_MAX).replace(/\s/g, ''))) return value.length > SHOWN_MAX ? `${value.slice(0, SHOWN_MAX)} …` : value;
  const bytes = bytesOf(value, value_base64);
  return keyText(bytes.slice(0, SHOWN_MAX)) + (bytes.length > SHOWN_MAX ? ' …' : '');
}

/** @type {(answer: {short?: boolean}) => import('./dom.js').Child} */
const ifShort = ({ short }) => short && notice('warn', 'Fewer replicas answered than the read level needs, so newer writes may be missing.');

/** @type {(write: api.Contribution, type: string) => string} */
function effectOf(write, type) {
  if (write.added === undefined) return type === 'set' ? 'added it' : `set it to ${contentOf(write)}`;
  return `added ${write.added}${write.inherited === undefined ? '' : `, and holds ${write.inherited} from earlier starts of nodes`}`;
}

/** @type {(writes: api.Contribution[], type: string) => HTMLElement} */
function contributions(writes, type) {
  const values = writes.filter(({ added }) => added === undefined).length;
  const rules = [
    'No removal or overwrite has seen these writes.',
    values > 1 && type !== 'set' && 'The values were written concurrently. All are kept, and one is shown.',
    values < writes.length && `The increments through all nodes add up${values ? ', on top of the value' : ''}.`,
  ];
  return html('div', { class: 'members' }, html('p', {}, rules.filter(Boolean).join(' ')),
    table(['Node', 'What it did', 'Latest writer', 'Time'],
      writes.map((write) => [write.via ?? 'a former member', html('bdi', {}, effectOf(write, type)), write.written_by, moment(write.written_at)])));
}

/** @type {(key: api.Key) => Promise<HTMLElement>} */
async function counter(key) {
  const read = await api.explained('counter', key);
  return html('section', {}, html('h2', {}, `Counter at ${read.value}`), ifShort(read), contributions(read.contributions, 'counter'));
}

/** @type {(key: api.Key, type: keyof typeof COLLECTIONS) => Promise<HTMLElement>} */
async function collection(key, type) {
  const [title, column] = COLLECTIONS[type];
  const [section, detail] = [html('section'), html('div')];
  /** @type {(work: () => Promise<void>, heading: () => HTMLElement | null) => Promise<void>} */
  const attempt = async (work, heading) => {
    // Answers must not overtake each other.
    section.inert = true;
    await work().catch((error) => detail.replaceChildren(failure(error)));
    section.inert = false;
    heading()?.focus();
  };
  /** @param {api.Item} member */
  const explain = async (member) => {
    const read = await api.explained(type, key, bytesOf(member.name, member.name_base64));
    detail.replaceChildren(html('div', {}, html('h2', { tabindex: -1 }, 'Why ', html('bdi', {}, nameOf(member)), ' is present'), ifShort(read), contributions(read.contributions, type)));
  };
  /** @param {api.Item} member */
  const row = (member) => {
    if (type === 'list') return [String(member.index), html('bdi', {}, contentOf(member))];
    const why = button('Why?', () => attempt(() => explain(member), () => detail.querySelector('h2')));
    why.ariaLabel = `Why? ${nameOf(member)}`;
    return [html('bdi', {}, nameOf(member)), ...(column ? [html('bdi', {}, contentOf(member))] : []), why];
  };
  /** @type {(label: string, cursors: string[]) => HTMLElement} */
  const turn = (label, cursors) => button(label, () => attempt(() => show(cursors), () => section.querySelector('h2')));
  /** @param {string[]} cursors those of all pages up to the wanted one */
  const show = async (cursors) => {
    const page = await api.page(type, key, { after: cursors.at(-1) ?? '', limit: String(PAGE_ROWS) });
    detail.replaceChildren();
    section.replaceChildren(html('div', {}, html('h2', { tabindex: -1 }, `${title} with ${counted(page.count, type === 'list' ? 'element' : 'member')}`), ifShort(page),
      html('div', { class: 'members listed' }, table(type === 'list' ? ['Index', column] : ['Name', ...(column ? [column] : []), 'Writes'], page.members.map(row))),
      html('p', { class: 'row' }, html('span', { class: 'quiet' }, `${cursors.length || page.next ? `Page ${cursors.length + 1}, in` : 'In'} the order of ${ORDERS[type]}`),
        cursors.length > 0 && turn('Previous', cursors.slice(0, -1)), page.next && turn('Next', [...cursors, page.next]))), detail);
  };
  await show([]);
  return section;
}

/** @type {(key: api.Key, question: string, onDeleted: () => Promise<void>) => HTMLElement} */
function deletion(key, question, onDeleted) {
  const [element, problem] = [html('div'), html('div')];
  const remove = async () => {
    if (!confirm(question)) return;
    // A second click would also delete what was written after the first.
    element.inert = true;
    // An error in showing the result must not look like a failed delete.
    await api.removeAll(key).then(
      () => onDeleted().catch((error) => problem.replaceChildren(notice('good', 'Deleted.'), failure(error))),
      (error) => problem.replaceChildren(failure(error)));
    element.inert = false;
  };
  element.append(button('Delete', remove, 'danger'), problem);
  return element;
}

/**
 * @param {api.Key} key
 * @param {false | (() => Promise<void>)} onDeleted shows the key anew; `false` if the user may not delete it
 */
export async function typed(key, onDeleted) {
  const { type, expires_at } = await api.typeOf(key);
  if (type === 'value') throw new Error('The key was replaced by a value just now. Reload the page to see it.');
  const question = type === 'counter'
    ? 'Delete this counter, including increments since this page was loaded?'
    : `Delete this ${COLLECTIONS[type][0].toLowerCase()} with all its contents, including those that this page does not show?`;
  return html('div', {}, await (type === 'counter' ? counter(key) : collection(key, type)),
    html('p', { class: 'quiet' }, `${key.bucket.startsWith('serial:') ? 'The writes to this key take effect one after the other.' : 'Concurrent writes to this key merge by themselves.'}${expires_at ? ` It expires ${moment(expires_at)}.` : ''}`),
    onDeleted && deletion(key, question, onDeleted));
}
