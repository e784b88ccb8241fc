// `ringdove demo --web`. Every test also fails if the browser logs an error.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { openDemo, checkUsable, press, follow, rows } = require('./harness.cjs');

const values = async (page) => (await page.locator('.siblings pre').allTextContents()).map((text) => JSON.parse(text).items.join());

test('the story splits, writes on both sides, heals and resolves, by keyboard', async (t) => {
  const { page } = await openDemo(t);
  const next = async (label) => {
    await page.keyboard.press('Enter');
    await page.getByRole('button', { name: label }).or(page.getByRole('alert')).waitFor();
    assert.deepEqual(await page.getByRole('alert').allTextContents(), []);
  };
  await page.getByText('Nothing needs attention').waitFor();
  await page.getByRole('button', { name: 'Split the network' }).focus();
  await next('Change the cart on both sides');
  await page.getByText('view from a, which gets no answer from d, e').waitFor();
  await checkUsable(page);
  await next('Heal the network');
  assert.deepEqual(await values(page), ['tea,bread']);
  await next('Resolve the conflict');
  assert.deepEqual(await values(page), ['tea,jam,milk', 'tea,bread']);
  assert.deepEqual(await page.locator('.changes li').allTextContents(), ['#1 by phone: added "milk" to $.items', '#2 by laptop: removed "jam" from $.items; added "bread" to $.items']);
  await checkUsable(page);
  await next('See a cart that merged by itself');
  assert.deepEqual(await values(page), ['tea,bread,milk']);
  await next('Start again');
  assert.deepEqual((await rows(page, 2)).slice(0, 3).sort(), [['bread', '1'], ['milk', '1'], ['tea', '3']]);
  await press(page, 'Why? tea');
  await page.getByRole('heading', { name: 'Why tea is present' }).waitFor();
  assert.deepEqual((await rows(page, 3)).slice(3, 5).map(([, effect, writer]) => `${writer} ${effect}`).sort(), ['laptop added 2', 'phone added 1']);
  await checkUsable(page);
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
