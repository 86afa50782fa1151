// Drives the console in Chromium against three real brokers with TLS, passwords and ACLs. The tests build on each other.
// SCREENSHOTS names the directory for a picture of every page.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { callAll } from "./grpc.js";
import { Cluster, eventually, launchBrowser } from "./harness.js";
import { createPage, fillDialog, inspectDialog, inspectPage, MARKUP } from "./inspection.js";
import { startProxy } from "./proxy.js";

// The link rate keeps a reassignment in progress long enough to see it.
const cluster = new Cluster({ secure: true, linkRate: 3_000_000 });
let browser;
let page;
let load;
let isLoaded = true;

const button = (name, scope = page) => scope.getByRole("button", { name, exact: true });
const row = (text) => page.getByRole("row").filter({ hasText: text });
const open = (path, id = 1) => page.goto(`${cluster.url(id)}/console/${path}`);
const see = (text) => page.getByText(text).filter({ visible: true }).first().waitFor();
const text = (value) => ({ text: value });
const attempt = (...details) => fillDialog(page, ...details);
const inspect = (name) => inspectPage(page, name);

async function logIn(user, password) {
  await page.getByLabel("User").fill(user);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
}

/** Submits a dialog, and waits for the page that follows its success. */
async function submit(...details) {
  await Promise.all([page.waitForEvent("load"), attempt(...details)]);
}

/** Produces at a varying rate through all brokers, and lets a group follow in steps. */
async function runLoad() {
  for (let step = 0; isLoaded; step++) {
    const order = (index) => ({ key: text(`customer-${index % 97}`), value: { json: { order: step * 1000 + index, total: 19.99 } } });
    const records = Array.from({ length: Math.round(150 + 90 * Math.sin(step / 25)) }, (_, index) => order(index));
    // A test kills a broker, so requests may fail.
    await cluster.api("POST topics/payments/records", { records }, (step % 2) + 1).catch(() => {});
    if (step % 60 === 0) await cluster.api("PUT groups/ledger/offsets", { reset: { to: "2s", topics: ["payments"] } }).catch(() => {});
    await sleep(250);
  }
}

before(async () => {
  await cluster.startAll();
  await cluster.api("POST topics", { name: "payments", partitions: 12 });
  load = runLoad();
  browser = await launchBrowser();
  page = await createPage(browser);
});

after(async () => {
  isLoaded = false;
  await load;
  await browser?.close();
  await cluster.stop();
});

test("a login leads to the requested page and works on every broker", async () => {
  await open("groups");
  await logIn("admin", "wrong");
  await see("the user name or the password is wrong");
  await inspect("login");
  await logIn("admin", cluster.password);
  await page.getByRole("heading", { name: "Groups" }).waitFor();
  await open("reassignments", 3);
  await see("through broker 3");
  await see("No replica is moving.");
});

test("create, search and configure a topic", async () => {
  await open("topics");
  await attempt("Create topic", { Name: MARKUP });
  await page.getByRole("dialog").getByRole("alert").waitFor();
  await inspect("create-topic");
  await page.keyboard.press("Escape");
  await submit("Create topic", { Name: "orders", Partitions: "3", Settings: "retention.ms=86400000" });
  await page.waitForURL("**/topics/orders");
  assert.equal(await page.locator(".map td .leader").count(), 3);
  assert.equal(await page.locator(".map td .replica").count(), 9);
  await page.getByRole("link", { name: "Settings" }).click();
  await submit("Change", { Value: "2h" }, page.getByRole("row").nth(1));
  await row(/2 hours\s*7200000/).waitFor();
  await inspect("settings");
  await open("topics");
  await page.getByRole("searchbox").fill("ORD");
  await row("payments").waitFor({ state: "detached" });
  assert.match(page.url(), /search=ORD/);
  await row("orders").waitFor();
});

