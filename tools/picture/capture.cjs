// Plays the demo's story up to the conflict, and saves the page as the README's picture. `make` runs this.

const path = require('node:path');
const { test } = require('node:test');
const { openDemo, press } = require('../../tests/console/harness.cjs');

test('the picture of a conflict', async (t) => {
  const { page } = await openDemo(t, { viewport: { width: 1240, height: 1100 } });
  for (const step of ['Split the network', 'Change the cart on both sides', 'Heal the network']) await press(page, step);
  await page.getByRole('button', { name: 'Resolve the conflict' }).blur();
  await page.screenshot({ path: path.join(__dirname, '../../src/docs/console.png') });
});
