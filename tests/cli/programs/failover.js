// Writes with ioredis through Sentinel and through Cluster. The arguments are the nodes' ports.

const assert = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

const nodes = process.argv.slice(2).map((port) => ({ host: "127.0.0.1", port: Number(port) }));
// The number of pipelined writes in a round, and of rounds before the failure and after it.
const [PIPELINED, ROUNDS] = [3, 30];

setTimeout(() => process.exit(1), 60_000);
let failed = false;
process.stdin.once("data", () => (failed = true));
let starting = 2;

// A healthy node may have forwarded the write to the failed one. Any other error that the library does not handle fails the test.
async function setKey(store, key) {
  for (;;) {
    try {
      return await store.set(key, key);
    } catch (error) {
      if (!error.message.startsWith("UNKNOWN")) throw error;
    }
  }
}

async function write(kind, store, primary) {
  store.on("error", () => {});
  await store.ping();
  const node = async () => (await primary().info("server")).match(/ringdove_node:.*/)[0];
  const first = await node();
  const keys = [];
  let longest = 0;
  for (let round = 1, after = 0; after < ROUNDS; round++) {
    after += failed;
    const start = performance.now();
    const batch = Array.from({ length: PIPELINED }, (_, at) => `js-${kind}:${round}:${at}`);
    for (const reply of await Promise.all(batch.map((key) => setKey(store, key)))) assert.equal(reply, "OK");
    longest = Math.max(longest, performance.now() - start);
    keys.push(...batch);
    if (round === ROUNDS && --starting === 0) console.log("ready");
    await sleep(20);
  }
  assert.notEqual(await node(), first);
  assert.deepEqual(await Promise.all(keys.map((key) => store.get(key))), keys);
  assert.deepEqual((await primary().keys(`js-${kind}:*`)).sort(), keys.sort());
  return `ioredis, ${kind}: ${(longest / 1000).toFixed(2)} s`;
}

async function main() {
  const sentinel = new Redis({ sentinels: nodes, name: "ringdove", connectTimeout: 1000, socketTimeout: 1000, sentinelCommandTimeout: 1000 });
  const cluster = new Redis.Cluster(nodes, { redisOptions: { connectTimeout: 1000, socketTimeout: 1000 } });
  const onlyPrimary = () => {
    assert.equal(cluster.nodes("master").length, 1);
    return cluster.nodes("master")[0];
  };
  const results = await Promise.all([write("Sentinel", sentinel, () => sentinel), write("Cluster", cluster, onlyPrimary)]);
  console.log([...results, "all well"].join("\n"));
  process.exit(0);
}

main();
