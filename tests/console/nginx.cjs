// The console behind a real nginx, which rewrites the header `host`.

const assert = require('node:assert/strict');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const net = require('node:net');
const path = require('node:path');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { workspace, browse, press, follow } = require('./harness.cjs');

/** Starts a node that knows the name `db.test`, and nginx with its defaults at `/` and the manual's settings at `/db/`. */
async function openBehindNginx(t) {
  const { directory, env, run, serve } = workspace(t);
  const { address } = await serve(['start', '--listen', '127.0.0.1:0', '--data', 'data', '--sync', 'os', '--hosts', 'db.test']);
  env.RINGDOVE_ENDPOINT = address;
  run(['status', '--wait', '1m']);
  const probe = net.createServer().listen(0, '127.0.0.1');
  await once(probe, 'listening');
  const { port } = probe.address();
  await once(probe.close(), 'close');
  const [, prefixed] = /```nginx([^`]*)/.exec(fs.readFileSync(path.join(__dirname, '../../src/docs/console.md'), 'utf8'));
  const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((kind) => `${kind}_temp_path ${kind};`).join(' ');
  fs.writeFileSync(path.join(directory, 'nginx.conf'), `daemon off; master_process off; pid nginx.pid; events {}
    http { access_log off; ${temporary} server {
      listen 127.0.0.1:${port};
      location / { proxy_pass http://${address}; }
      location = /blank { default_type text/html; return 200 ''; }
      ${prefixed.replace('127.0.0.1:7400', address)}
    } }`);
  const nginx = spawn('/usr/sbin/nginx', ['-p', directory, '-c', 'nginx.conf', '-e', 'stderr'], { stdio: 'inherit' });
  t.after(() => nginx.kill('SIGKILL'));
  for (let tries = 0; tries < 600 && !fs.existsSync(path.join(directory, 'nginx.pid')); tries++) await sleep(50);
  const conflict = (key) => ['tea', 'milk'].forEach((value) => run(['put', key, value, '--blind']));
  return { ...(await browse(t)), run, conflict, port, address };
}

test('conflicts arrive and are resolved, with and without a prefix', async (t) => {
  const { page, conflict, port } = await openBehindNginx(t);
  // Browsers send `sec-fetch-site` only to the last of these.
  for (const root of [`db.test:${port}/`, `db.test:${port}/db/`, `127.0.0.1:${port}/db/`]) {
    await page.goto(`http://${root}`);
    await follow(page, 'Conflicts');
    await page.getByText('This list updates by itself').waitFor();
    await page.getByText('No key has conflicting values').waitFor();
    conflict('a//b c?%');
    await follow(page, 'a//b c?%');
    await press(page, 'Keep this value');
    await page.getByText('The key has one value').waitFor();
  }
});

test('an unknown name is explained, and pages of other origins cannot write', async (t) => {
  const { page, errors, run, conflict, port, address } = await openBehindNginx(t);
  conflict('cart');
  await page.goto(`http://other.test:${port}/console#/key/default/cart`);
  await page.getByText('does not know itself as "other.test"').waitFor();
  const send = (url, options) => page.evaluate(([url, options]) => fetch(url, options).catch(() => {}), [url, options]);
  for (const [from, to] of [[`other.test:${port}`, `db.test:${port}`], [`db.test:${port}`, address.replace('127.0.0.1', 'db.test')]]) {
    await page.goto(`http://${from}/blank`);
    const url = `http://${to}/v1/kv/default/cart`;
    await send(url, { method: 'DELETE', headers: { 'x-requested-with': 'console' } });
    const answered = page.waitForResponse((response) => response.request().method() === 'POST');
    await send(url, { method: 'POST', mode: 'no-cors', headers: { 'x-requested-with': 'console' } });
    assert.equal((await answered).status(), 403);
  }
  assert.match(run(['siblings', 'list']).toString(), /cart/);
  for (const error of errors.splice(0)) assert.match(error, /40[34]|CORS|ERR_FAILED/);
});
