// The health of the cluster, its ring, its members and its problems, as the answering node sees them.

import * as api from './api.js';
import { counted, heading, html, notice, sentence, size, table, watch } from './dom.js';
import { plots, record } from './plots.js';
import { drawRing, swatch } from './ring.js';

/** @type {Record<string, 'good' | 'warn' | 'bad'>} */
const TONES = { healthy: 'good', degraded: 'warn', unavailable: 'bad', waits: 'warn', bad: 'bad' };
/** @type {Record<string, string>} */
const STATES = { J: 'joining', G: 'receiving data', L: 'leaving' };
/** The problems of a member that is up, but does not store writes in time. */
const STALLS = ['slow-disk', 'hung-disk', 'failing-disk', 'stalled-shard', 'stalled', 'stalled-connection'];

/**
 * The progress of rebalancing, if there is any.
 * @type {(status: api.Status) => HTMLElement | undefined}
 */
export function rebalancing({ progress, moves }) {
  /** @type {(text: string, bar: Record<string, number>) => HTMLElement} */
  const card = (text, bar) => html('label', { class: 'card row' }, text, html('progress', bar));
  // `ringdove console` may be connected to a node up to release 0.1.3, which sends only the moves.
  if (!progress) return moves.length > 0 ? card(`Rebalancing: ${moves.join('; ')}.`, {}) : undefined;
  if (!progress.rebalancing) return undefined;
  const { text, bytes_percent: percent, replicas_done: done, replicas_total: total } = progress.rebalancing;
  return card(text, percent === null ? { value: done, max: total } : { value: percent, max: 100 });
}

/** @type {(a: {zone: string, name: string}, b: {zone: string, name: string}) => number} */
export const byZoneAndName = (a, b) => a.zone.localeCompare(b.zone) || a.name.localeCompare(b.name, 'en', { numeric: true });

/** @type {(figures: api.Figures | null | undefined) => import('./dom.js').Child[]} */
function storage(figures) {
  const { keys, disk_bytes: used, disk_free_bytes: free } = figures ?? {};
  const disk = typeof used === 'number' && html('span', { class: 'figure' }, size(used), typeof free === 'number' && html('div', { class: 'quiet' }, `${size(free)} free`));
  return [keys?.toLocaleString('en') ?? '–', disk || '–'];
}

/** @type {(members: api.Member[], nodes: api.MemberFigures[], findings: api.Finding[]) => HTMLElement} */
function memberTable(members, nodes, findings) {
  const figures = new Map(nodes.map((node) => [node.id, node.figures]));
  const stalled = new Set(findings.filter(({ code }) => STALLS.includes(code)).flatMap((it) => it.members));
  /** @type {(member: api.Member) => HTMLElement} */
  const badge = ({ name, state, latency }) => {
    if (state[0] !== 'U') return html('span', { class: 'badge bad' }, 'unreachable');
    if (stalled.has(name)) return html('span', { class: 'badge warn' }, 'stalled');
    return latency?.slow ? html('span', { class: 'badge warn' }, 'slow') : html('span', { class: 'badge good' }, 'up');
  };
  return table(['Zone', 'Member', 'State', 'Share', 'Keys', 'Disk', 'Latency'], members.toSorted(byZoneAndName).map((member) => [
    member.zone || '–',
    html('span', {}, swatch(member), member.name, html('div', { class: 'quiet' }, [member.leader && 'leader', member.me && 'this node'].filter(Boolean).join(', '))),
    html('span', {}, badge(member),
      html('div', { class: 'quiet' }, [STATES[member.state[1]], member.note].filter(Boolean).join(' · '))),
    `${member.share_percent}\u00a0%`,
    ...storage(figures.get(member.id)),
    member.latency ? `${member.latency.ms}\u00a0ms` : '–',
  ]));
}

/** @param {HTMLElement} view */
export async function showCluster(view) {
  view.append(heading('Cluster'));
  await watch(view, () => Promise.all([api.status(), api.members(), api.ring(), api.doctor(), api.nodes()]), ([status, members, ring, findings, nodes]) => {
    record(nodes);
    const { health, sentences, waiting, missing, node } = status;
    const facts = [counted(status.keys, 'key'), size(status.bytes)];
    const silent = members.filter(({ id, state }) => state[0] === 'U' && !nodes.find((it) => it.id === id)?.figures);
    return [
      html('p', { class: 'quiet' }, `${facts.join(' · ')} · `, html('a', { href: '#/conflicts' }, counted(status.conflicts, 'conflict')),
        status.conflicts_final === false && ' so far (not final)', ` · as seen from ${node}`),
      html('div', {},
        html('p', { class: `notice ${TONES[health]}`, role: 'status' }, ...sentence(waiting || sentences[0] || '')),
        missing.length > 0 && notice('warn', `This is the view from ${node}, which gets no answer from ${missing.join(', ')}. They may be down or stalled, or may be serving on the other side of a split. The figures leave out what only they have.`),
        rebalancing(status)),
      plots(),
      html('div', { class: 'beside' }, drawRing(ring, members), memberTable(members, nodes, findings)),
      html('p', { class: 'quiet' }, silent.length > 0 && `The plots leave out ${silent.map(({ name }) => name).join(', ')}. A member sends no figures if it answers late, has no HTTP front, or runs an earlier release.`),
      html('h2', {}, 'Problems'),
      findings.every(({ grade }) => grade === 'fine') && html('p', { class: 'card' }, 'Nothing needs attention.'),
      ...findings.map(({ grade, what, next }) => html('div', { class: TONES[grade] ? `notice ${TONES[grade]}` : 'notice quiet' }, ...sentence(what), html('div', { class: 'next' }, ...sentence(next)))),
    ];
  });
}
