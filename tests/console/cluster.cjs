// The cluster, its changes and its keys in the console. Every test also fails if the browser logs an error.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { open, checkUsable, press, follow } = require('./harness.cjs');

test('a planned change is applied, paused and resumed, and a silent member is named', async (t) => {
  const { page, run, join, visit } = await open(t);
  const { child: node } = await join('bob', '<i>west</i>');
  await visit();
  await page.getByRole('cell', { name: '<i>west</i>' }).waitFor();
  run(['resume', '--wait', '1m']);
  await follow(page, 'Changes');
  await press(page, 'Pause');
  await page.getByText('Paused.').waitFor();
  await page.getByRole('combobox', { name: 'Change' }).selectOption('copies');
  await page.getByLabel('Copies').last().fill('1');
  await press(page, 'Show the plan');
  await page.getByText('copies 3 → 1').waitFor();
  assert.equal(await page.getByRole('cell', { name: '50.0 %' }).count(), 2);
  await checkUsable(page);
  await press(page, 'Apply this plan');
  await page.getByText(/Rebalancing replicas: 0 of \d+ done, paused/).first().waitFor();
  const { rebalancing } = JSON.parse(run(['status', '-o', 'json'])).progress;
  const bar = page.getByRole('progressbar');
  assert.deepEqual([await bar.getAttribute('value'), await bar.getAttribute('max')], ['0', `${rebalancing.replicas_total}`]);

  const answerWith = (progress) => page.route('**/v1/status', async (route) => route.fulfill({ json: { ...JSON.parse(run(['status', '-o', 'json'])), progress } }));
  await answerWith({ rebalancing: { ...rebalancing, bytes_percent: 26, text: 'Any words.' } });
  await page.getByText('Any words.').waitFor();
  assert.deepEqual([await bar.getAttribute('value'), await bar.getAttribute('max')], ['26', '100']);
  await page.unrouteAll({ behavior: 'wait' });

  await follow(page, 'Cluster');
  await page.locator('.ring .moving').first().waitFor({ state: 'attached' });
  assert.equal(await page.locator('main b, main i').count(), 0);
  await follow(page, 'Changes');
  await press(page, 'Resume');
  await page.getByText('No data is moving').waitFor();
  assert.equal(JSON.parse(run(['ring', '-o', 'json'])).copies, 1);

  await follow(page, 'Cluster');
  node.kill('SIGSTOP');
  await page.getByText('which gets no answer from bob').waitFor();
  await page.getByRole('cell', { name: /^unreachable/ }).waitFor();
});

test('members are weighted, moved, replaced and removed, and a stale plan is refused', async (t) => {
  const { page, errors, run, join, visit } = await open(t);
  for (const name of ['bob', 'cid', 'dan']) await join(name, 'east');
  const member = (name) => JSON.parse(run(['members', '-o', 'json'])).find((it) => it.name === name);
  await visit();
  await page.getByText(/^up$/).nth(3).waitFor();
  await follow(page, 'Changes');
  const choose = (label, name) => page.getByRole('combobox', { name: label }).selectOption(member(name).id);
  const plan = async (change, name, fill) => {
    run(['resume', '--wait', '1m']);
    await page.getByRole('combobox', { name: 'Change' }).selectOption(change);
    await choose('Member', name);
    await fill?.();
    await press(page, 'Show the plan');
    await page.getByRole('heading', { name: 'Plan' }).waitFor();
  };
  const apply = async () => {
    await press(page, 'Apply this plan');
    await page.getByText('Decided').waitFor();
  };
  await plan('weight', 'bob', () => page.getByRole('spinbutton').fill('2'));
  run(['apply', 'weight', 'cid=3']);
  await press(page, 'Apply this plan');
  assert.equal((await page.getByRole('alert').textContent()).match(/plan the change again/g).length, 1);
  assert.match(errors.pop(), /status of 4/);
  assert.equal(member('bob').weight, 1);

  await plan('weight', 'bob');
  await apply();
  await plan('zone', 'bob', () => page.getByRole('textbox', { name: 'Zone' }).fill('west'));
  await apply();
  assert.deepEqual([member('bob').weight, member('bob').zone], [2, 'west']);

  await press(page, 'Pause');
  await page.getByText('Decided').waitFor();
  await page.getByRole('combobox', { name: 'Change' }).selectOption('leave');
  await choose('Member', 'dan');
  await press(page, 'Show the plan');
  await apply();
  assert.equal(member('dan').state, 'UL');
  await press(page, 'Abort');
  await page.getByText('Decided').waitFor();
  assert.notEqual(member('dan').state, 'UL');

  await plan('replace', 'dan', () => choose('With', 'cid'));
  await apply();
  run(['resume', '--wait', '1m']);
  assert.equal(member('dan'), undefined);
});

test('the plots go on while another view is shown', async (t) => {
  const { page, visit } = await open(t);
  await visit();
  const line = page.getByRole('region', { name: 'Hints' }).locator('path');
  await line.waitFor({ state: 'attached' });
  await follow(page, 'Keys');
  for (let samples = 0; samples < 3; samples += 1) await page.waitForResponse('**/v1/nodes');
  await follow(page, 'Cluster');
  assert.ok((await line.getAttribute('d')).match(/[ML]/g).length >= 4);
});

test('keys are paged and searched, and a delete spares a value that it has not shown', async (t) => {
  const { page, run, visit } = await open(t);
  run(['put', '--lines', '-', '--bucket', 'many'], Array.from({ length: 150 }, (_, at) => `k${at}\tv\n`).join(''));
  await visit('#/keys');
  await follow(page, 'many');
  await page.getByText('100 keys').waitFor();
  await follow(page, 'Next');
  await page.getByText('50 keys').waitFor();
  await page.getByLabel('Key or prefix').fill('k14');
  await press(page, 'Search');
  await page.getByText('11 keys').waitFor();

  await page.getByLabel('Key or prefix').fill('new');
  await press(page, 'Open this key');
  await page.getByLabel('New value').fill('tea');
  await press(page, 'Save this value');
  await page.getByText('The key has one value').waitFor();
  run(['put', 'new', 'milk', '--blind', '--bucket', 'many']);
  page.once('dialog', (dialog) => dialog.accept());
  await press(page, 'Delete');
  await page.getByRole('heading', { name: '#1 by cli' }).waitFor();
  assert.equal(run(['get', 'new', '--bucket', 'many']).toString().trim(), 'milk');
});

test('a hot key is listed as text, and leads to its page', async (t) => {
  const { page, run, visit } = await open(t);
  await visit();
  // A key stays hot for only 10 to 20 seconds, and a busy machine takes longer for the checks below.
  const load = setInterval(() => run(['put', '<b>hot</b>', 'tea']), 1000);
  const link = page.getByRole('link', { name: '<b>hot</b>' }).first();
  try {
    await follow(page, 'Top');
    await page.getByRole('heading', { name: 'Slowest requests' }).waitFor();
    await link.waitFor();
    await checkUsable(page);
    assert.equal(await page.locator('main b').count(), 0);
    await link.click();
  } finally {
    clearInterval(load);
  }
  await page.getByRole('heading', { name: '<b>hot</b>' }).waitFor();
});
