// Records, topics, groups, brokers and mirrors on three real brokers, first healthy and then in an outage. The browser reaches the
// console only through a proxy with a path prefix. The tests build on each other.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, afterEach, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Cluster, eventually, launchBrowser } from "./harness.js";
import { createPage, inspectPage, MARKUP, NARROW, WIDE } from "./inspection.js";
import { startProxy } from "./proxy.js";

const STALE = "This page may be out of date.";
const cluster = new Cluster({});
cluster.flags = () => ["--offsets-topic-partitions=3"];
let browser;
let page;
let proxy;
let load;
let isLoaded = true;

const button = (name) => page.getByRole("button", { name, exact: true });
const row = (text) => page.getByRole("row").filter({ hasText: text });
const open = (path) => page.goto(`${proxy.url}/console/${path}`);
const see = (text) => page.getByText(text).filter({ visible: true }).first().waitFor();
const names = () => page.locator("#list td:first-child > a").allTextContents();
const inspect = (name) => inspectPage(page, name);
const produce = (topic, length, record) =>
  cluster.api(`POST topics/${topic}/records`, { records: Array.from({ length }, (_, index) => record(index)) });
const follow = (name) => Promise.all([page.waitForEvent("load"), page.getByRole("main").getByRole("link", { name, exact: true }).click()]);

/** Checks that a phone shows every lag column without scrolling sideways. */
async function assertLagFitsPhone() {
  await page.setViewportSize(NARROW);
  const edges = await page.evaluate(() =>
    [...document.querySelectorAll("th")]
      .filter((cell) => cell.textContent.startsWith("Lag"))
      .map((cell) => cell.getBoundingClientRect().right),
  );
  assert.ok(edges.length > 0 && edges.every((edge) => edge > 0 && edge <= NARROW.width - 16), `the columns end at ${edges}`);
  await page.setViewportSize(WIDE);
}

async function runLoad() {
  for (let order = 1000; isLoaded; await sleep(500)) {
    const record = () => ({
      key: `customer-${++order % 97}`,
      value: { json: { order, total: 19.99, paid: order % 3 > 0, items: ["box"] } },
    });
    // Writes fail during the outage.
    await produce("orders", 10, record).catch(() => {});
  }
}

before(async () => {
  await cluster.startAll();
  await cluster.api("POST topics", { name: "orders", partitions: 6 });
  await cluster.api("POST topics", { name: "clicks", partitions: 3, settings: { "retention.ms": "12h", "retention.bytes": "1GiB" } });
  await cluster.api("POST topics", { name: "customers", settings: { "cleanup.policy": "compact" } });
  await produce("clicks", 1, () => ({ key: "needle", value: { json: { [MARKUP]: MARKUP } } }));
  for (let count = 0; count < 6; count++) await produce("clicks", 10_000, (index) => ({ key: `visitor-${index}`, value: "/products" }));
  for (const group of ["audit-1", "audit-2", "audit-3"]) {
    const reset = { to: "0", topics: group === "audit-2" ? ["orders", "clicks"] : ["orders"] };
    await eventually("a commit succeeds", () => cluster.api(`PUT groups/${group}/offsets`, { reset }));
  }
  const address = cluster.address("grpc", 1);
  cluster.run(`mirror orders customers --source ${address} --target ${address} --prefix east. --name east --commit-interval 2s`);
  cluster.run("consume orders --group billing");
  load = runLoad();
  proxy = await startProxy(cluster);
  browser = await launchBrowser();
  page = await createPage(browser);
});

afterEach(() => assert.deepEqual(proxy.strays, []));

after(async () => {
  isLoaded = false;
  await browser?.close();
  proxy?.stop();
  await cluster.stop();
  await load;
});

