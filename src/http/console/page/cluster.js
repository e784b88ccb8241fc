// The health of the cluster, its ring, its members and its problems, as the answering node sees them.

import * as api from './api.js';
import { REFRESH_MS, counted, heading, html, notice, sentence, size, table, watch } from './dom.js';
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
export function rebalancing({ progress }) {
  /** @type {(text: string, bar: Record<string, number>) => HTMLElement} */
  const card = (text, bar) => html('label', { class: 'card row' }, text, html('progress', bar));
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
    html('span', {}, swatch(member), member.name, html('div', { class: 'quiet' }, [member.leader && 'coordinates ring changes', member.me && 'this node'].filter(Boolean).join(', '))),
    html('span', {}, badge(member),
      html('div', { class: 'quiet' }, [STATES[member.state[1]], member.note].filter(Boolean).join(' · '))),
    `${member.share_percent}\u00a0%`,
    ...storage(figures.get(member.id)),
    member.latency ? `${member.latency.ms}\u00a0ms` : '–',
  ]));
}

/**
 * A node gets no heartbeats from a member that is down, but neither from one that is only cut off.
 * @type {(text: string) => string}
 */
const cautious = (text) => text.replace(/ is down( or cut off)?\.$/, ' is unreachable: it is down or cut off.').replace('down nodes', 'unreachable nodes');

/**
 * The health. If unreachable members leave partitions without a quorum, it begins with what still works.
 * @type {(status: api.Status, findings: api.Finding[], policies: api.Policy[]) => HTMLElement}
 */
function banner({ health, waiting, missing, sentences: [headline = ''], partitions, partitions_unavailable: lacking }, findings, policies) {
  /** @type {(tone: string, text: string) => HTMLElement} */
  const say = (tone, text) => html('p', { class: `notice ${tone}`, role: 'status' }, ...sentence(text));
  // With a stalled member, even requests that need no quorum may time out.
  const isCutOff = lacking > 0 && missing.length > 0 && !findings.some(({ code }) => STALLS.includes(code));
  if (waiting || !isCutOff) return say(TONES[health], waiting || cautious(headline));
  const available = policies.filter((policy) => policy.available).map(({ bucket }) => `\`${bucket}\``);
  const [local] = /Local requests .* for every key\./.exec(headline) ?? [];
  return say(lacking < partitions || available.length || local ? 'warn' : 'bad', [
    lacking < partitions ? `Partly available: ${partitions - lacking} of ${partitions} partitions have a quorum of replicas.` : 'No partition has a quorum of replicas.',
    available.length > 0 && `Reads and writes go on without a quorum in the available bucket${available.length > 1 ? 's' : ''} ${available.join(', ')}.`,
    local,
    `${available.length ? 'In other buckets, a' : 'A'} key without a quorum can be read at level \`one\` or with \`--available\`, if one of its replicas is reachable.`,
    'The same goes for writes, which another node can also keep as hints.',
  ].filter(Boolean).join(' '));
}

/** @type {HTMLElement | undefined} The view of the latest visit. */
let latest;

/** Takes the samples of the plots while another view is shown. */
async function recordMeanwhile() {
  // A failure leaves a gap in the plots, and the other view reports its own errors.
  if (!latest?.isConnected && !document.hidden) await api.nodes().then(record, () => {});
  setTimeout(recordMeanwhile, REFRESH_MS);
}

/** @param {HTMLElement} view */
export async function showCluster(view) {
  if (!latest) setTimeout(recordMeanwhile, REFRESH_MS);
  latest = view;
  view.append(heading('Cluster'));
  const load = async () => {
    const loaded = await Promise.all([api.status(), api.members(), api.ring(), api.doctor(), api.nodes()]);
    // A token for some buckets may not read the policies.
    const policies = loaded[0].partitions_unavailable > 0 ? await api.policies().catch(() => []) : [];
    return { loaded, policies };
  };
  await watch(view, load, ({ loaded: [status, members, ring, findings, nodes], policies }) => {
    record(nodes);
    const { missing, node } = status;
    const facts = [counted(status.keys, 'key'), size(status.bytes)];
    const silent = members.filter(({ id, state }) => state[0] === 'U' && !nodes.find((it) => it.id === id)?.figures);
    return [
      html('p', { class: 'quiet' }, `${facts.join(' · ')} · `, html('a', { href: '#/conflicts' }, counted(status.conflicts, 'conflict')),
        status.conflicts_final === false && ' so far (not final)', ` · as seen from ${node}`),
      html('div', {},
        banner(status, findings, policies),
        missing.length > 0 && notice('warn', `This is the view from ${node}, which gets no answer from ${missing.join(', ')}. ${missing.length > 1 ? 'They' : 'It'} may be down or stalled, or may be serving on the other side of a split. The figures leave out what only ${missing.length > 1 ? 'they have' : 'it has'}.`),
        rebalancing(status)),
      plots(),
      html('div', { class: 'beside' }, drawRing(ring, members), memberTable(members, nodes, findings)),
      html('p', { class: 'quiet' }, silent.length > 0 && `The plots leave out ${silent.map(({ name }) => name).join(', ')}. A member sends no figures if it answers late, or has no HTTP front.`),
      html('h2', {}, 'Problems'),
      findings.every(({ grade }) => grade === 'fine') && html('p', { class: 'card' }, 'Nothing needs attention.'),
      ...findings.map(({ grade, what, next }) => html('div', { class: TONES[grade] ? `notice ${TONES[grade]}` : 'notice quiet' }, ...sentence(cautious(what)),
        html('div', { class: 'next' }, / is down( or cut off)?\.$/.test(what) && 'If it runs, check the network. Otherwise: ', ...sentence(next)))),
    ];
  });
}
