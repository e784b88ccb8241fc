// The formats, TTLs and sizes of values in the console. Every test also fails if the browser logs an error.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { open, checkUsable, press, follow } = require('./harness.cjs');

const upload = (page, buffer) => page.getByLabel('File to upload').setInputFiles({ name: 'value', mimeType: 'application/octet-stream', buffer });

test('through the proxy, values are uploaded, shown in each format, and given a TTL', async (t) => {
  const { page, run, join, visit } = await open(t, { proxy: true });
  const stored = () => JSON.parse(run(['get', 'k', '-o', 'json'])).values[0];
  const showAs = async (format) => {
    await page.getByLabel('Show as').selectOption(format);
    return page.locator('.siblings pre').textContent();
  };
  const json = '{"2":1e400,"1":[],"a":"\\"}, ","a":{"b":[1]}}';
  run(['put', 'k', json]);
  await visit('#/key/default/k');
  assert.equal(await showAs('JSON'), '{\n  "2": 1e400,\n  "1": [],\n  "a": "\\"}, ",\n  "a": {\n    "b": [\n      1\n    ]\n  }\n}');
  assert.equal(await showAs('text'), json);
  assert.match(await showAs('hex'), /^7b 22 32 22 /);

  const { dot } = stored();
  await page.getByLabel('TTL').fill('2h');
  await press(page, 'Change only the TTL');
  await page.getByText(/expires \d{4}/).waitFor();
  assert.ok(stored().expires_at && stored().dot === dot);
  await press(page, 'Remove the TTL');
  await page.getByText(/expires \d{4}/).waitFor({ state: 'detached' });
  assert.equal(stored().expires_at, undefined);

  const image = await page.screenshot({ clip: { x: 0, y: 0, width: 120, height: 40 } });
  await page.getByLabel('TTL').fill('1h');
  await upload(page, image);
  await press(page, 'Save this file');
  await page.getByText('120 × 40 pixels').waitFor();
  assert.ok(image.equals(Buffer.from(stored().value_base64, 'base64')) && stored().expires_at);
  await checkUsable(page);

  const largest = Buffer.alloc(8 << 20, 0xfe);
  await upload(page, largest);
  await press(page, 'Save this file');
  await page.getByText('Only the beginning is shown').waitFor();
  assert.ok(largest.equals(Buffer.from(stored().value_base64, 'base64')));

  // Members ask each other for their figures over TLS.
  await join('bob', '');
  await follow(page, 'Cluster');
  await page.getByRole('row', { name: /bob/ }).getByRole('cell', { name: /free/ }).waitFor();
});

test('two consoles that save and delete at once lose no value', async (t) => {
  const { page, run, visit } = await open(t);
  const all = () => JSON.parse(run(['siblings', 'show', 'k', '-o', 'json'])).values.map(({ value }) => value).sort();
  run(['put', 'k', 'old']);
  await visit('#/key/default/k');
  const other = await page.context().newPage();
  await other.goto(page.url());
  const save = async (tab, text) => {
    await tab.getByLabel('New value').fill(text);
    await press(tab, 'Save this value');
    await tab.locator('.siblings pre', { hasText: text }).waitFor();
  };
  await other.getByLabel('New value').waitFor();
  await save(page, 'tea');
  await save(other, 'milk');
  assert.deepEqual(all(), ['milk', 'tea']);
  // The first tab has seen only the tea, and the second both.
  page.once('dialog', (dialog) => dialog.accept());
  await press(page, 'Delete');
  await page.locator('.siblings pre', { hasText: 'milk' }).waitFor();
  await save(other, 'jam');
  assert.deepEqual(all(), ['jam']);
});

test('10,000 conflicts are listed in pages', async (t) => {
  const { page, run, visit } = await open(t);
  for (const value of ['a', 'b']) run(['put', '--lines', '-', '--blind'], Array.from({ length: 10_000 }, (_, at) => `k${at}\t${value}\n`).join(''));
  await visit('#/conflicts?page=100');
  await page.getByText('10,000 keys · page 100 of 100').waitFor();
  assert.equal(await page.getByRole('row').count(), 101);
  await checkUsable(page);
});
