// The schema registry's pages and decoded records, on one real broker behind a proxy with a path prefix. The tests build on each other.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, afterEach, before, test } from "node:test";
import { Cluster, launchBrowser } from "./harness.js";
import { createPage, fillDialog, inspectDialog, inspectPage, MARKUP } from "./inspection.js";
import { startProxy } from "./proxy.js";

const cluster = new Cluster({ brokers: 1 });
let browser;
let page;
let proxy;

const open = (path) => page.goto(`${proxy.url}/console/${path}`);
const see = (text) => page.getByText(text).filter({ visible: true }).first().waitFor();
const inspect = (name) => inspectPage(page, name);
const follow = (role, name) => Promise.all([page.waitForEvent("load"), page.getByRole(role, { name, exact: true }).click()]);
const submit = (label, fields) => Promise.all([page.waitForEvent("load"), fillDialog(page, label, fields)]);
const record = (name, ...fields) => JSON.stringify({ type: "record", name, fields });
const order = (type, ...more) => record("Order", { name: "id", type }, { name: "buyer", type: "Customer" }, ...more);

before(async () => {
  await cluster.startAll();
  await cluster.api("POST topics", { name: "orders" });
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

test("register versions, and see a conflict and the difference", async () => {
  await open("schemas");
  await see("There are no subjects yet.");
  await submit("Register schema", { Subject: "shop/customer", Schema: record("Customer", { name: "name", type: "string" }) });
  await open("schemas");
  await submit("Register schema", { Subject: "orders-value", Schema: order("int"), References: "Customer=shop/customer:1" });
  await fillDialog(page, "Add version", { Schema: order("long", { name: "note", type: "string" }) });
  await page
    .getByRole("alert")
    .getByText(/note.*default/)
    .waitFor();
  await inspect("schema-conflict");
  await page.keyboard.press("Escape");
  await submit("Add version", { Schema: order("long", { name: "note", type: "string", default: "" }) });
  await see("Changes from version 1 to 2");
  assert.match(await page.locator("del").textContent(), /"int"/);
  await inspect("subject");
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name: "Download" }).click()]);
  assert.equal(JSON.parse(readFileSync(await download.path(), "utf8")).fields.length, 3);
  await page.locator("select[name=version]").selectOption("1");
  await page.getByLabel("Compare with").selectOption("2");
  await follow("button", "Show");
  assert.match(await page.locator("del").textContent(), /"int"/);
  await follow("link", "shop/customer, version 1");
  await see("orders-value, version 2");
});

test("produce with the topic's schema by default, and search the decoded records", async () => {
  await cluster.api("POST topics/orders/records", { records: [{ value: { base64: "AAAAA+f/" } }] });
  await open("topics/orders/records");
  const Value = `{"id": 9223372036854775807, "buyer": {"name": ${JSON.stringify(MARKUP)}}}`;
  await inspectDialog(page, "Produce", "produce");
  await submit("Produce", { Key: "first", Value });
  for (const summary of await page.locator(".record summary").all()) await summary.click();
  await see("Not decoded with schema 999");
  await inspect("records-decoded");
  await open(`topics/orders/records?filter=854775807&condition=${encodeURIComponent(".id > 9223372036854775806")}`);
  await page.locator(".record summary").click();
  assert.match(await page.locator("pre.value").textContent(), /^\{\n {2}"id": 9223372036854775807,\n {2}"buyer"/);
  await follow("link", "schema 3");
  await page.getByRole("heading", { name: /^Version 2/ }).waitFor();
});

test("configure and delete a subject whose name is markup", async () => {
  await open("schemas");
  await submit("Register schema", { Subject: MARKUP, Format: "PROTOBUF", Schema: 'syntax = "proto3"; message Click { string url = 1; }' });
  await submit("Change", { Level: "NONE" });
  await submit("Add version", { Format: "JSON", Schema: JSON.stringify({ title: MARKUP }) });
  await submit("Reset", {});
  await see("Compatibility: BACKWARD");
  await submit("Delete version", { Type: "2" });
  await see("message Click");
  await page.locator("select[name=version]").selectOption("2");
  await follow("button", "Show");
  await inspect("subject-with-markup");
  await submit("Delete subject", { Type: MARKUP });
  await page.getByLabel("Show deleted subjects").check();
  await see(MARKUP);
  await inspect("subjects");
  await follow("link", MARKUP);
  await submit("Delete subject permanently", { Type: MARKUP });
  await open("schemas?deleted=true");
  assert.deepEqual(await page.locator("td > a").allTextContents(), ["orders-value", "shop/customer"]);
});
