// The record browser on three real brokers. Each test has its own topic.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { Cluster, eventually, launchBrowser } from "./harness.js";
import { createPage, inspectPage } from "./inspection.js";

const cluster = new Cluster({});
const START_MS = Date.parse("2026-01-31T09:30:00Z");
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {import("playwright-core").Page} */
let page;

/** @param {string} name */
const button = (name) => page.getByRole("button", { name, exact: true });
/** @param {string} name */
const link = (name) => page.getByRole("link", { name, exact: true });
/** @param {string} name */
const field = (name) => page.getByRole("search").getByLabel(name, { exact: true });
/** @param {string | RegExp} text */
const see = (text) => page.getByText(text).filter({ visible: true }).first().waitFor();
const keys = () => page.locator("pre.key").allTextContents();
const status = () => page.locator("#progress").innerText();
const settle = () => page.locator("#stop:not([hidden]), #progress:empty").first().waitFor({ state: "detached" });
/** @type {(start: number, end: number) => string[]} */
const numbers = (start, end) => Array.from({ length: end - start }, (_, index) => String(start + index));
/** @type {(topic: string, records: object[]) => Promise<unknown>} */
const produce = (topic, records) => cluster.api(`POST topics/${topic}/records`, { records });
/** @type {(topic: string) => Promise<number[]>} */
const leaders = async (topic) => (await cluster.api(`GET topics/${topic}`)).partitions.map((partition) => partition.leader);

/**
 * @param {string} name
 * @param {number} partitions
 * @param {object[]} records
 * @param {object} [more] Further fields of the topic.
 */
async function create(name, partitions, records, more = {}) {
  await cluster.api("POST topics", { name, partitions, settings: { "retention.ms": "-1" }, ...more });
  if (records.length > 0) await produce(name, records);
}

/**
 * @param {string} topic
 * @param {string} [query]
 */
async function open(topic, query = "") {
  await page.goto(`${cluster.url(1)}/console/topics/${topic}/records${query}`);
  await settle();
}

/**
 * Submits the form, and returns the keys that it finds.
 * @param {string} topic
 * @param {Record<string, string>} fields
 */
async function select(topic, fields) {
  await open(topic);
  for (const [name, value] of Object.entries(fields)) await field(name).fill(value);
  await Promise.all([page.waitForURL("**/records?*"), button("Show").click()]);
  await settle();
  return keys();
}

async function showAll() {
  while (await button("Show more").isVisible()) {
    await button("Show more").click();
    await settle();
  }
  return keys();
}

/** @param {import("playwright-core").Locator} target */
async function download(target) {
  const [file] = await Promise.all([page.waitForEvent("download"), target.click()]);
  return [file.suggestedFilename(), readFileSync(await file.path(), "utf8")];
}

before(async () => {
  await cluster.startAll();
  browser = await launchBrowser();
  page = await createPage(browser);
  page.setDefaultTimeout(30_000);
});

after(async () => {
  await browser?.close();
  await cluster.stop();
});

test("reading from a time merges uneven partitions without gaps", async () => {
  const partition = (/** @type {number} */ index) => (index % 11 === 0 ? 1 : index > 200 && index % 2 ? 2 : 0);
  const records = numbers(0, 300).map((key, index) => ({
    key,
    value: index % 3 ? "hay" : "needle",
    partition: partition(index),
    timestamp_ms: START_MS + 1000 * index,
  }));
  await create("uneven", 4, records);
  assert.deepEqual(await select("uneven", { From: "2026-01-31 09:31" }), numbers(60, 110));
  assert.deepEqual(await showAll(), numbers(60, 300));
  await select("uneven", { From: "2026-01-31 09:31", Search: "needle" });
  const needles = numbers(60, 300).filter((key) => Number(key) % 3 === 0);
  assert.deepEqual(await showAll(), needles);
  assert.equal(await status(), "80 records, oldest first. Searched all 240 selected offsets.");
});

test("a search finds text however JSON spells it", async () => {
  await create("spelling", 1, [
    { key: "escaped", value: String.raw`{"name": "M\u00fcller"}` },
    { key: "compact", value: '{"product":"rope","id":"order-17"}' },
  ]);
  assert.deepEqual(await select("spelling", { Search: "Müller" }), ["escaped"]);
  assert.deepEqual(await select("spelling", { Search: "order-17 " }), ["compact"]);
  assert.deepEqual(await select("spelling", { Search: '"product": "rope"' }), ["compact"]);
  assert.deepEqual(await select("spelling", { Search: "Muller" }), []);
  await see("No record matches.");
});

