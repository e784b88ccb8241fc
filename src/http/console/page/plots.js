// Turns the counters of all members into rates, and plots the last two minutes.

import { html, size, svg } from './dom.js';

const WINDOW_MS = 120_000;
/** After a longer pause between two samples, their difference says little about either moment. */
const GAP_MS = 10_000;
const [WIDTH, HEIGHT] = [240, 56];

/**
 * @typedef {import('./api.js').Figures} Figures
 * @typedef {{time: number, ok?: number, failed?: number, p50?: number, p99?: number, hints?: number, copied?: number}} Sample
 * @typedef {[field: Exclude<keyof Sample, 'time'>, label: string]} Series
 */

/** @type {Sample[]} They outlast the view, so that the plots go on when the user returns to it. */
let samples = [];
/** @type {Map<string, Figures>} */
let previous = new Map();

/**
 * Interpolates within a bucket of the histogram. Beyond the last bound it returns that bound.
 * @type {(counts: number[], bounds: number[], part: number) => number | undefined}
 */
function quantile(counts, bounds, part) {
  let rank = part * counts.reduce((sum, count) => sum + count, 0);
  for (const [at, count] of counts.entries()) {
    const lower = bounds[at - 1] ?? 0;
    if (count && rank <= count) return lower + ((bounds[at] ?? lower) - lower) * (rank / count);
    rank -= count;
  }
  return undefined;
}

/** @param {import('./api.js').MemberFigures[]} members */
export function record(members) {
  const current = members.flatMap(({ figures }) => figures ?? []);
  const pairs = current.flatMap((now) => {
    const old = previous.get(now.id);
    // A counter that has fallen belongs to a node that has restarted.
    const isContinued = old && now.time_ms > old.time_ms && now.time_ms - old.time_ms < GAP_MS
      && now.copied_bytes >= old.copied_bytes && now.requests_ok >= old.requests_ok && now.requests_failed >= old.requests_failed;
    return isContinued ? [{ now, old }] : [];
  });
  previous = new Map(current.map((figures) => [figures.id, figures]));
  /** @type {(counter: 'requests_ok' | 'requests_failed' | 'copied_bytes') => number | undefined} */
  const rate = (counter) =>
    (pairs.length ? pairs.reduce((sum, { now, old }) => sum + ((now[counter] - old[counter]) * 1000) / (now.time_ms - old.time_ms), 0) : undefined);
  const { latency_bounds: bounds = [], latency_counts: buckets = [] } = current[0] ?? {};
  const counts = buckets.map((_, at) => pairs.reduce((sum, { now, old }) => sum + Math.max(0, now.latency_counts[at] - old.latency_counts[at]), 0));
  const time = performance.now();
  samples = samples.filter((sample) => time - sample.time <= WINDOW_MS);
  samples.push({
    time,
    ok: rate('requests_ok'),
    failed: rate('requests_failed'),
    p50: quantile(counts, bounds, 0.5),
    p99: quantile(counts, bounds, 0.99),
    hints: current.reduce((sum, figures) => sum + figures.hints_pending, 0),
    copied: rate('copied_bytes'),
  });
}

/** @type {(title: string, unit: (value: number) => string, ...series: Series[]) => HTMLElement} */
function plot(title, unit, ...series) {
  const last = samples[samples.length - 1];
  const peak = Math.max(0, ...samples.flatMap((sample) => series.map(([field]) => sample[field] ?? 0)));
  // A young plot is stretched, so that its few samples can be seen.
  const span = Math.max(last.time - samples[0].time, WINDOW_MS / 6);
  const lines = series.map(([field], number) => svg('path', {
    class: `series${number}`,
    // A single sample lacks its rates when the demo's view moves to the other side of a split.
    d: samples.filter((sample) => sample[field] !== undefined).map((sample, at, known) => {
      const value = sample[field] ?? 0;
      const isJoined = at > 0 && sample.time - known[at - 1].time < GAP_MS;
      const [x, y] = [WIDTH * (1 - (last.time - sample.time) / span), HEIGHT * (1 - value / (peak || 1))];
      // A line of no length still shows as a dot.
      return `${isJoined ? 'L' : 'M'}${x.toFixed(1)} ${y.toFixed(1)}h0`;
    }).join(''),
  }));
  const values = series.map(([field, label], number) => {
    const value = last[field];
    return html('span', { class: `series${number}` }, html('strong', {}, value === undefined ? '–' : unit(value)), ` ${label} `);
  });
  return html('section', { class: 'card plot', 'aria-label': title }, html('h2', {}, title), html('div', {}, ...values),
    svg('svg', { viewBox: `-2 -2 ${WIDTH + 4} ${HEIGHT + 4}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' }, ...lines.reverse()),
    html('div', { class: 'quiet' }, `${peak ? `peak ${unit(peak)}` : 'none'} in the last ${Math.round(span / 1000)}\u00a0s`));
}

/** @type {(value: number) => string} */
const whole = (value) => Math.round(value).toLocaleString('en');
/** @type {(seconds: number) => string} */
const duration = (seconds) => (seconds >= 1 ? `${seconds.toFixed(1)}\u00a0s` : `${(seconds * 1000).toFixed(seconds < 0.01 ? 1 : 0)}\u00a0ms`);

/** The plots of the recorded samples, of which there must be one. */
export const plots = () => html('div', { class: 'plots' },
  plot('Requests per second', whole, ['ok', 'served'], ['failed', 'failed']),
  plot('Latency', duration, ['p50', 'p50'], ['p99', 'p99']),
  plot('Hints', whole, ['hints', 'waiting']),
  plot('Catching up', (bytes) => `${size(Math.round(bytes))}/s`, ['copied', 'copied']));
