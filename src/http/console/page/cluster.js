// The health of the cluster, its ring, its members and its problems, as the answering node sees them.

import * as api from './api.js';
import { counted, heading, html, notice, sentence, size, table, watch } from './dom.js';
import { drawRing, swatch } from './ring.js';

/** @type {Record<string, 'good' | 'warn' | 'bad'>} */
const TONES = { healthy: 'good', degraded: 'warn', unavailable: 'bad', fine: 'good', waits: 'warn', bad: 'bad' };
/** @type {Record<string, string>} */
const STATES = { N: '', J: ', joining', G: ', receiving data', L: ', leaving' };

/**
 * The progress of rebalancing, if there is any. The node reports it only as a sentence.
 * @type {(status: api.Status) => HTMLElement | undefined}
 */
export function rebalancing({ sentences, moves }) {
  const found = [...moves, ...sentences].map((text) => /Rebalancing replicas: (\d+) of (\d+) done.*/.exec(text)).find(Boolean);
  if (!found) return undefined;
  return html('label', { class: 'card row' }, found[0], html('progress', { value: found[1], max: found[2] }));
}

/** @type {(members: api.Member[]) => HTMLElement} */
function memberTable(members) {
  const sorted = members.toSorted((a, b) => a.zone.localeCompare(b.zone) || a.name.localeCompare(b.name, 'en', { numeric: true }));
  return table(['Zone', 'Member', 'State', 'Share'], sorted.map((member) => [
    member.zone || '–',
    html('span', {}, swatch(member), member.name, html('span', { class: 'quiet' }, member.leader && ' · leader', member.me && ' · this node')),
    html('span', {}, `${member.state[0] === 'U' ? 'up' : 'unreachable'}${STATES[member.state[1]] ?? ''}`, html('div', { class: 'quiet' }, member.note)),
    `${member.share_percent}\u00a0%`,
  ]));
}

/** @param {HTMLElement} view */
export async function showCluster(view) {
  view.append(heading('Cluster'));
  await watch(view, () => Promise.all([api.status(), api.members(), api.ring(), api.doctor()]), ([status, members, ring, findings]) => {
    const { health, sentences, waiting, missing, node } = status;
    const facts = [counted(status.keys, 'key'), size(status.bytes), counted(status.conflicts, 'conflict'), `${counted(status.hints_pending, 'hint')} waiting`];
    return [
      html('p', { class: `notice ${TONES[health]}` }, ...sentence(waiting || sentences[0] || '')),
      missing.length > 0 && notice('warn', `This is the view from ${node}, which gets no answer from ${missing.join(', ')}. They may be down, or may be serving on the other side of a split. The figures leave out what only they have.`),
      rebalancing(status),
      html('p', {}, facts.join(' · ')),
      html('div', { class: 'beside' }, drawRing(ring, members), memberTable(members)),
      html('h2', {}, 'Problems'),
      !findings.length && html('p', { class: 'card' }, 'Nothing needs attention.'),
      ...findings.map(({ grade, what, next }) => html('div', { class: `notice ${TONES[grade]}` }, ...sentence(what), html('div', {}, ...sentence(next)))),
    ];
  });
}
