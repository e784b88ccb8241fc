// Draws the ring: one arc for each replica of each partition, in the colour of its member.

import { html, svg } from './dom.js';

const SLOTS = 16_384;
const [OUTER, BAND] = [96, 42];

/**
 * Steps of the golden angle keep neighbouring members apart, however many there are.
 * @type {(member: {number: number} | undefined) => string}
 */
const colourOf = (member) => (member ? `oklch(68% 0.15 ${Math.round(member.number * 137.5 + 120) % 360})` : 'gray');

/** @type {(member: {number: number}) => SVGElement} */
export const swatch = (member) =>
  svg('svg', { width: 12, height: 12, class: 'swatch', 'aria-hidden': 'true' }, svg('circle', { cx: 6, cy: 6, r: 6, fill: colourOf(member) }));

/** @type {(slot: number, radius: number) => string} */
function point(slot, radius) {
  const angle = (slot / SLOTS) * 2 * Math.PI;
  return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`;
}

/**
 * In two halves, because one arc cannot be a whole circle.
 * @type {(first: number, slots: number, radius: number) => string}
 */
const arc = (first, slots, radius) =>
  `M${point(first, radius)}${[0.5, 0.96].map((part) => `A${radius} ${radius} 0 0 1 ${point(first + slots * part, radius)}`).join('')}`;

/**
 * @param {import('./api.js').Ring} ring
 * @param {import('./api.js').Member[]} members
 * @param {number} [slot] the slot of a key, whose replicas stand out
 */
export function drawRing({ partitions, epoch }, members, slot) {
  const byName = new Map(members.map((member) => [member.name, member]));
  const width = BAND / Math.max(1, ...partitions.map(({ owners }) => owners.length));
  let moving = 0;
  const drawn = partitions.map(({ first, slots, owners, goal, change }) => {
    const isMoving = slot === undefined && (goal.length > 0 || change !== '');
    const isAside = slot !== undefined && (slot < first || slot >= first + slots);
    moving += Number(isMoving);
    const replicas = owners.map((name, at) => svg('path', {
      d: arc(first, slots, OUTER - width * (at + 0.5)),
      stroke: colourOf(byName.get(name)),
      'stroke-width': width - 1,
      class: isAside || byName.get(name)?.state.startsWith('D') ? 'faint' : '',
    }));
    const title = `Slots ${first} to ${first + slots - 1}: ${owners.join(', ')}${goal.length ? ` → ${goal.join(', ')}` : ''}`;
    return svg('g', {}, svg('title', {}, title), ...replicas, isMoving && svg('path', { d: arc(first, slots, OUTER + 2.5), class: 'moving' }));
  });
  const lines = slot === undefined ? [`${partitions.length} partitions`, moving ? `${moving} moving` : `epoch ${epoch}`] : [`slot ${slot}`];
  return html('div', { class: 'ring' }, svg('svg', { viewBox: '-101 -101 202 202', role: 'img', 'aria-label': `The ring: ${lines.join(', ')}` },
    ...drawn, ...lines.map((line, at) => svg('text', { y: 9 + at * 13 - lines.length * 6 }, line))));
}
