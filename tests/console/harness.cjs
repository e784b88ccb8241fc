// Starts real nodes and headless Chromium for one test, and ends them afterwards.

const assert = require('node:assert/strict');
const { execFileSync, spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const readline = require('node:readline');
const { chromium } = require('playwright-core');

const PATIENCE_MS = 60_000;

/** The address from the line in which a node says that it listens. */
async function addressOf(node) {
  for await (const line of readline.createInterface({ input: node.stdout })) {
    const address = /listening on ([\d.:]+)/.exec(line);
    if (address) return address[1];
  }
  throw new Error('the node did not start');
}

/** Returns a page, and functions that run a command against a new node, add another, and open a view. */
async function open(t, { secret = false } = {}) {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'ringdove-console-'));
  const env = { PATH: process.env.PATH, RINGDOVE_PAGES: directory };
  const run = (args, input) => execFileSync(process.env.RINGDOVE, args, { env, input, stdio: 'pipe', maxBuffer: 64 << 20 });
  const flags = [];
  if (secret) {
    env.RINGDOVE_SECRET_FILE = path.join(directory, 'secret');
    fs.writeFileSync(env.RINGDOVE_SECRET_FILE, run(['secret', 'new']), { mode: 0o600 });
    const request = 'req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost -keyout key -out cert';
    execFileSync('openssl', request.split(' '), { cwd: directory, stdio: 'pipe' });
    flags.push('--tls-cert', 'cert', '--tls-key', 'key');
  }
  const running = [];
  t.after(async () => {
    running.forEach(({ node }) => node.kill('SIGKILL'));
    await Promise.all(running.map(({ ended }) => ended));
    fs.rmSync(directory, { recursive: true });
  });
  const start = async (name, more) => {
    const args = ['start', '--listen', '127.0.0.1:0', '--data', `data${running.length}`, '--name', name, '--sync', 'os', ...more];
    const node = spawn(process.env.RINGDOVE, args, { cwd: directory, env, stdio: ['ignore', 'pipe', 'ignore'] });
    running.push({ node, ended: once(node, 'exit') });
    const address = await addressOf(node);
    node.stdout.resume();
    return { node, address };
  };
  env.RINGDOVE_ENDPOINT = (await start('<b>ann</b>', flags)).address;
  const join = (name, zone) => start(name, ['--zone', zone, '--seeds', env.RINGDOVE_ENDPOINT]);
  run(['status', '--wait', '1m']);

  const executablePath = execFileSync('sh', ['-c', 'command -v chromium']).toString().trim();
  const browser = await chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic'] });
  t.after(() => browser.close());
  const page = await browser.newPage({ ignoreHTTPSErrors: secret });
  page.setDefaultTimeout(PATIENCE_MS);
  const errors = [];
  page.on('console', (message) => message.type() === 'error' && errors.push(message.text()));
  page.on('pageerror', (error) => errors.push(error.message));
  t.after(() => assert.deepEqual(errors, []));
  const root = secret ? `https://${env.RINGDOVE_ENDPOINT.replace('127.0.0.1', 'localhost')}/` : `http://${env.RINGDOVE_ENDPOINT}/`;
  return { page, run, join, visit: (view = '') => page.goto(root + view) };
}

const press = (page, name) => page.getByRole('button', { name }).first().click();
const follow = (page, name) => page.getByRole('link', { name, exact: true }).click();

module.exports = { open, press, follow };
