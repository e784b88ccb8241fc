// Conflicts in the console. Every test also fails if the browser logs an error.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { open, checkUsable, press, follow, rows } = require('./harness.cjs');

test('JSON is merged exactly, and a value that is written meanwhile stays', async (t) => {
  const { page, run, visit } = await open(t);
  const { context } = JSON.parse(run(['put', 'cart', '{}', '-o', 'json']));
  const write = (writer, items) => run(['put', 'cart', `{"id":12345678901234567891,"items":${items}}`, '--context', context, '--writer', writer]);
  write('phone', '["tea","tea","milk"]');
  write('laptop', '["tea","bread"]');
  await visit('#/conflicts');
  await follow(page, 'cart');
  await page.getByText('Saving keeps #2, and drops #1 by phone.').waitFor();
  const primary = () => page.locator('main .primary').allTextContents();
  assert.deepEqual([await page.locator('main button').first().textContent(), await primary()], ['Merge JSON', ['Merge JSON']]);
  assert.deepEqual(await page.getByText(/^Drops /).allTextContents(), ['Drops #2 by laptop.', 'Drops #1 by phone.', 'Drops #1 by phone and #2 by laptop.']);
  await press(page, 'Merge JSON');
  await page.getByLabel('New value').fill('{}');
  await page.getByText('Saving replaces #1 by phone and #2 by laptop').waitFor();
  assert.deepEqual(await primary(), ['Merge JSON']);
  await press(page, 'Merge JSON');
  assert.deepEqual(await primary(), ['Merge JSON', 'Save this value']);
  assert.deepEqual(await page.locator('mark').allTextContents(), ['"milk"', '"bread"']);
  assert.deepEqual([await page.locator('.graph g').count(), await page.locator('.graph path').count()], [3, 2]);

  write('till', '["jam"]');
  await press(page, 'Save this value');
  await page.getByText('It is kept beside yours').waitFor();
  await page.getByRole('heading', { name: '#1 by till' }).waitFor();
  await press(page, 'Merge JSON');
  await press(page, 'Save this value');
  await page.getByText('The key has one value').waitFor();
  assert.equal(run(['get', 'cart']).toString().replace(/\s/g, ''), '{"id":12345678901234567891,"items":["jam","tea","tea","milk","bread"]}');
  await follow(page, 'Conflicts');
  await page.getByText('No key has conflicting values').waitFor();
});

test('a save that drops something is never the primary button', async (t) => {
  const { page, run, visit } = await open(t);
  for (const count of [1, 2]) run(['put', 'json', `{"count":${count}}`, '--blind']);
  for (const value of 'abcdefg') run(['put', 'text', value, '--blind', '--writer', value]);
  await visit('#/key/default/json');
  await page.getByText('The values disagree, so combine them in the editor below. $.count: #1 has 1, #2 has 2').waitFor();
  assert.equal(await page.locator('main .primary').count(), 0);
  await visit('#/key/default/text');
  await page.getByText('Saving keeps #7, and drops #1 by a, #2 by b, #3 by c, #4 by d and 2 more values.').waitFor();
  assert.equal(await page.locator('main .primary').count(), 0);
});

test('with history a merge keeps a removal, and the timeline restores a version', async (t) => {
  const { page, run, visit } = await open(t);
  run(['bucket', 'set', 'default', '--history', '1h']);
  const isReadable = () => JSON.parse(run(['history', 'cart', '-o', 'json'])).readable_from < new Date().toISOString();
  run(['put', 'cart', '[]']);
  for (let polls = 0; !isReadable(); polls += 1) {
    assert.ok(polls < 600, 'the history is never prepared');
    await page.waitForTimeout(100);
  }
  const { context } = JSON.parse(run(['put', 'cart', '["tea","<b>jam</b>"]', '--writer', 'shop', '-o', 'json']));
  run(['put', 'cart', '["tea"]', '--context', context, '--writer', 'phone']);
  run(['put', 'cart', '["tea","<b>jam</b>","milk"]', '--context', context, '--writer', 'laptop']);
  await visit('#/conflicts');
  await follow(page, 'cart');
  await page.getByText(/^Restoring a version drops the live values, by (laptop, phone|phone, laptop)/).waitFor();
  await press(page, 'Merge JSON');
  await checkUsable(page);
  await press(page, 'Save this value');
  await page.getByText('The key has one value').waitFor();
  assert.equal(run(['get', 'cart']).toString().replace(/\s/g, ''), '["tea","milk"]');

  const row = (writer) => page.getByRole('row').filter({ hasText: writer });
  assert.deepEqual(await row('phone').locator('del').allTextContents(), ['"<b>jam</b>"']);
  await row('shop').getByRole('button', { name: 'Restore this version' }).click();
  await page.getByText('The version is restored').waitFor();
  assert.equal(run(['get', 'cart']).toString(), '["tea","<b>jam</b>"]');

  run(['put', 'cart', 'unseen']);
  await row('phone').getByRole('button', { name: 'Restore this version' }).click();
  await page.getByText('The key has changed since this page was loaded').waitFor();
  assert.equal(run(['get', 'cart']).toString(), 'unseen');
});

