// The panel of `ringdove demo --web`: the guided story, and controls that break and repair the cluster.

import * as api from './api.js';
import { button, failure, html, svg, update, watch } from './dom.js';
import { show } from './main.js';
import { STEPS, ending } from './story.js';

/** From left to right. */
const ZONES = ['west', 'east'];

/** @type {api.DemoState} */
let state = { nodes: [], load: false };
/** The node whose view is shown. */
let current = '';
let step = 0;

const [story, problem, controls] = [html('div'), html('div'), html('div')];
const [from, to] = [html('select', { 'aria-label': 'One end of the link' }), html('select', { 'aria-label': 'Other end of the link' })];
const panel = html('aside', { 'aria-label': 'Demo' }, html('section', { class: 'card story' }, story), problem);

/** @param {string} node */
function use(node) {
  current = node;
  api.useNode(node);
}

/** @param {object} [action] */
async function act(action) {
  state = await api.demo(action);
  update(controls, ...drawControls());
  return state;
}

/** @param {() => Promise<unknown>} work */
async function attempt(work) {
  problem.replaceChildren();
  await work().catch((error) => problem.replaceChildren(failure(error)));
}

/** @param {boolean} [isBusy] */
function drawStory(isBusy = false) {
  const { label = 'Start again', text = ending() } = STEPS[step] ?? {};
  const next = button(isBusy ? 'Waiting for the nodes …' : label, advance, 'primary');
  // A disabled button would lose the keyboard's focus.
  next.ariaDisabled = String(isBusy);
  const again = !isBusy && step > 0 && step < STEPS.length && button('Start again', restart);
  update(story, html('h2', {}, step < STEPS.length ? `A cart in a split · step ${step + 1} of ${STEPS.length}` : 'A cart in a split'), html('p', { role: 'status' }, text), next, again);
  // A step relies on the nodes and the view that it has chosen.
  section.inert = isBusy;
}

function restart() {
  step = 0;
  problem.replaceChildren();
  drawStory();
  story.querySelector('button')?.focus({ preventScroll: true });
}

async function advance() {
  if (story.querySelector('[aria-disabled=true]')) return;
  drawStory(true);
  await attempt(async () => {
    if (step < STEPS.length) await show(await STEPS[step].run({ act, use }));
    step = (step + 1) % (STEPS.length + 1);
  });
  drawStory();
  update(controls, ...drawControls());
  story.querySelector('button')?.focus({ preventScroll: true });
}

/** The zones face each other, each on an arc, so that no link is hidden behind a node. */
function network() {
  const placed = state.nodes.map((node) => {
    const zone = state.nodes.filter((other) => other.zone === node.zone);
    const angle = ((zone.indexOf(node) + 0.5) / zone.length - 0.5) * 2.6;
    return { ...node, x: Math.cos(angle) * (node.zone === ZONES[0] ? -95 : 95), y: Math.sin(angle) * 54 };
  });
  const members = placed.filter(({ outside }) => !outside);
  const links = members.flatMap((a, at) => members.slice(at + 1).map((b) =>
    svg('path', { d: `M${a.x} ${a.y}L${b.x} ${b.y}`, class: a.cut.includes(b.name) ? 'cut' : '', opacity: a.running && b.running ? 1 : 0.2 })));
  const cuts = placed.flatMap((a) => a.cut.filter((name) => name > a.name).map((name) => `${a.name}–${name}`));
  return svg('svg', { class: 'network', viewBox: '-140 -66 280 132', role: 'img', 'aria-label': cuts.length ? `Cut links: ${cuts.join(', ')}` : 'No link is cut' },
    ...links, ...ZONES.map((zone, at) => svg('text', { x: at ? 120 : -120, y: -52 }, zone)),
    ...placed.map(({ name, x, y, running, outside }) => svg('g', { opacity: outside ? 0.4 : 1, class: `${running ? '' : 'killed'} ${name === current ? 'current' : ''}` },
      svg('circle', { cx: x, cy: y, r: 11 }), svg('text', { x, y: y + 4 }, name))));
}

/**
 * The action is an attribute and not a listener, because `update` keeps the buttons and changes their attributes.
 * @type {(label: string, action: object, name?: string) => HTMLElement}
 */
const control = (label, action, name = label) => html('button', { type: 'button', 'data-action': JSON.stringify(action), 'aria-label': name }, label);

/** @param {api.DemoNode} node */
function nodeRow({ name, zone, running, outside, slow }) {
  const [power, speed] = [running ? 'Kill' : 'Restart', slow ? 'Speed up' : 'Slow down'];
  const view = control('View', { action: 'view', node: name }, `View from ${name}`);
  view.ariaPressed = String(name === current);
  view.toggleAttribute('disabled', !running || outside);
  return html('div', { class: 'node' }, html('span', {}, html('strong', {}, name), html('span', { class: 'quiet' }, outside ? ' outside' : ` ${zone}`)), view,
    control(speed, { action: 'slow', node: name, on: !slow }, `${speed} ${name}`), control(power, { action: power.toLowerCase(), node: name }, `${power} ${name}`));
}

function drawControls() {
  for (const [at, end] of [from, to].entries()) {
    if (end.length === state.nodes.length) continue;
    end.replaceChildren(...state.nodes.map(({ name }) => html('option', {}, name)));
    end.selectedIndex = at * (end.length - 1);
  }
  return [
    network(),
    html('div', { class: 'row' }, control('Split zones', { action: 'split' }), control('Heal all', { action: 'heal' }),
      control(state.load ? 'Stop load' : 'Start load', { action: 'load', on: !state.load })),
    ...state.nodes.map(nodeRow),
    html('div', { class: 'row' }, ...ZONES.map((zone) => control(`Add node in ${zone}`, { action: 'add', zone }))),
  ];
}

/** @param {{action: string, node?: string}} action */
async function take(action) {
  const before = current;
  if (action.action === 'kill' && action.node === current) use(state.nodes.find(({ name, running }) => running && name !== current)?.name ?? '');
  if (action.action === 'view') use(action.node ?? '');
  else await act(action);
  if (!current && action.action === 'restart') use(action.node ?? '');
  update(controls, ...drawControls());
  if (current !== before) await show(location.hash);
}

controls.addEventListener('click', ({ target }) => {
  const action = target instanceof HTMLElement && target.dataset.action;
  if (action) attempt(() => take(JSON.parse(action)));
});

/** @type {(label: string, open: boolean) => HTMLElement} */
const linkButton = (label, open) => button(label, () => attempt(() => act({ action: 'link', between: [from.value, to.value], open })));

const section = html('section', { class: 'card controls' }, html('h2', {}, 'Break it yourself'), controls,
  html('div', { class: 'row' }, from, '–', to, linkButton('Cut link', false), linkButton('Heal link', true)));
panel.append(section);
document.body.classList.add('demo');
document.querySelector('main')?.before(panel);
drawStory();
// Another tab may control the same demo.
watch(section, () => api.demo(), (loaded) => {
  state = loaded;
  const running = state.nodes.filter((node) => node.running);
  // A node that has left has nothing to show.
  const shown = running.some(({ outside }) => !outside) ? running.filter(({ outside }) => !outside) : running;
  if (!shown.some(({ name }) => name === current)) use(shown[0]?.name ?? '');
  update(controls, ...drawControls());
  return [];
});