test("a key search lists the key's records, and points out pasted white space", async () => {
  const others = numbers(0, 3000).map((key) => ({ key: `ada-${key}`, value: "ada" }));
  await create("keyed", 3, [{ key: "ada", value: "old" }, { key: '{"id":7,"shop":"a"}', value: "by JSON" }, ...others]);
  await produce("keyed", [{ key: "ada", value: "new" }, { key: "ada" }]);
  const values = () => page.locator(".record summary > :last-child").allTextContents();
  await select("keyed", { Key: "ada" });
  assert.deepEqual(await values(), ["null (tombstone)", "new", "old"]);
  assert.equal(await status(), "3 records, newest first. Searched all 3,004 offsets.");
  await inspectPage(page, "records-key");
  await select("keyed", { Key: "ada", From: "beginning" });
  assert.deepEqual(await values(), ["old", "new", "null (tombstone)"]);
  await select("keyed", { Key: '{"shop": "a", "id": 7}' });
  assert.deepEqual(await values(), ["by JSON"]);
  assert.deepEqual(await select("keyed", { Key: "ada " }), []);
  await link("Search without it").click();
  await see("3 records, newest first.");
});

test("a long header is complete, or marked and downloadable", async () => {
  const trace = `${"a".repeat(190)}\n  second line`;
  const long = "b".repeat(20_000);
  await create("headers", 1, [
    { key: "short", headers: [{ key: "trace", value: trace }] },
    { key: "long", headers: [{ key: "dump", value: long }] },
    { key: "many", headers: numbers(0, 101).map((key) => ({ key, value: key })) },
  ]);
  await open("headers", "?from=beginning");
  const records = page.locator(".record");
  for (const summary of await records.locator("summary").all()) await summary.click();
  assert.equal(await records.nth(0).locator("dd").innerText(), trace);
  assert.equal(await link("Download headers").count(), 2);
  assert.match(await records.nth(1).locator("dd").innerText(), /b… \(shown in part\)$/);
  const [name, text] = await download(link("Download headers").first());
  assert.deepEqual([name, JSON.parse(text)], ["0-1-headers.json", [{ key: "dump", value: { text: long } }]]);
  await see("101, the first 100 shown");
  await inspectPage(page, "records-headers");
});

test("Copy and Download give the stored text, and JSON is a .json file", async () => {
  const key = "first\r\nsecond\r";
  const value = '{\r\n\t"a":1}';
  await create("exact", 1, [{ key, value }]);
  await open("exact");
  await page.locator(".record summary").click();
  const clipboard = () => page.evaluate(() => navigator.clipboard.readText());
  await button("Copy").first().click();
  await see("Copied.");
  assert.equal(await clipboard(), key);
  // A page without HTTPS has no clipboard API.
  await page.evaluate(() => Object.assign(navigator.clipboard, { writeText: undefined }) && undefined);
  await button("Copy").last().click();
  assert.equal(await clipboard(), value);
  assert.deepEqual(await download(link("Download").first()), ["0-0-key.bin", key]);
  assert.deepEqual(await download(link("Download").last()), ["0-0-value.json", value]);
});

test("an Avro record downloads decoded, and a search reports one that it cannot decode", async () => {
  await create("encoded", 1, []);
  const schema = JSON.stringify({ type: "record", name: "Order", fields: [{ name: "id", type: "int" }] });
  const registered = await cluster.client?.post(`${cluster.url(1)}/subjects/encoded-value/versions`, { data: { schema } });
  assert.ok(registered?.ok());
  await produce("encoded", [{ value: { base64: "AAAAA+f/" } }, { value: { json: { id: 7 }, schema: "latest" } }]);
  await open("encoded", "?condition=.id==7");
  assert.match(await status(), /^1 record, newest first. Searched 2 offsets. .* because offset 0 of partition 0 cannot be decoded/);
  await page.locator(".record summary").click();
  assert.deepEqual(await download(link("Download decoded")), ["0-1-decoded-value.json", '{"id":7}']);
  assert.deepEqual(await download(link("Download")), ["0-1-value.bin", "\0\0\0\0\x01\x0e"]);
  await inspectPage(page, "records-undecoded");
});

test("a record's link opens and marks it, or explains that it is deleted", async () => {
  const records = numbers(0, 80).map((key) => ({ key, value: { json: { order: key } }, partition: 1 }));
  await create("linked", 2, records);
  await open("linked");
  await page.locator(".record summary").nth(9).click();
  await Promise.all([page.waitForURL("**/records?*"), link("Link to this record").click()]);
  assert.deepEqual(await page.locator(".record[open] pre.key").allTextContents(), ["70"]);
  assert.deepEqual(await page.locator(".record[aria-current] pre.key").allTextContents(), ["70"]);
  await inspectPage(page, "records-linked");
  await cluster.api("DELETE topics/linked/partitions/1/records?before=75");
  await page.reload();
  await see("Offset 70 of partition 1 has been deleted, by retention or on request. The partition now starts at offset 75.");
  assert.deepEqual(await keys(), numbers(75, 80));
  assert.equal(await page.locator(".record[open]").count(), 0);
});