for (const proxy of [false, true]) {
  test(`the list follows new and resolved conflicts by itself${proxy ? ', through the proxy' : ''}`, async (t) => {
    const { page, run, visit } = await open(t, { proxy });
    const conflict = (...key) => ['tea', 'milk'].forEach((value) => run(['put', ...key, value, '--blind']));
    const link = (name) => page.getByRole('link', { name, exact: true });
    await visit('#/conflicts?bucket=default');
    await page.getByText('This list updates by itself').waitFor();
    // An empty list is not polled, so only an event can bring the key.
    await page.getByText('No key has conflicting values').waitFor();
    await page.getByLabel('Bucket').fill('half a nam');
    conflict('hidden', '--bucket', 'other');
    conflict('<b>ann</b>');
    await link('<b>ann</b>').waitFor();
    assert.deepEqual(await rows(page, 3), [['<b>ann</b>', 'default', '2']]);
    assert.equal(await page.getByLabel('Bucket').inputValue(), 'half a nam');
    await checkUsable(page);
    run(['put', '<b>ann</b>', 'tea, milk']);
    await page.getByText('No key has conflicting values').waitFor();

    const closed = page.waitForEvent('requestfailed', (request) => request.url().includes('/v1/changes/default'));
    await follow(page, 'Keys');
    await closed;
  });
}

test('the list says when its stream is broken, and catches up afterwards', async (t) => {
  const { page, errors, run, visit } = await open(t);
  await page.route('**/v1/changes*', (route) => route.abort());
  await visit('#/conflicts');
  await page.getByText('The list may be out of date').waitFor();
  for (const value of ['tea', 'milk']) run(['put', 'ann', value, '--blind']);
  await page.unrouteAll();
  await page.getByRole('link', { name: 'ann', exact: true }).waitFor();
  await page.getByText('This list updates by itself').waitFor();
  for (const error of errors.splice(0)) assert.match(error, /ERR_FAILED/);
});

test('a count and a list of conflicts say that they are not final', async (t) => {
  const { page, visit } = await open(t);
  await page.route('**/v1/siblings*', (route) => route.fulfill({ json: [], headers: { 'ringdove-missing': 'bob' } }));
  await page.route('**/v1/status', async (route) => route.fulfill({ json: { ...await (await route.fetch()).json(), conflicts_final: false } }));
  await visit('#/cluster');
  await page.getByText('0 conflicts so far (not final)').waitFor();
  await follow(page, 'Conflicts');
  await page.getByText('This list is not final: members are still catching up with other replicas (bob).').waitFor();
  await page.unrouteAll({ behavior: 'wait' });
  await page.getByText('No key has conflicting values').waitFor();
});

test('siblings that do not fit into one answer are all shown, and all replaced', async (t) => {
  const { page, run, visit } = await open(t);
  for (const byte of [0xfd, 0xfe]) run(['put', 'large', '-', '--blind'], Buffer.alloc(5 << 20, byte));
  await visit('#/key/default/large');
  await page.getByRole('button', { name: 'Keep this value' }).nth(1).click();
  await page.getByText('The key has one value').waitFor();
  assert.deepEqual(JSON.parse(run(['siblings', 'list', '-o', 'json'])), []);
});

test('hostile keys and values stay text, and a kept value keeps its bytes and its TTL', async (t) => {
  const { page, run, visit } = await open(t);
  const markup = '<img src=x onerror=alert(1)>';
  const large = Buffer.alloc(4 << 20, 0xfe);
  const keys = [[markup, markup, markup], ['..', '..', 'a\r\nb'], ['a/b?c#d%20é', 'a/b?c#d%20é', large], [Buffer.from([255, 0]), '\\xff\\x00', '\ufeffx']];
  const named = (key) => ['--key-base64', Buffer.from(key).toString('base64')];
  for (const [key, , value] of keys) {
    run(['put', ...named(key), '-', '--blind', '--ttl', '1h', '--writer', markup], value);
    run(['put', ...named(key), 'other', '--blind']);
  }
  await visit('#/conflicts');
  for (const [key, shown, value] of keys) {
    await follow(page, shown);
    await page.getByRole('heading', { name: `#1 by ${markup}` }).waitFor();
    assert.equal(await page.locator('main img, main b').count(), 0);
    await press(page, 'Keep this value');
    await page.getByText('The key has one value').waitFor();
    const [kept] = JSON.parse(run(['get', ...named(key), '-o', 'json'])).values;
    const bytes = kept.value === undefined ? Buffer.from(kept.value_base64, 'base64') : Buffer.from(kept.value);
    assert.ok(bytes.equals(Buffer.from(value)) && kept.expires_at, shown);
    await follow(page, 'Conflicts');
  }
});

test('a read-only token sees its bucket, gets no way to write, and is not stored', async (t) => {
  const { page, errors, run, visit } = await open(t, { secret: true });
  for (const value of ['tea', 'milk']) run(['put', 'ann', value, '--blind', '--bucket', 'carts']);
  const token = run(['token', 'new', '--role', 'read', '--bucket', 'carts']).toString().trim();
  await visit('#/conflicts');
  await page.getByLabel('Access token').fill('rdt1_wrong');
  await press(page, 'Sign in');
  await page.getByRole('alert').waitFor();
  await checkUsable(page);
  await page.getByLabel('Access token').fill(token);
  await press(page, 'Sign in');
  await follow(page, 'ann');
  await page.getByRole('heading', { name: '2 values' }).waitFor();
  assert.equal(await page.locator('main button, main textarea').count(), 0);
  assert.equal(await page.evaluate('localStorage.length + sessionStorage.length + document.cookie.length'), 0);
  assert.ok(!page.url().includes(token));
  // The token learns that the bucket has no history only by asking for it.
  for (const error of errors.splice(0)) assert.match(error, /status of 409/);
});
