// Counters and collections in the console. Every test also fails if the browser logs an error.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { open, checkUsable, press, rows } = require('./harness.cjs');

/** Opens a console, and returns it with a function that changes a key of the bucket `default`. */
async function openWithWriter(t) {
  const opened = await open(t);
  await opened.visit();
  const root = opened.page.url();
  const change = async (path, data, writer = 'shop') => {
    const response = await opened.page.request.post(new URL(`/v1/${path.replace('/', '/default/')}`, root).href, { data, headers: { 'ringdove-writer': writer } });
    assert.ok(response.ok(), await response.text());
  };
  return { ...opened, change };
}

test('a counter shows its exact sum, and what each write contributed', async (t) => {
  const { page, run, visit, change } = await openWithWriter(t);
  run(['put', 'hits', '9007199254740990', '--writer', 'import', '--ttl', '1h']);
  for (const by of [1, 2]) await change('counter/hits', { op: 'increment', by }, '<i>till</i>');
  await visit('#/key/default/hits');
  await page.getByRole('heading', { name: 'Counter at 9007199254740993' }).waitFor();
  assert.deepEqual(await rows(page, 3), [['<b>ann</b>', 'set it to 9007199254740990', 'import'], ['<b>ann</b>', 'added 3', '<i>till</i>']]);
  await page.getByText(/It expires \d{4}/).waitFor();
  await checkUsable(page);
});

test('a map shows any names and values as text, and why a member is present', async (t) => {
  const { page, visit, change } = await openWithWriter(t);
  const [markup, long] = ['<img src=x onerror=alert(1)> `a` &+', 'n'.repeat(4096)];
  const members = [{ name: markup, value: '<b>1</b>' }, { name_base64: '/wD7', value_base64: '/g==' }, { name: '', value: '' }, { name: long, value: 'v'.repeat(9000) }];
  await change('map/m', { op: 'put', members });
  await visit('#/key/default/m');
  await page.getByRole('heading', { name: 'Map with 4 members' }).waitFor();
  assert.deepEqual((await rows(page, 2)).sort(), [['(empty name)', ''], [markup, '<b>1</b>'], ['\\xff\\x00\\xfb', '\\xfe'], [long, `${'v'.repeat(200)} …`]]);
  for (const [name, value] of [[markup, '<b>1</b>'], ['\\xff\\x00\\xfb', '\\xfe'], ['(empty name)', '']]) {
    await press(page, `Why? ${name}`);
    await page.getByRole('heading', { name: `Why ${name} is present` }).waitFor();
    assert.deepEqual((await rows(page, 3)).at(-1), ['<b>ann</b>', `set it to ${value}`, 'shop']);
  }
  assert.equal(await page.locator('main img, main b').count(), 0);
  await checkUsable(page);
});

test('a collection and a counter are deleted, but only after a confirmation', async (t) => {
  const { page, run, visit, change } = await openWithWriter(t);
  await change('set/s', { op: 'put', members: Array.from({ length: 120 }, (_, at) => ({ name: `m${at}` })) });
  await change('counter/hits', { op: 'increment', by: 1 });
  const keys = () => run(['keys']).toString().split('\n').filter(Boolean).sort();
  for (const [key, before] of [['s', ['hits', 's']], ['hits', ['hits']]]) {
    await visit(`#/key/default/${key}`);
    await page.getByRole('heading', { name: key, exact: true }).waitFor();
    page.once('dialog', (dialog) => dialog.dismiss());
    await press(page, 'Delete');
    assert.deepEqual(keys(), before);
    page.once('dialog', (dialog) => dialog.accept());
    await press(page, 'Delete');
    await page.getByRole('heading', { name: 'This key has no value' }).waitFor();
  }
  assert.deepEqual(keys(), []);
});

test('sets and sorted sets are paged, and a member that has gone is reported', async (t) => {
  const { page, errors, visit, change } = await openWithWriter(t);
  const names = Array.from({ length: 120 }, (_, at) => `m${at}`);
  await change('set/s', { op: 'put', members: names.map((name) => ({ name })) });
  await change('sorted/z', { op: 'put', members: names.map((name, at) => ({ name, score: at ? at / 2 : '-inf' })) });
  const readAll = async (key, title) => {
    await visit(`#/key/default/${key}`);
    await page.getByRole('heading', { name: `${title} with 120 members` }).waitFor();
    const all = await rows(page, 2);
    for (const number of [2, 3]) {
      await press(page, 'Next');
      await page.getByText(`Page ${number},`).waitFor();
      all.push(...(await rows(page, 2)));
    }
    assert.equal(await page.getByRole('button', { name: 'Next' }).count(), 0);
    return all;
  };
  assert.deepEqual((await readAll('s', 'Set')).map(([name]) => name).sort(), names.toSorted());
  assert.deepEqual(await readAll('z', 'Sorted set'), names.map((name, at) => [name, at ? String(at / 2) : '-inf']));
  await press(page, 'Previous');
  await page.getByText('Page 2,').waitFor();
  await change('sorted/z', { op: 'remove', members: [{ name: 'm50' }] });
  await press(page, 'Why? m50');
  await page.getByRole('alert').getByText('has no such member').waitFor();
  assert.match(errors.pop(), /404/);
});
