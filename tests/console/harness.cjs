// Starts real nodes and headless Chromium for one test, and ends them afterwards.

const assert = require('node:assert/strict');
const { execFileSync, spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const readline = require('node:readline');
const axe = require('axe-core');
const { chromium } = require('playwright-core');

const PATIENCE_MS = 90_000;
/** The tests whose nodes are being stopped. */
const finished = new WeakSet();

/** A directory of its own, and functions that run `ringdove` there: until it ends, or until it prints its address. */
function workspace(t) {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'ringdove-console-'));
  const { PATH, RINGDOVE_TIMEOUT_FACTOR } = process.env;
  const env = { PATH, RINGDOVE_TIMEOUT_FACTOR, RINGDOVE_PAGES: directory, TMPDIR: directory };
  const run = (args, input) => execFileSync(process.env.RINGDOVE, args, { env, input, stdio: 'pipe', maxBuffer: 64 << 20 });
  const running = [];
  t.after(async () => {
    finished.add(t);
    running.forEach(({ child }) => child.kill('SIGKILL'));
    await Promise.all(running.map(({ ended }) => ended));
    fs.rmSync(directory, { recursive: true });
  });
  const serve = async (args) => {
    const child = spawn(process.env.RINGDOVE, args, { cwd: directory, env, stdio: ['ignore', 'pipe', 'ignore'] });
    running.push({ child, ended: once(child, 'exit') });
    for await (const line of readline.createInterface({ input: child.stdout })) {
      const [, address] = /(?:listening on|the console is at) ([^\s,;]+)/.exec(line) ?? [];
      if (!address) continue;
      child.stdout.resume();
      return { child, address };
    }
    throw new Error(`ringdove ${args[0]} did not start`);
  };
  return { directory, env, run, serve };
}

/** A new page, for which all names below `.test` are this machine. The test fails if the browser logs an error that the test has not removed from `errors`. */
async function browse(t, options) {
  const executablePath = execFileSync('sh', ['-c', 'command -v chromium']).toString().trim();
  const browser = await chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic', '--no-proxy-server', '--host-resolver-rules=MAP *.test 127.0.0.1'] });
  t.after(() => browser.close());
  const page = await (await browser.newContext(options)).newPage();
  page.context().setDefaultTimeout(PATIENCE_MS);
  const errors = [];
  // A page goes on polling while the nodes of a finished test are stopped.
  page.context().on('console', (message) => message.type() === 'error' && !finished.has(t) && errors.push(message.text()));
  page.context().on('weberror', (error) => errors.push(error.error().message));
  t.after(() => assert.deepEqual(errors, []));
  return { page, errors };
}

/**
 * Returns a page, and functions that run a command against a new node, add another, and open a view.
 * With `secret`, the node has a certificate for browsers; with `proxy`, they use `ringdove console` instead.
 */
async function open(t, { secret = false, proxy = false } = {}) {
  const { directory, env, run, serve } = workspace(t);
  const flags = [];
  if (secret || proxy) {
    env.RINGDOVE_SECRET_FILE = path.join(directory, 'secret');
    fs.writeFileSync(env.RINGDOVE_SECRET_FILE, run(['secret', 'new']), { mode: 0o600 });
  }
  if (secret) {
    const request = 'req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost -keyout key -out cert';
    execFileSync('openssl', request.split(' '), { cwd: directory, stdio: 'pipe' });
    flags.push('--tls-cert', 'cert', '--tls-key', 'key');
  }
  let count = 0;
  const start = (name, more) => serve(['start', '--listen', '127.0.0.1:0', '--data', `data${count++}`, '--name', name, '--sync', 'os', ...more]);
  env.RINGDOVE_ENDPOINT = (await start('<b>ann</b>', flags)).address;
  const join = (name, zone) => start(name, ['--zone', zone, '--seeds', env.RINGDOVE_ENDPOINT]);
  run(['status', '--wait', '1m']);

  let root = secret ? `https://${env.RINGDOVE_ENDPOINT.replace('127.0.0.1', 'localhost')}/` : `http://${env.RINGDOVE_ENDPOINT}/`;
  if (proxy) root = (await serve(['console', '--listen', '127.0.0.1:0'])).address;
  const { page, errors } = await browse(t, { ignoreHTTPSErrors: secret });
  return { page, errors, run, join, visit: (view = '') => page.goto(root + view) };
}

/** Starts `ringdove demo --web`, and opens its page. */
async function openDemo(t, options) {
  const { run, serve } = workspace(t);
  const { address } = await serve(['demo', '--web', '--listen', '127.0.0.1:0']);
  const opened = await browse(t, options);
  await opened.page.goto(address);
  return { ...opened, run };
}

/** Checks the view by the rules of WCAG that a program can test, in light and dark, and that it fits 400 pixels. */
async function checkUsable(page) {
  await page.locator('main [aria-busy]').waitFor({ state: 'detached' });
  const size = page.viewportSize();
  await page.evaluate(axe.source);
  for (const [colorScheme, width] of [['dark', 400], ['light', size.width]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ ...size, width });
    const { violations } = await page.evaluate('axe.run({ preload: false })');
    assert.deepEqual(violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`), [], `${page.url()}, ${colorScheme}`);
    assert.equal(await page.evaluate('document.documentElement.scrollWidth'), width, page.url());
  }
}

const press = (page, name) => page.getByRole('button', { name }).first().click();
const follow = (page, name) => page.getByRole('link', { name, exact: true }).click();
/** The text of the first `columns` cells in each row of the view's tables. */
const rows = async (page, columns) => Promise.all((await page.locator('main tbody tr').all()).map(async (row) => (await row.locator('td').allTextContents()).slice(0, columns)));

module.exports = { workspace, browse, open, openDemo, checkUsable, press, follow, rows };