test("a mistake marks its field and keeps the others", async () => {
  const records = numbers(0, 12).map((key, index) => ({ key, value: "kept", partition: index < 10 ? 0 : 1 }));
  await create("slips", 3, records);
  for (const [name, value, message] of [
    ["From", "yesterday", "From cannot be “yesterday”."],
    ["From", "17:48", "From needs a date before the time"],
    ["From", "17:48:00", "From needs a date before the time"],
    ["From", "group:absent", "From names a group that does not exist."],
    ["Partitions", "x", "Partitions cannot be “x”."],
    ["Condition", ".amount > x", "The condition is invalid"],
    ["Partitions", "1,7", "slips has no partition 7. Its last partition is 2."],
  ]) {
    await select("slips", { Search: "kept", [name]: value });
    await see(message);
    assert.equal(await page.locator("[aria-invalid=true]").inputValue(), value);
    assert.equal(await field("Search").inputValue(), "kept");
  }
  await inspectPage(page, "records-mistake");
  assert.deepEqual(await select("slips", { From: "8" }), ["8", "9"]);
  await see("There is no committed record at or after offset 8 in partitions 1, 2.");
});

test("after the live tail, Show more returns every older record once", async () => {
  const records = (/** @type {number} */ start, /** @type {number} */ end) =>
    numbers(start, end).map((key) => ({ key, partition: Number(key) % 2, timestamp_ms: START_MS + Number(key) }));
  await create("tailed", 2, records(0, 120));
  // The tail keeps the first page, replaces it, and drops its oldest rows.
  let end = 120;
  for (const [query, batches] of Object.entries({ "": [3], "?from=beginning": [3], "?": [200, 200, 200, 200] })) {
    await open("tailed", query);
    await button("Live tail").click();
    for (const count of batches) {
      await produce("tailed", records(end, end + count));
      end += count;
      await eventually("the tail shows the records", async () => (await keys()).includes(String(end - 1)), 30);
      await eventually("the tail shows the other partition", async () => (await keys()).includes(String(end - 2)), 30);
    }
    await button("Live tail").click();
    await see("The live tail is off.");
    assert.ok((await keys()).length < Math.min(end, 800));
    const shown = (await showAll()).toSorted((left, right) => Number(left) - Number(right));
    assert.deepEqual(shown, numbers(0, end));
  }
});

test("the live tail loses and repeats no record in a failover", async (context) => {
  await create("failover", 3, []);
  const victim = Math.max(...(await leaders("failover")));
  context.after(async () => {
    cluster.start(victim);
    const isInSync = (/** @type {{isr: number[]}} */ partition) => partition.isr.length === 3;
    await eventually("the broker is back", async () => (await cluster.api("GET topics/failover")).partitions.every(isInSync));
  });
  await open("failover");
  await button("Live tail").click();
  for (const key of numbers(0, 60)) {
    if (key === "20") await cluster.kill(victim);
    // A retry may store a record twice, so the log decides what the tail must show.
    await eventually("a write succeeds", () => produce("failover", [{ key, partition: Number(key) % 3 }]));
  }
  /** @type {{partition: number, key: {text: string}}[]} */
  const stored = [];
  let position = "from=beginning";
  await eventually("the log has returned every key", async () => {
    const { records, cursor } = await cluster.api(`GET topics/failover/records?${position}`);
    stored.push(...records);
    position = `cursor=${cursor}`;
    return new Set(stored.map((record) => record.key.text)).size === 60;
  });
  await eventually("the tail has caught up", async () => (await keys()).length >= stored.length);
  const shown = (await keys()).reverse();
  for (const index of [0, 1, 2]) {
    const expected = stored.filter((record) => record.partition === index).map((record) => record.key.text);
    assert.deepEqual(
      shown.filter((key) => Number(key) % 3 === index),
      expected,
    );
  }
  await see("Live, newest first.");
});

test("an offline partition is named, and a search does not claim to have covered it", async () => {
  const records = numbers(0, 3).map((key) => ({ key, value: `value-${key}`, partition: Number(key) }));
  await create("fragile", 3, records, { replication_factor: 1 });
  const offline = (await leaders("fragile")).indexOf(3);
  await cluster.kill(3);
  await eventually("the partition is offline", async () => (await leaders("fragile"))[offline] === null);
  const notice = `These partitions are offline, so their records are not shown: ${offline}.`;
  assert.deepEqual(await select("fragile", { Search: `value-${offline}` }), []);
  await see(notice);
  assert.equal(
    await status(),
    "0 records, newest first. Searched 2 offsets. The list may be incomplete, because some partitions are offline.",
  );
  assert.equal(await page.getByText("No record matches.").isVisible(), false);
  await inspectPage(page, "records-offline");
  assert.equal((await select("fragile", { From: "beginning", Partitions: "0-2" })).length, 2);
  await see(notice);
  await select("fragile", { Partitions: String(offline) });
  await see(notice);
  assert.equal(await field("Partitions").inputValue(), String(offline));
});