test("a search continues by itself, and its JSON can be copied and downloaded", async () => {
  // The broker may finish at once, so the test restarts the first page's search and holds its continuation.
  await open("topics/clicks/records");
  const rest = (await page.locator("#records").getAttribute("data-next")).replace("filter=", "filter=NEEDLE").replaceAll("&", "&amp;");
  await page.route(/records\?filter=absent$/, async (route) => {
    const text = await (await route.fetch()).text();
    const body = text
      .replace(/data-next="[^"]*"/, `data-next="${rest}"`)
      .replace(/data-passed="\d+" data-remaining="\d+"/, 'data-passed="50" data-remaining="59951"');
    await route.fulfill({ body, contentType: "text/html" });
  });
  await page.route(/before=/, () => {}, { times: 1 });
  await open("topics/clicks/records?filter=absent");
  await see("Searched 50 of 60,001 offsets.");
  assert.equal(await page.getByText("No record matches.").isVisible(), false);
  await inspect("records-search");
  await button("Stop").click();
  await button("Show more").click();
  await see("1 record, newest first. Searched all");

  await open("topics/clicks/records?filter=NEEDLE");
  await see("1 record, newest first. Searched all 60,001 offsets.");
  await page.locator(".record summary").click();
  assert.deepEqual(await page.locator("pre :is(.json-name, .json-string)").allTextContents(), Array(2).fill(JSON.stringify(MARKUP)));
  await button("Copy").last().click();
  await see("Copied.");
  assert.deepEqual(JSON.parse(await page.evaluate(() => navigator.clipboard.readText())), { [MARKUP]: MARKUP });
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name: "Download" }).last().click()]);
  assert.equal(readFileSync(await download.path(), "utf8"), JSON.stringify({ [MARKUP]: MARKUP }));
});

test("the live tail stays in view, pauses for an open record and skips a backlog", async () => {
  const first = page.locator(".record summary").first();
  await open("topics/clicks/records?from=beginning");
  await button("Live tail").click();
  await produce("clicks", 1, () => ({ value: "first arrival" }));
  await first.getByText("first arrival").click();
  await see("Paused while a record is open.");
  await produce("clicks", 10_000, (index) => ({ partition: 0, value: `burst ${index}` }));
  await first.getByText("first arrival").click();
  await first.getByText("burst 9999").waitFor();
  await see("It has skipped records to keep up.");
  await produce("clicks", 60, (index) => ({ partition: 0, value: `later ${index}` }));
  const { y } = await first.getByText("later 59").boundingBox();
  assert.ok(y > 0 && y < WIDE.height);
  await open("topics/orders/records");
  await page.locator(".record summary").nth(2).click();
  await inspect("records");
});

test("topics sort by their usage, and hide the internal ones", async () => {
  await open("topics");
  await row("east.orders").waitFor();
  await row("12 hours, 1 GiB per partition").waitFor();
  assert.ok(
    Number(
      await row(/^orders/)
        .locator("td")
        .nth(3)
        .textContent(),
    ) > 0,
  );
  await follow("Size");
  assert.equal((await names())[0], "clicks");
  assert.ok(!(await names()).some((name) => /^(__|cairn-)/.test(name)));
  await inspect("topics");
  await page.getByLabel("Show internal topics").check();
  for (const name of ["__consumer_offsets", "cairn-mirror-east"]) await row(name).waitFor();
  await follow("Size");
  assert.equal((await names()).at(-1), "clicks");
  await follow("clicks");
  await inspect("topic");
  await follow("Groups");
  assert.deepEqual(await names(), ["audit-2"]);
  await row("70,062").waitFor();
  await inspect("topic-groups");
});

test("groups show their lag by topic, their owners and a chart, also on a phone", async () => {
  await open("groups");
  await follow("Lag in records");
  // Groups with members come first.
  assert.deepEqual((await names()).slice(0, 2), ["billing", "audit-2"]);
  await assertLagFitsPhone();
  await inspect("groups");
  await follow("audit-2");
  assert.deepEqual(await page.locator("#topics a").allTextContents(), ["clicks", "orders"]);
  await see("no owner");
  await assertLagFitsPhone();
  await open("group?name=billing");
  await row(/orders \/ 5.*127\.0\.0\.1/).waitFor();
  await page.locator(".chart svg").waitFor();
  await assertLagFitsPhone();
  await inspect("group");
});

