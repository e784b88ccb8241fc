// Plans a change of the ring, applies exactly that plan, and controls the rebalancing.

import * as api from './api.js';
import { byZoneAndName, rebalancing } from './cluster.js';
import { button, counted, failure, heading, html, notice, sentence, size, table, watch } from './dom.js';

/** @type {(text: string) => number | Record<string, number>} */
function copiesOf(text) {
  if (/^\d+$/.test(text)) return Number(text);
  return Object.fromEntries(text.split(/[\s,]+/).map((word, _, words) => {
    const [, zone, count] = /^(.+)=(\d+)$/.exec(word) ?? [];
    if (!zone || words.filter((other) => other.startsWith(`${zone}=`)).length > 1) throw new Error('Write a number, or one for each zone: east=3 west=3.');
    return [zone, Number(count)];
  }));
}

/** @type {(copies: number | Record<string, number>) => string} */
const copiesText = (copies) => (typeof copies === 'number' ? String(copies) : Object.entries(copies).map((pair) => pair.join('=')).join(' '));

/** @type {(slots: number) => HTMLElement} */
const share = (slots) => html('span', {}, html('progress', { value: slots, max: 16_384, 'aria-hidden': 'true' }), ` ${(slots / 163.84).toFixed(1)} %`);

/** @type {(plan: api.Plan) => HTMLElement[]} */
function describe(plan) {
  const [before, after] = [plan.copies_before, plan.copies_after].map(copiesText);
  const facts = [
    `New replicas for ${counted(plan.rows, 'partition')}`,
    plan.bytes_copied && `${size(plan.bytes_copied)} to copy, in at least ${plan.seconds} s`,
    before !== after && `copies ${before} → ${after}`,
  ];
  return [
    html('h2', {}, 'Plan'),
    html('p', {}, facts.filter(Boolean).join(' · ')),
    ...(plan.rows_at_risk ? [notice('warn', `While they change, ${counted(plan.rows_at_risk, 'partition')} would tolerate no failure at quorum.`)] : []),
    ...plan.warnings.map(({ text }) => html('p', { class: 'notice warn' }, ...sentence(text))),
    table(['Member', 'Zone', 'Keys with a copy here, before', 'After'],
      plan.members.toSorted(byZoneAndName).map((it) => [it.fate === 'stays' ? it.name : `${it.name} (${it.fate})`, it.zone || '–', share(it.slots), share(it.slots_after)])),
  ];
}

/**
 * The fields of a change, and a function that reads it from them.
 * @type {(members: api.Member[]) => [HTMLElement[], () => object]}
 */
function changeFields(members) {
  // Two members may have the same name, so changes name them by their IDs.
  const choice = () => html('select', {}, ...members.toSorted(byZoneAndName).map(({ id, name }) => html('option', { value: id }, `${name} (${id.slice(0, 8)})`)));
  const [member, successor, zone] = [choice(), choice(), html('input')];
  const [weight, copies] = [html('input', { type: 'number', min: 1, value: 1 }), html('input', { placeholder: '3, or east=3 west=3' })];
  /** @type {Record<string, [HTMLElement[], () => object]>} */
  const kinds = {
    leave: [[member], () => ({ member: member.value })],
    replace: [[member, successor], () => ({ member: member.value, with: successor.value })],
    weight: [[member, weight], () => ({ member: member.value, weight: weight.valueAsNumber })],
    zone: [[member, zone], () => ({ member: member.value, zone: zone.value })],
    copies: [[copies], () => ({ copies: copiesOf(copies.value.trim()) })],
  };
  const kind = html('select', {}, ...Object.keys(kinds).map((name) => html('option', {}, name)));
  const fields = Object.entries({ Change: kind, Member: member, With: successor, Weight: weight, Zone: zone, Copies: copies });
  const labels = fields.map(([name, field]) => html('label', {}, `${name} `, field));
  const showUsed = () => fields.slice(1).forEach(([, field], at) => (labels[at + 1].hidden = !kinds[kind.value][0].includes(field)));
  kind.addEventListener('change', showUsed);
  showUsed();
  return [labels, () => ({ change: kind.value, ...kinds[kind.value][1]() })];
}

/** @type {(view: HTMLElement, rights: api.Rights) => Promise<void>} */
export async function showChanges(view, rights) {
  const isAdmin = rights.role === 'admin' && rights.buckets === '*';
  const result = html('div');
  /** @type {(work: () => Promise<HTMLElement[]>) => Promise<void>} */
  const act = async (work) => {
    // The fields must not change under a plan that is being made, nor a change be sent twice.
    const focused = document.activeElement;
    view.inert = true;
    result.replaceChildren();
    result.replaceChildren(...(await work().catch((error) => [failure(error)])));
    view.inert = false;
    if (focused instanceof HTMLElement) focused.focus();
  };
  /** @type {(change: object, plan?: string) => Promise<void>} */
  const apply = (change, plan) => act(async () => {
    const { changed, epoch } = await api.apply(change, plan);
    return [notice('good', changed ? `Decided: the ring is at epoch ${epoch}.` : 'Nothing had to change.')];
  });
  const [fields, changeOf] = changeFields(await api.members());
  const form = html('form', { class: 'row' }, ...fields, html('button', { class: 'primary' }, 'Show the plan'));
  form.addEventListener('input', () => result.replaceChildren());
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    act(async () => {
      const change = changeOf();
      const plan = await api.plan(change);
      const next = isAdmin ? button('Apply this plan', () => apply(change, plan.id), 'primary') : 'Applying it needs an admin token for all buckets.';
      return [...describe(plan), html('p', {}, next)];
    });
  });
  view.append(heading('Changes'), form, result, html('h2', {}, 'Rebalancing'));
  await watch(view, () => Promise.all([api.status(), api.ring()]), ([status, { paused }]) =>
    [rebalancing(status) ?? html('p', { class: 'card' }, paused ? 'Paused. No data is waiting to move.' : 'No data is moving.')]);
  if (isAdmin) view.append(html('div', { class: 'row' }, ...['Pause', 'Resume', 'Abort'].map((label) => button(label, () => apply({ change: label.toLowerCase() })))));
}
