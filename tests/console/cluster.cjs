// The cluster, its changes and its keys in the console. Every test also fails if the browser logs an error.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { open, press, follow } = require('./harness.cjs');

test('a planned change is applied, paused and resumed, and a silent member is named', async (t) => {
  const { page, run, join, visit } = await open(t);
  const { node } = await join('bob', '<i>west</i>');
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
  await press(page, 'Apply this plan');
  await page.getByText(/Rebalancing replicas: 0 of \d+ done, paused/).first().waitFor();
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
