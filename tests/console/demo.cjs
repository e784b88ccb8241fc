// `ringdove demo --web`. Every test also fails if the browser logs an error.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { openDemo, checkUsable, press, follow, rows } = require('./harness.cjs');

const values = async (page) => (await page.locator('.siblings pre').allTextContents()).map((text) => JSON.parse(text).items.join());

test('the story splits, writes on both sides, heals and resolves, by keyboard', async (t) => {
  const { page } = await openDemo(t);
  const next = async (label) => {
    await page.keyboard.press('Enter');
    await page.locator('.story .primary', { hasText: label }).or(page.getByRole('alert')).waitFor();
    assert.deepEqual(await page.getByRole('alert').allTextContents(), []);
  };
  await page.getByText('Nothing needs attention').waitFor();
  await page.getByRole('cell', { name: /coordinates ring changes/ }).waitFor();
  await page.getByRole('button', { name: 'Split the network' }).focus();
  await next('Change the cart on both sides');
  await page.getByText('view from a, which gets no answer from d, e').waitFor();
  await page.locator('.notice.warn').getByText(/^Partly available: \d+ of \d+ partitions have a quorum.* in the available buckets carts, json:carts\./).waitFor();
  await page.getByText(/^d \(.*\) is unreachable/).waitFor();
  assert.doesNotMatch(await page.locator('main').innerText(), /Unavailable|is down\./);
  await checkUsable(page);
  await next('Heal the network');
  assert.deepEqual(await values(page), ['tea,bread']);
  await next('Resolve the conflict');
  assert.deepEqual(await values(page), ['tea,bread,milk', 'tea,bread,milk']);
  assert.deepEqual(await page.locator('.changes li').allTextContents(), ['$.delivery: phone wrote "Monday"; laptop wrote "Friday"']);
  await checkUsable(page);
  await next('See a cart of counters');
  assert.deepEqual(await values(page), ['tea,bread,milk']);
  await next('Start again');
  assert.deepEqual((await rows(page, 2)).slice(0, 3).sort(), [['bread', '1'], ['milk', '1'], ['tea', '3']]);
  await press(page, 'Why? tea');
  await page.getByRole('heading', { name: 'Why tea is present' }).waitFor();
  assert.deepEqual((await rows(page, 3)).slice(3, 5).map(([, effect, writer]) => `${writer} ${effect}`).sort(), ['laptop added 2', 'phone added 1']);
  await checkUsable(page);
});

/** Presses the story's button, and waits for the step. */
async function play(page, ...labels) {
  for (const label of labels) {
    await press(page, label);
    await page.locator('.story .primary[aria-disabled=false]').waitFor();
    assert.deepEqual(await page.locator('aside').getByRole('alert').allTextContents(), [], label);
  }
}

const TO_THE_CONFLICT = ['Split the network', 'Change the cart on both sides', 'Heal the network'];

test('on a phone, the story goes on whichever buttons are used, and starts again', async (t) => {
  const width = 360;
  const { page } = await openDemo(t, { viewport: { width, height: 740 } });
  await play(page, 'Split the network');
  await press(page, 'Heal all');
  await press(page, 'Kill d');
  await page.getByRole('button', { name: 'Restart d' }).waitFor();
  await play(page, 'Change the cart on both sides');
  assert.deepEqual(await values(page), ['tea,bread']);
  await press(page, 'Kill b');
  await page.getByRole('button', { name: 'Restart b' }).waitFor();
  await play(page, 'Heal the network');
  for (const selector of ['.siblings .card', '.graph .live']) {
    const [left, right] = await Promise.all((await page.locator(selector).all()).map((it) => it.boundingBox()));
    assert.ok(left.y === right.y && left.x >= 0 && right.x + right.width <= width - 16, selector);
  }
  assert.match((await page.locator('.graph .live .head').allTextContents()).join(), /Monday.*Friday/);
  await page.setViewportSize({ width: 740, height: width });
  await page.locator('.graph .live rect[width="270"]').first().waitFor();
  await page.setViewportSize({ width, height: 740 });
  await press(page, 'Keep this value');
  await page.getByText('The key has one value').waitFor();
  await play(page, 'Resolve the conflict');
  await page.getByText('Ann has tea, milk and bread').waitFor();

  await play(page, 'Start again', ...TO_THE_CONFLICT);
  await page.getByLabel('New value').fill('{"items":[]}');
  await press(page, 'Save this value');
  await page.getByText('The key has one value').waitFor();
  await play(page, 'Resolve the conflict');
  await page.getByText('Ann’s cart is as you have left it').waitFor();
  await play(page, 'See a cart of counters');
  await page.getByText('Bob has three teas').waitFor();
});