test("a broker has a page, which reports a drain that cannot work", async () => {
  await open("brokers");
  await inspect("brokers");
  await follow("Broker 2");
  for (const name of ["Data directories", "Disk load"]) {
    await page.getByRole("group", { name }).getByRole("row").filter({ hasText: "data-2" }).waitFor();
  }
  // A row of the heaviest topics has rates instead of a size.
  await row(/^clicks.*iB/)
    .filter({ hasNotText: "B/s" })
    .waitFor();
  await inspect("broker");
  await button("Drain").click();
  await page.getByLabel("to confirm").fill("2");
  await page.keyboard.press("Enter");
  await see("The drain did not start.");
});

test("a mirror shows its lag", async () => {
  await open("mirrors");
  await see("running");
  await row(/east\.orders\d/).waitFor();
  await assertLagFitsPhone();
  await inspect("mirrors");
});

test("without a quorum, every page is marked and missing data is unknown", async () => {
  await cluster.api("POST topics", { name: "scratch", partitions: 3, replication_factor: 1 });
  await produce("scratch", 3, (partition) => ({ partition }));
  await cluster.api("PUT groups/audit-1/offsets", { reset: { to: "0", topics: ["scratch"] } });
  await open("topics/orders/settings");
  // Neither broker may live to fence the other.
  for (const id of [2, 3]) cluster.processes.get(id).kill("SIGSTOP");
  await Promise.all([cluster.kill(2), cluster.kill(3)]);
  // The page has no live region, and is not reloaded.
  await see(STALE);
  for (const [name, path, expected] of [
    ["overview", "", /The cluster has an outage.*writes fail.*1 of 3.*Throughput\s*unknown/s],
    ["topics", "topics", /orders\s+6 unwritable\s+\d offline\s+unknown\s+unknown/],
    ["topic", "topics/orders", /Size of one replica\s+unknown\s+Records\/s\s+unknown/],
    ["records", "topics/orders/records", /cannot confirm its offsets|partitions are offline/],
    ["topic-groups", "topics/orders/groups", /no report from brokers 2, 3\./],
    ["settings", "topics/orders/settings", /7 days/],
    ["groups", "groups", /coordinators are not available/],
    ["group", "group?name=billing", /lag and members are unknown|Lag in records\s+unknown/],
    ["brokers", "brokers", /unreachable/],
    ["broker", "brokers/2", /unreachable.*broker 2 is down.*Uptime\s+unknown/s],
    ["mirrors", "mirrors", /east\s+(unknown|stale)/],
    ["transactions", "transactions", /coordinators are not available/],
    ...["events", "reassignments", "users", "acls", "quotas", "tiering"].map((path) => ["", path, /./]),
  ]) {
    await open(path);
    await see(STALE);
    await eventually(`/${path} shows the outage`, async () => assert.match(await page.innerText("main"), expected), 30);
    const isGrey = () => {
      const grey = getComputedStyle(document.querySelector(".account span")).color;
      return [...document.querySelectorAll(".good")].every((element) => getComputedStyle(element).color === grey);
    };
    assert.ok(await page.evaluate(isGrey), `/${path} shows green`);
    if (name) await inspect(`outage-${name}`);
  }
});

test("with a quorum again, only the offline partition is unknown", async () => {
  await open("topics");
  cluster.start(2);
  await page.getByText(STALE).waitFor({ state: "detached" });
  await row(/^orders.*under-replicated/).waitFor();
  await row(/^scratch.*1 offline/).waitFor();
  await open("topics/scratch/records");
  await see("These partitions are offline, so their records are not shown");
  await see("2 records, newest first.");
  await inspect("offline-records");
  await eventually("the group has a coordinator", async () => (await open("group?name=audit-1")).ok());
  await row(/^scratchunknown/).waitFor();
  await row(/^orders\d/).waitFor();
  await inspect("offline-group");
});

test("a page notices that its own broker has died", async () => {
  await open("topics");
  cluster.start(3);
  await row(/^orders.*healthy/).waitFor();
  await cluster.kill(1);
  await see("This page is out of date: broker 1, which serves this console, does not respond.");
});
