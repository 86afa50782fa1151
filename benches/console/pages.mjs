// Measures the console: an idle broker's startup and memory, every page's load time in a large cluster, and the effect of
// stalled stream readers on another client. benches/RESULTS.md has the method and the results.
//
//     CAIRN_BIN=target/release node benches/console/pages.mjs [TOPICS [GROUPS]]

import { readFileSync, statSync } from "node:fs";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { Cluster, eventually, launchBrowser } from "../../tests/console/harness.js";

const [topics = 10_000, groups = 5_000] = process.argv.slice(2).map(Number);
const PARTITIONS_PER_TOPIC = 10;
const ROUNDS = 7;
const STALLED_READERS = 100;

/** @param {number[]} values */
const median = (values) => values.toSorted((left, right) => left - right)[values.length >> 1];

/** @param {() => Promise<unknown>} work */
async function milliseconds(work) {
  const started = performance.now();
  await work();
  return performance.now() - started;
}

/**
 * Runs `work` for each index, 24 at a time.
 * @param {string} label
 * @param {number} count
 * @param {(index: number) => Promise<unknown>} work
 */
async function repeat(label, count, work) {
  let next = 0;
  const worker = async () => {
    while (next < count) {
      if (next % 1000 === 0) console.error(`${label}: ${next} of ${count}`);
      await work(next++);
    }
  };
  await Promise.all(Array.from({ length: 24 }, worker));
}

async function idleBroker() {
  const cluster = new Cluster({ brokers: 1 });
  /** @param {number | undefined} id */
  const resident = (id) => (Number(/VmRSS:\s*(\d+)/.exec(readFileSync(`/proc/${id}/status`, "utf8"))?.[1]) / 1024).toFixed(1);
  const log = `${cluster.directory}/broker-1.log`;
  const starts = [];
  for (let round = 0; round <= ROUNDS; round++) {
    await cluster.kill(1);
    const known = round === 0 ? 0 : statSync(log).size;
    const start = async () => {
      cluster.start(1);
      while (!readFileSync(log).includes("is ready", known)) await sleep(1);
    };
    starts.push(await milliseconds(start));
  }
  await sleep(6000);
  const id = cluster.processes.get(1)?.pid;
  const idle = resident(id);
  for (const path of ["?diagnose=true", "topics", "groups", "events"]) await (await fetch(`${cluster.url(1)}/console/${path}`)).text();
  console.log(`startup: ${starts[0].toFixed(0)} ms with a new directory, then a median of ${median(starts.slice(1)).toFixed(0)} ms`);
  console.log(`resident: ${idle} MiB idle, ${resident(id)} MiB after four pages`);
  await cluster.stop();
}

/** @param {Cluster} cluster */
async function fill(cluster) {
  /** @param {number} index */
  const broker = (index) => (index % 3) + 1;
  const shape = { partitions: PARTITIONS_PER_TOPIC, replication_factor: 3 };
  await repeat("topics", topics, (index) => cluster.api("POST topics", { name: `topic-${index}`, ...shape }, broker(index)));
  await repeat("groups", groups, (index) => {
    const offsets = Array.from({ length: PARTITIONS_PER_TOPIC }, (_, partition) => ({
      topic: `topic-${index % topics}`,
      partition,
      offset: 0,
    }));
    return cluster.api(`PUT groups/group-${index}/offsets`, { offsets }, broker(index));
  });
  const records = Array.from({ length: 1000 }, (_, index) => ({
    key: { text: `key-${index}` },
    value: { json: { index, text: "x".repeat(900) } },
  }));
  for (let count = 0; count < 30; count++) await cluster.api("POST topics/topic-0/records", { records });
  await eventually("all replicas are in sync", async () => (await cluster.api("GET cluster")).degraded_partitions === 0, 600);
}

/** @param {Cluster} cluster */
async function pages(cluster) {
  const topic = "topics/topic-0";
  const paths = [
    ...["", "events", "brokers", "reassignments", "topics", `topics?offset=${topics - 50}`, "topics?search=99"],
    ...[topic, `${topic}/settings`, `${topic}/records`, `${topic}/records?filter=absent`],
    ...["groups", "groups?search=99", "group?name=group-0", "group?name=group-0&to=end", "transactions", "users", "acls", "quotas"],
  ];
  const browser = await launchBrowser();
  const page = await browser.newPage();
  // Each load is measured alone, without the refresh that the previous page started.
  await page.addInitScript("window.fetch = () => new Promise(() => {})");
  const results = new Map(paths.map((path) => [path, /** @type {number[][]} */ ([])]));
  const diagnoses = [];
  for (let round = 0; round < ROUNDS; round++) {
    for (const [path, times] of results) {
      const response = await page.goto(`${cluster.url(1)}/console/${path}`);
      if (!response?.ok() || (await page.locator(".notice:visible").count()) > 0)
        throw new Error(`${path}: ${await page.innerText("main")}`);
      const timing = JSON.parse(await page.evaluate("JSON.stringify(performance.getEntriesByType('navigation')[0])"));
      times.push([timing.loadEventStart, timing.responseEnd - timing.requestStart]);
    }
    // An earlier diagnosis is reused for three seconds.
    await sleep(3000);
    diagnoses.push(await milliseconds(() => cluster.api("GET cluster/health")));
  }
  await browser.close();
  console.log("page, median load, slowest load, median response of the broker (ms)");
  for (const [path, times] of results) {
    const [loads, responses] = [0, 1].map((column) => times.map((time) => time[column]));
    const figures = [median(loads), Math.max(...loads), median(responses)].map((time) => time.toFixed(0).padStart(6));
    console.log(`/console/${path}`.padEnd(48), ...figures);
  }
  console.log(`a new diagnosis, which the overview requests after loading: median ${median(diagnoses).toFixed(0)} ms`);
}

/** @param {Cluster} cluster */
async function stalledReaders(cluster) {
  const [host, port] = cluster.address("http", 1).split(":");
  const probe = async () => {
    const times = [];
    for (let count = 0; count < 100; count++) {
      const produce = () => cluster.api("POST topics/topic-0/records", { records: [{ partition: 0 }] });
      times.push(await milliseconds(() => produce().then(() => cluster.api("GET topics/topic-0/records?from=-1&partitions=0"))));
    }
    return median(times);
  };
  const ratios = [];
  for (let round = 0; round < 3; round++) {
    const alone = await probe();
    const readers = Array.from({ length: STALLED_READERS }, () => connect(Number(port), host).pause());
    for (const reader of readers) reader.write("GET /api/v1/topics/topic-0/stream HTTP/1.1\r\nHost: localhost\r\n\r\n");
    // The streams stall once they have filled the sockets' buffers.
    await sleep(15_000);
    ratios.push((await probe()) / alone);
    for (const reader of readers) reader.destroy();
    await sleep(1000);
  }
  console.log(
    `produce and read beside ${STALLED_READERS} stalled streams, divided by alone: ${ratios.map((ratio) => ratio.toFixed(2)).join(", ")}`,
  );
}

await idleBroker();
const cluster = new Cluster({});
try {
  await cluster.startAll();
  await fill(cluster);
  await pages(cluster);
  await stalledReaders(cluster);
} finally {
  await cluster.stop();
}