test('the story is told after the viewed node and a whole zone have left', async (t) => {
  const { page, errors, run } = await openDemo(t);
  const { nodes } = await (await page.request.get(new URL('/demo', page.url()).href)).json();
  await page.getByText('Nothing needs attention').waitFor();
  for (const name of ['a', 'd']) run(['apply', 'leave', name, '--wait', '2m', '--endpoint', nodes[1].address]);
  await press(page, 'Add node in east');
  await page.getByRole('button', { name: 'Kill f' }).waitFor();
  run(['resume', '--wait', '2m', '--endpoint', nodes[1].address]);
  run(['apply', 'leave', 'e', '--wait', '2m', '--endpoint', nodes[1].address]);
  await page.getByRole('button', { name: 'View from b', pressed: true }).waitFor();
  await play(page, ...TO_THE_CONFLICT);
  assert.deepEqual(await values(page), ['tea,bread,milk', 'tea,bread,milk']);
  await play(page, 'Resolve the conflict', 'See a cart of counters');
  await page.getByText('Bob has three teas').waitFor();
  const outside = await page.locator('.controls .node', { hasText: 'outside' }).locator('strong').allTextContents();
  assert.deepEqual(outside, ['a', 'd', 'e']);
  // A node that has left has no ring to show.
  for (const error of errors.splice(0)) assert.match(error, /status of 503/);
});

test('nodes are loaded, slowed, killed, restarted and added, and links are cut', async (t) => {
  const { page } = await openDemo(t);
  const plot = (name) => page.getByRole('region', { name });
  const row = (name) => page.getByRole('row').filter({ has: page.getByRole('cell', { name: new RegExp(`^${name}\\b`) }) });
  await press(page, 'Start load');
  await plot('Requests per second').getByText(/^[1-9][\d,]* served/).waitFor();
  await row('e').getByRole('cell', { name: /^[1-9]\d*$/ }).waitFor();
  await row('e').getByRole('cell', { name: /iB.* free/ }).waitFor();
  await press(page, 'Slow down b');
  await row('b').getByText('slow', { exact: true }).waitFor();
  await page.getByText(/^Check the CPU limit of b/).waitFor();
  await press(page, 'Speed up b');

  await press(page, 'Kill c');
  await row('c').getByText('unreachable').waitFor();
  await plot('Hints').getByText(/^[1-9][\d,]* waiting/).waitFor();
  await press(page, 'Restart c');
  await row('c').getByText('up', { exact: true }).waitFor();
  await press(page, 'Stop load');
  await plot('Hints').getByText(/^0 waiting/).waitFor();

  await press(page, 'Cut link');
  await page.getByRole('img', { name: 'Cut links: a–e' }).waitFor();
  await page.getByText('which gets no answer from e').waitFor();
  await press(page, 'Heal link');
  await press(page, 'Add node in west');
  await row('f').getByRole('cell', { name: /^[1-9]\d*$/ }).waitFor();
  await press(page, 'View from f');
  await page.getByText('as seen from f').waitFor();
  await follow(page, 'Keys');
  await page.getByRole('cell', { name: 'sensors' }).waitFor();
  await checkUsable(page);
});
