// The queue pages on one real broker, behind a proxy with a path prefix. The tests build on each other.

import assert from "node:assert/strict";
import { after, afterEach, before, test } from "node:test";
import { Cluster, eventually, launchBrowser } from "./harness.js";
import { createPage, fillDialog, inspectPage, MARKUP } from "./inspection.js";
import { startProxy } from "./proxy.js";

const cluster = new Cluster({ brokers: 1 });
cluster.flags = () => ["--offsets-topic-partitions=3"];
let browser;
let page;
let proxy;

const open = (path) => page.goto(`${proxy.url}/console/${path}`);
const see = (text) => page.getByText(text).filter({ visible: true }).first().waitFor();
const inspect = (name) => inspectPage(page, name);
const follow = (name) => Promise.all([page.waitForEvent("load"), page.getByRole("main").getByRole("link", { name, exact: true }).click()]);
const submit = (label, fields) => Promise.all([page.waitForEvent("load"), fillDialog(page, label, fields)]);
const post = (queue, action, body) => cluster.api(`POST queues/${encodeURIComponent(queue)}/${action}`, body);

/** Waits until the page shows these numbers of waiting, unfinished and dead records, and of workers. */
const seeTotals = (...totals) =>
  eventually(`the totals are ${totals}`, async () => assert.deepEqual(await page.locator("#totals dd").allTextContents(), totals));

/** Locks exactly `count` records, and returns their receipts. */
async function receive(queue, topic, count) {
  const receipts = [];
  await eventually(`${queue} delivers ${count} records`, async () => {
    const { records } = await post(queue, "receive", {
      topics: [topic],
      limit: count - receipts.length,
      wait_ms: 1000,
      worker: MARKUP.slice(0, 64),
    });
    receipts.push(...records.map((record) => record.receipt));
    return receipts.length === count;
  });
  return receipts;
}

async function createQueue(queue, topic) {
  await cluster.api("POST topics", { name: topic, partitions: 1 });
  await cluster.api(`POST topics/${topic}/records`, { records: Array.from({ length: 20 }, (_, index) => ({ value: `job-${index}` })) });
  const set = { "share.redelivery.backoff.ms": "0", "share.record.lock.duration.ms": "1h" };
  await cluster.api(`PATCH queues/${encodeURIComponent(queue)}/settings`, { set });
}

before(async () => {
  await cluster.startAll();
  proxy = await startProxy(cluster);
  browser = await launchBrowser();
  page = await createPage(browser);
});

afterEach(() => assert.deepEqual(proxy.strays, []));

after(async () => {
  await browser?.close();
  proxy?.stop();
  await cluster.stop();
});

test("a queue's page follows its records, and links to the one that fails", async () => {
  await open("queues");
  await see("There are no queues yet.");
  await createQueue("thumbnails", "uploads");
  const [accepted, rejected, released, held] = await receive("thumbnails", "uploads", 4);
  await follow("thumbnails");
  // A record in its first delivery still counts as waiting.
  await seeTotals("20", "0", "0", "1");
  await post("thumbnails", "acknowledge", { accept: [accepted], reject: [rejected], release: [released] });
  await post("thumbnails", "acknowledge", { release: await receive("thumbnails", "uploads", 1), accept: [held] });
  await seeTotals("16", "1", "1", "1");
  await see("(2 of 5 deliveries)");
  await inspect("queue");
  await follow("offset 2");
  assert.match(await page.locator(".record summary").first().textContent(), /job-2/);
});

test("change the settings, and see why a value is rejected", async () => {
  await open("queue?name=thumbnails");
  await fillDialog(page, "Change settings", { One: "share.delivery.count.limit=never" });
  await page.getByRole("alert").getByText("share.delivery.count.limit").waitFor();
  await page.keyboard.press("Escape");
  await submit("Change settings", { One: "share.delivery.count.limit=7" });
  await see("after delivery 7 fails");
});

test("list, search and delete a queue whose name is markup", async () => {
  const names = () => page.locator("#list td:first-child > a").allTextContents();
  await createQueue(MARKUP, "mail");
  await cluster.api(`PATCH queues/${encodeURIComponent(MARKUP)}/settings`, { set: { "share.session.timeout.ms": "10s" } });
  await post(MARKUP, "acknowledge", { accept: await receive(MARKUP, "mail", 3) });
  await open("topics/mail/queues");
  assert.deepEqual(await names(), [MARKUP]);
  await open("queues");
  await page.getByRole("row").filter({ hasText: MARKUP }).getByText("no workers").waitFor();
  await inspect("queues");
  await page.getByRole("searchbox").fill("<IMG");
  await eventually("the search applies", async () => assert.deepEqual(await names(), [MARKUP]));
  await follow(MARKUP);
  await seeTotals("17", "0", "0", "0");
  await inspect("queue-with-markup");
  await submit("Delete queue", { Type: MARKUP });
  await see("The queue was deleted.");
  assert.deepEqual(await names(), ["thumbnails"]);
});

test("dead jobs are listed, discarded after a question, and redriven", async () => {
  const seeJobs = (...offsets) => {
    const expected = offsets.map((offset) => `invoices/0, offset ${offset}`);
    const links = page.locator("#list td:first-child > a");
    return eventually(`the dead jobs are ${offsets}`, async () => assert.deepEqual(await links.allTextContents(), expected));
  };
  const press = (name) => Promise.all([page.waitForEvent("load"), page.getByRole("button", { name, exact: true }).first().click()]);
  await createQueue("billing", "invoices");
  await post("billing", "acknowledge", { reject: await receive("billing", "invoices", 3) });
  await open("queue?name=billing");
  await follow("Dead jobs");
  await seeJobs(0, 1, 2);
  await inspect("queue-dead-jobs");
  const question = new Promise((resolve) => page.once("dialog", (dialog) => dialog.accept().then(() => resolve(dialog.message()))));
  await press("Discard");
  assert.equal(await question, "Permanently delete 1 dead job?");
  await seeJobs(1, 2);
  await follow("invoices/0, offset 1");
  assert.match(await page.locator(".record summary").first().textContent(), /job-1/);
  await open("queue/dead-jobs?name=billing");
  await press("Redrive all");
  await see("There are no dead jobs.");
  await open("queue?name=billing");
  await eventually("no job is dead", async () => assert.equal(await page.locator("#totals dd").nth(2).textContent(), "0"));
});
