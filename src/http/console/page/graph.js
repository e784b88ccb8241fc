// Draws the causal graph of a key: each write lies below those that its writer had read.

import { html, svg } from './dom.js';

const [HEIGHT, GAP_X, GAP_Y] = [76, 14, 44];
/** What the page and the card take of a phone's width. */
const MARGINS = 50;
/** The width of a character of the boxes' font. */
const CHARACTER = 7.3;

/** @typedef {{row: number, column: number, live: boolean, lines: string[], parents: Box[]}} Box */

/** @type {(text: string, most: number) => string} */
const shortened = (text, most) => (text.length > most ? `${text.slice(0, most - 1)}…` : text);

/**
 * Keeps a sibling's label and the end of its value, because siblings tend to begin alike.
 * @type {(text: string, most: number) => string}
 */
const ending = (text, most) => (text.length > most ? `${text.slice(0, 3)}…${text.slice(4 - most)}` : text);

/**
 * @param {import('./api.js').Write[]} writes in causal order, as `explain` gives them
 * @param {import('./api.js').Ancestor} [ancestor] what the siblings descend from, if the history has that
 */
export function graph(writes, ancestor) {
  /** @type {Map<string, Box>} */
  const boxes = new Map();
  /** @type {number[]} */
  const rows = [];
  /** @type {(id: string, live: boolean, lines: string[], parents: Box[]) => Box} */
  const place = (id, live, lines, parents) => {
    const row = Math.max(-1, ...parents.map((parent) => parent.row)) + 1;
    const box = { row, column: rows[row] ?? 0, live, lines, parents };
    rows[row] = box.column + 1;
    boxes.set(id, box);
    return box;
  };
  const roots = (ancestor?.values ?? []).filter(({ dot }) => !writes.some((write) => write.dot === dot)).map(({ dot, value, written_by, written_at }) =>
    place(dot, false, [value ?? '(binary)', `common ancestor, by ${written_by}`, `${written_at.slice(11, 23)}Z`], []));
  for (const { dot, label, live, value, written_by, written_at, via, parents, earlier } of writes) {
    const seen = parents.flatMap((parent) => boxes.get(parent) ?? []);
    if (!seen.length && ancestor?.sides.some((side) => side.dot === dot)) seen.push(...roots);
    // Writers that had read the same earlier writes share one box for them.
    if (earlier && !seen.length) seen.push(boxes.get(`earlier ${earlier}`) ?? place(`earlier ${earlier}`, false, ['Earlier writes', earlier, ancestor ? 'of other keys, or deleted' : 'no longer current'], []));
    const when = `${written_at.slice(11, 23)}Z${seen.length ? '' : ', had read nothing'}`;
    place(dot, live, [`${label}  ${value ?? '(binary)'}`, `by ${written_by} via ${via}`, when], seen);
  }
  const card = html('div', { class: 'card graph', tabindex: 0 }, picture([...boxes.values()], rows));
  // The boxes depend on the window's width, which changes when a phone is turned.
  const redraw = () => {
    if (card.isConnected) card.replaceChildren(picture([...boxes.values()], rows));
    else removeEventListener('resize', redraw);
  };
  addEventListener('resize', redraw);
  return card;
}

/**
 * @param {Box[]} all
 * @param {number[]} rows the number of boxes in each row
 */
function picture(all, rows) {
  // On a phone, two siblings still fit side by side.
  const width = Math.min(Math.floor((innerWidth - MARGINS - GAP_X) / 2), 270);
  const isNarrow = width < 270;
  const columns = Math.max(...rows);
  /** @type {(box: Box) => [number, number]} */
  const corner = ({ row, column }) => [(column + (columns - rows[row]) / 2) * (width + GAP_X) + 1, row * (HEIGHT + GAP_Y) + 1];
  const edges = all.flatMap((box) => box.parents.map((parent) => {
    const [[x1, y1], [x2, y2]] = [corner(parent), corner(box)];
    const [from, to, bend] = [x1 + width / 2, x2 + width / 2, y2 - GAP_Y / 2];
    return svg('path', { d: `M${from} ${y1 + HEIGHT}C${from} ${bend} ${to} ${bend - 14} ${to} ${y2}m-5 -7l5 7l5 -7` });
  }));
  const drawn = all.map((box) => svg('g', { class: box.live ? 'live' : '', transform: `translate(${corner(box)})` },
    svg('title', {}, box.lines.join('\n')),
    svg('rect', { width, height: HEIGHT, rx: 8 }),
    ...box.lines.map((line, at) => svg('text', { x: 12, y: 23 + at * 20, class: at ? '' : 'head' },
      (isNarrow && box.live && !at ? ending : shortened)(line, Math.floor((width - 20) / CHARACTER))))));
  const size = { width: columns * (width + GAP_X) - GAP_X + 2, height: rows.length * (HEIGHT + GAP_Y) - GAP_Y + 2 };
  const label = 'The causal graph. The sentences below it say the same.';
  return svg('svg', { ...size, role: 'img', 'aria-label': label }, ...edges, ...drawn);
}