test("produce, seek, filter and tail records", async () => {
  await open("topics/orders/records");
  await see("No records at this position.");
  const value = '{"id":18446744073709551617,"items":[{"sku":"box","count":2}]}';
  await submit("Produce", { Key: "first", Partition: "0", Value: value, "Format of the value": "JSON", Headers: "source=console" });
  await page.locator(".record", { hasText: "first" }).locator("summary").click();
  assert.match(await page.locator("pre.value").textContent(), /^\{\n {2}"id": 18446744073709551617,\n/);
  await see("source");

  await button("Live tail").click();
  const records = [
    { partition: 0, key: text("binary"), value: { base64: "AAH/Q2Fpcm4=" } },
    { partition: 0, key: text(MARKUP), value: text(MARKUP), headers: [{ key: MARKUP, value: text(MARKUP) }] },
  ];
  await cluster.api("POST topics/orders/records", { records }, 2);
  await page.locator(".record").nth(2).waitFor();
  for (const index of [0, 1]) await page.locator(".record summary").nth(index).click();
  assert.match(await page.locator("pre.value").nth(1).textContent(), /^0000 {2}00 01 ff 43 .* \.\.\.Cairn/);
  const hostile = await page.locator(".record").first().locator("code").allTextContents();
  assert.deepEqual(hostile, Array(6).fill(MARKUP));
  await page.evaluate(() => scrollTo(0, 0));
  await inspect("records-with-markup");

  const keys = async (fields) => {
    await open("topics/orders/records");
    for (const [name, value] of Object.entries(fields)) await page.getByLabel(name, { exact: true }).fill(value);
    await Promise.all([page.waitForURL("**/records?*"), button("Show").click()]);
    await button("Stop").waitFor({ state: "hidden" });
    return page.locator("pre.key").allTextContents();
  };
  assert.deepEqual(await keys({ From: "1", Partitions: "0" }), ["binary", MARKUP]);
  assert.deepEqual(await keys({ From: "1h" }), ["first", "binary", MARKUP]);
  assert.deepEqual(await keys({ From: "2200-01-01" }), []);
  assert.deepEqual(await keys({ Search: "CONSOLE" }), ["first"]);
  assert.deepEqual(await keys({ Condition: ".items[].count > 2" }), []);
  assert.deepEqual(await keys({ Condition: '.items[].count >= 2 and .items[0].sku == "box"' }), ["first"]);
  await inspect("records-condition");
  await open(`topics/orders/records?condition=${encodeURIComponent(MARKUP)}`);
  await see("The condition is invalid");
  await inspect("records-invalid-condition");
  await open("topics/payments/records?from=beginning&partitions=0");
  await button("Show more").click();
  assert.match(await page.locator(".record summary").nth(50).textContent(), /offset 50/);
});

test("reset a group after a preview", async () => {
  const committed = async () => (await cluster.api("GET groups/billing/offsets"))[0].committed;
  await cluster.api("PUT groups/billing/offsets", { reset: { to: "end", topics: ["orders"] } });
  await open("groups");
  await page.getByRole("link", { name: "billing" }).click();
  await page.getByLabel("Reset to").fill("beginning");
  await button("Preview").click();
  await see("reads 3 again");
  await inspect("group-reset");
  assert.equal(await committed(), 3);
  await button("Apply reset").click();
  await see("The offsets were reset.");
  assert.equal(await committed(), 0);
  await open("groups");
  const cells = await row("billing").getByRole("cell").allInnerTexts();
  assert.match(cells.join("|"), /^billing\|Empty\|0\|3\|(\d+m )?[1-9]?\ds\|/);
  // This member never commits. A later test finds it stuck, which takes 45 s.
  await cluster.api("PUT groups/shipping/offsets", { reset: { to: "0", topics: ["orders"] } });
  await callAll(cluster, "Groups/Heartbeat", { 1: "shipping", 2: "packer", 6: 600_000, 7: 600_000, 8: "orders" });
});

test("markup in names and client ids stays text", async () => {
  await cluster.api(`PUT groups/${encodeURIComponent(MARKUP)}/offsets`, { reset: { to: "0", topics: ["orders"] } });
  await callAll(cluster, "Groups/Heartbeat", { 1: MARKUP, 2: MARKUP, 6: 600_000, 7: 600_000, 8: "orders" }, MARKUP);
  await open("groups");
  await inspect("groups-with-markup");
  await page.getByRole("link", { name: MARKUP }).click();
  assert.equal(await page.locator("h1").textContent(), MARKUP);
  assert.equal(await page.locator("#members td").first().textContent(), MARKUP + MARKUP);
  await inspect("group-with-markup");
  await callAll(cluster, "Groups/Leave", { 1: MARKUP, 2: MARKUP });
  await attempt("Delete group", { Type: "something else" });
  await see("The text does not match.");
  await page.keyboard.press("Escape");
  await submit("Delete group", { Type: MARKUP });
  await see("The group was deleted.");

  await callAll(cluster, "Transactions/FindCoordinator", { 1: MARKUP });
  await eventually("the transactional id exists", async () => {
    await callAll(cluster, "Transactions/InitProducer", { 1: MARKUP, 2: 60_000 });
    return (await cluster.api("GET transactions")).total === 1;
  });
  for (const [name, path] of [
    ["transactions", "transactions"],
    ["events", "events?search=group"],
    ["not-found", `topics/${encodeURIComponent(MARKUP)}`],
  ]) {
    await open(path);
    await see("<img src=x");
    await inspect(name);
  }
});

test("another origin cannot use the browser's login", async () => {
  // Another broker's port is a foreign origin, and the browser sends it the same cookie.
  const context = await browser.newContext({ ignoreHTTPSErrors: true, bypassCSP: true, storageState: await page.context().storageState() });
  const foreign = await context.newPage();
  await foreign.goto(`${cluster.url(2)}/livez`);
  const target = `${cluster.url(1)}/api/v1/cluster/elections`;
  const [response] = await Promise.all([
    foreign.waitForResponse(target),
    foreign.evaluate(
      (action) => document.body.appendChild(Object.assign(document.createElement("form"), { method: "post", action })).submit(),
      target,
    ),
  ]);
  assert.equal(response.status(), 403);
  await context.close();
});

test("a reassignment shows its progress and can be cancelled", async () => {
  await cluster.api("POST topics", { name: "archive", replication_factor: 1 });
  const records = [{ value: text("x".repeat(900_000)) }];
  for (let count = 0; count < 60; count++) await cluster.api("POST topics/archive/records", { records });
  const [source] = (await cluster.api("GET topics/archive")).partitions[0].replicas;
  await open("reassignments");
  const move = { Topic: "archive", Partition: "0", Target: String((source % 3) + 1) };
  await submit("Move partition", move);
  await button("Cancel", row("archive")).click();
  await see("The reassignment was cancelled.");
  await see("No replica is moving.");
  await submit("Move partition", move);
  await row(/ [1-9]\d? %/).waitFor();
  await inspect("reassignments");
  await see("No replica is moving.");
  await open("topics/archive");
  await submit("Delete topic", { Type: "archive" });
  await page.waitForURL("**/console/topics");
  assert.equal(await row("archive").count(), 0);
});

test("create a user with an ACL and a quota", async () => {
  await open("users");
  await submit("Create user", { Name: "viewer", Password: "a long password" });
  await row("viewer").waitFor();
  await inspect("users");
  await open("acls");
  for (const [type, name] of [
    ["topic", "orders"],
    ["group", "billing"],
  ]) {
    await submit("Create ACL", { Principal: "User:viewer", Operation: "read", "Resource type": type, "Resource name": name });
    await row(name).waitFor();
  }
  await submit("Create ACL", { Principal: "User:veiwer", Operation: "read", "Resource type": "topic", "Resource name": "typo" });
  await see('there is no user "veiwer"');
  await inspect("acls");
  await open("quotas");
  await submit("Set quota", { Name: "viewer", Quota: "consumer_byte_rate", Value: "1000000" });
  await row("consumer_byte_rate 1,000,000").waitFor();
  await inspect("quotas");
});

test("a user's page grants producing and consuming, and lists only that user's ACLs", async () => {
  await cluster.api("POST users", { name: "shop", password: "a long password" });
  await open("users");
  await page.getByRole("link", { name: "shop", exact: true }).click();
  await see("No ACL names this user.");
  await submit("Grant produce", { Topic: "shop-", Match: "prefixed" });
  await inspectDialog(page, "Grant consume", "user-grant");
  await submit("Grant consume", { Topic: "payments", Group: MARKUP });
  for (const acl of [/write.*topic with prefix shop-/, /read.*topic payments/, /read.*group .*<img src=x/]) await row(acl).waitFor();
  assert.equal(await page.locator("#list tbody tr").count(), 3);
  await inspect("user");
});

test("a stuck partition is named on the pages of its group and topic, and links to its record", async () => {
  const finding = () => page.locator("#findings .finding", { hasText: 'group "shipping" has stopped consuming' }).waitFor();
  await open("groups");
  await row("shipping").getByText("stuck").waitFor();
  await inspect("groups-stuck");
  await open("topics/orders");
  await finding();
  await open("topics/payments");
  assert.equal(await page.locator("#findings .finding", { hasText: "shipping" }).count(), 0);
  await open("group?name=shipping");
  await finding();
  await row("stuck").waitFor();
  await inspect("group-stuck");
  await row("stuck").getByRole("link", { name: "offset 0" }).click();
  assert.equal(await page.locator(".record[open][aria-current] pre.key").textContent(), "first");
  await callAll(cluster, "Groups/Leave", { 1: "shipping", 2: "packer" });
  await cluster.api("DELETE groups/shipping");
});

test("a killed broker appears as a finding, which clears after its restart", async () => {
  await open("");
  await see("The cluster is healthy");
  assert.equal(await page.locator(".chart svg").count(), 3);
  assert.notEqual(await page.locator(".chart strong").first().textContent(), "0");
  await inspect("overview");
  await cluster.kill(3);
  // The page is not reloaded.
  await page.locator(".finding", { hasText: "broker 3 is down" }).waitFor();
  await see("2 of 3");
  await inspect("overview-finding");
  await page.getByText("Read the entry for broker-down").click();
  await see("Stop no other broker. Read the end of its log");
  await inspect("overview-runbook");
  const overview = page;
  page = await page.context().newPage();
  await open("topics/payments");
  await page.locator(".map td .behind").first().waitFor();
  await inspect("topic-degraded");
  await open("brokers");
  await row("fenced").waitFor();
  await inspect("brokers-fenced");
  await page.getByRole("link", { name: "Broker 3" }).click();
  await see("broker 3 is down");
  await row(/payments 12 out of sync.*unknown/).waitFor();
  await inspect("broker-fenced");
  await page.close();
  page = overview;
  cluster.start(3);
  await page.locator(".finding", { hasText: "broker-down" }).waitFor({ state: "detached" });
  await see("The cluster is healthy");
});

test("a user with limited rights sees and does only what they allow", async () => {
  page = await createPage(browser);
  await open("", 2);
  await logIn("viewer", "a long password");
  await page.waitForURL("**/console/topics");
  assert.deepEqual(await page.locator(".sidebar nav a").allTextContents(), ["Topics", "Schemas", "Groups", "Queues"]);
  assert.equal(await page.getByRole("main").getByRole("button").count(), 0);
  await inspect("topics-limited");
  await open("brokers", 2);
  await page.getByRole("heading", { name: "Access denied" }).waitFor();
  await inspect("forbidden");
  for (const [list, only] of [
    ["topics", "orders"],
    ["groups", "billing"],
  ]) {
    await open(list, 2);
    assert.deepEqual(await page.locator("td:first-child > a").allTextContents(), [only]);
  }
  await open("topics/orders/records", 2);
  assert.equal(await page.locator(".record").count(), 3);
  assert.equal(await button("Produce").count(), 0);
  assert.equal(await page.getByRole("link", { name: "Settings" }).count(), 0);
  for (const path of [
    "topics/payments/records",
    "group?name=ledger",
    "events",
    "brokers",
    "brokers/1",
    "topics/payments/groups",
    "users",
    "user?name=viewer",
    "findings?about=Topics",
    "acls",
    "quotas",
  ]) {
    assert.equal((await open(path, 2)).status(), 403, path);
  }
  await button("Log out").click();
  await page.waitForURL("**/console/login");
  await open("topics", 2);
  await page.getByRole("heading", { name: "Log in" }).waitFor();
});

test("a login works below a path prefix, and during an outage", async (context) => {
  const proxy = await startProxy(cluster);
  context.after(proxy.stop);
  await Promise.all([cluster.kill(2), cluster.kill(3)]);
  await page.goto(`${proxy.url}/`);
  await logIn("admin", cluster.password);
  await see("The cluster has an outage");
  assert.equal(page.url(), `${proxy.url}/console/`);
  await button("Log out").click();
  await page.waitForURL(`${proxy.url}/console/login`);
  assert.deepEqual([await page.context().cookies(), proxy.strays], [[], []]);
});
