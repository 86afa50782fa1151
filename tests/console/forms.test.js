// The rules that every form follows, on three real brokers behind a proxy with a path prefix. Each test creates what it needs.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Cluster, eventually, launchBrowser } from "./harness.js";
import { createPage, fillDialog, inspectPage, MARKUP } from "./inspection.js";
import { startProxy } from "./proxy.js";

/** @typedef {Record<string, string>} Fields The values of a dialog's fields, by the start of their labels. */
/** @typedef {import("playwright-core").Locator} Locator */

const cluster = new Cluster({ brokers: 3 });
cluster.flags = () => ["--offsets-topic-partitions=3"];
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {import("playwright-core").Page} */
let page;
/** @type {Awaited<ReturnType<typeof startProxy>>} */
let proxy;

/** @param {string} path */
const open = (path) => page.goto(`${proxy.url}/console/${path}`);
/** @param {string | RegExp} text */
const see = (text) => page.getByText(text).filter({ visible: true }).first().waitFor();
/** @param {string} name */
const button = (name) => page.getByRole("button", { name, exact: true });
/** @param {string} name */
const settingRow = (name) => page.getByRole("row").filter({ has: page.getByText(name, { exact: true }) });
/** @type {(label: string, fields: Fields, scope?: Locator) => Promise<unknown>} */
const submit = (label, fields, scope) => Promise.all([page.waitForEvent("load"), fillDialog(page, label, fields, scope)]);
/** @param {string} topic */
const partitionOf = async (topic) => (await cluster.api(`GET topics/${topic}`)).partitions[0];
/** @type {(topic: string, name: string) => Promise<string>} */
const settingOf = async (topic, name) => (await cluster.api(`GET topics/${topic}`)).settings.find((found) => found.name === name).value;
/** @type {(name: string, from: string, more?: object) => Promise<unknown>} */
const deploy = (name, from, more) => cluster.api(`PUT functions/default/${name}`, { from, to: ["output"], jq: ".", start: "end", ...more });

/**
 * Creates a topic with one partition, three replicas and this many records of one key.
 * @param {string} name
 * @param {number} [count]
 * @param {Fields} [settings]
 */
async function createTopic(name, count = 0, settings = {}) {
  await cluster.api("POST topics", { name, partitions: 1, replication_factor: 3, settings });
  const records = Array.from({ length: count }, () => ({ key: "key", value: "1" }));
  if (count > 0) await cluster.api(`POST topics/${name}/records`, { records });
}

/**
 * Declines the question that an action causes, checks that no error follows, and returns the question.
 * @param {() => Promise<unknown>} action
 * @returns {Promise<string>}
 */
async function decline(action) {
  const declined = page.waitForEvent("dialog").then((question) => question.dismiss().then(() => question.message()));
  const [message] = await Promise.all([declined, action()]);
  await page.locator("form[aria-busy=true]").waitFor({ state: "detached" });
  assert.deepEqual(await page.locator("form [role=alert]:not([hidden])").allTextContents(), []);
  return message;
}

/**
 * Submits a dialog, closes it, and returns its error.
 * @param {string} label
 * @param {Fields} fields
 * @returns {Promise<string>}
 */
async function errorOf(label, fields) {
  await fillDialog(page, label, fields);
  const error = await page.getByRole("dialog").getByRole("alert").innerText();
  await page.keyboard.press("Escape");
  return error;
}

/**
 * Submits a dialog, and returns the message of the page that follows.
 * @param {string} label
 * @param {Fields} fields
 * @param {Locator} [scope]
 * @returns {Promise<string>}
 */
async function outcomeOf(label, fields, scope) {
  await submit(label, fields, scope);
  return page.locator("#toast:not(:empty)").innerText();
}

/**
 * Like `outcomeOf`, for a button without a dialog.
 * @param {string} label
 * @returns {Promise<string>}
 */
async function outcomeOfButton(label) {
  await Promise.all([page.waitForEvent("load"), button(label).click()]);
  return page.locator("#toast:not(:empty)").innerText();
}

before(async () => {
  await cluster.startAll();
  await createTopic("output");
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

test("a setting that deletes records counts them and asks, and cancelling is no error", async () => {
  await createTopic("clicks", 5);
  for (const [name, Value] of Object.entries({ "retention.ms": "30", "retention.bytes": "1", "cleanup.policy": "compact" })) {
    const previous = await settingOf("clicks", name);
    await open("topics/clicks/settings");
    assert.match(
      await decline(() => fillDialog(page, "Change", { Value }, settingRow(name))),
      /^Permanently delete .*\d records? of topic/,
    );
    assert.equal(await settingOf("clicks", name), previous);
  }
  await cluster.api("PATCH topics/clicks", { set: { "retention.ms": "-1" } });
  await cluster.api("PATCH topic-defaults", { set: { "retention.ms": "1" }, allow_data_loss: true });
  await open("topics/clicks/settings");
  const reset = () => settingRow("retention.ms").getByRole("button", { name: "Reset" }).click();
  assert.match(await decline(reset), /5 records/);
  page.once("dialog", (question) => question.accept());
  await reset();
  await see("Note: the change deletes");
  await cluster.api("PATCH topic-defaults", { reset: ["retention.ms"] });
});

test("a move shows the current replicas, and asks before it lowers their number", async () => {
  await createTopic("ledger");
  const { replicas } = await partitionOf("ledger");
  const move = { Topic: "ledger", Partition: "0", Target: "2" };
  await open("reassignments");
  assert.match(await decline(() => fillDialog(page, "Move partition", move)), /ledger\/0 has 3 replicas.* keep 1 /);
  await see(`Current replicas: ${replicas.join(", ")}.`);
  await inspectPage(page, "move-partition");
  assert.deepEqual((await partitionOf("ledger")).replicas, replicas);
  await page.keyboard.press("Escape");
  page.once("dialog", (question) => question.accept());
  assert.equal(await outcomeOf("Move partition", move), "The reassignment has started.");
  await eventually("one replica is left", async () => assert.deepEqual((await partitionOf("ledger")).replicas, [2]));
});

test("deleting a topic names what uses it", async () => {
  await createTopic("orders");
  await createTopic("carts");
  await cluster.api(`PUT groups/${encodeURIComponent(MARKUP)}/offsets`, { reset: { to: "end", topics: ["orders"] } });
  await cluster.api("PUT groups/unrelated/offsets", { reset: { to: "end", topics: ["carts"] } });
  await deploy("totals", "orders");
  await deploy("checkout", "carts", { to: ["orders"] });
  const table = cluster.run(`table create sales --from orders --to file://${cluster.directory}/sales --format raw`);
  assert.deepEqual(await once(table, "exit"), [0, null]);
  await eventually("the queue has a position", async () => {
    await cluster.api("POST queues/packing/receive", { topics: ["orders"], wait_ms: 100 });
    return (await cluster.api("GET queues?topic=orders")).total === 1;
  });
  await open("topics/orders");
  await cluster.api("POST topics/orders/records", { records: [{ value: "written after the page has loaded" }] });
  await button("Delete topic").click();
  await page.locator("#details").waitFor();
  assert.deepEqual(await page.locator("#details p").allTextContents(), [
    "Records: up to 1",
    `Groups with offsets in it: ${MARKUP}`,
    "Queues that read it: packing",
    "Functions that read it: default/totals",
    "Tables that read it: default/sales",
    "Functions that write to it: default/checkout",
  ]);
  await inspectPage(page, "delete-topic");
});

test("a second click during a slow reload produces nothing", async () => {
  await createTopic("once");
  await open("topics/once/records");
  // Playwright would wait for the reload, so the page itself clicks again.
  await page.evaluate(() =>
    addEventListener("beforeunload", () => setTimeout(() => document.querySelector("dialog[open] .primary").click(), 300)),
  );
  await page.route("**/console/topics/once/records", (route) => sleep(2000).then(() => route.continue()), { times: 1 });
  await submit("Produce", { Value: "one" });
  assert.equal((await partitionOf("once")).high_watermark, 1);
});

test("a tombstone is named, and never replaces a typed value", async () => {
  await createTopic("profiles");
  await open("topics/profiles/records");
  assert.match(await errorOf("Produce", { Key: "ada", Value: "kept", "Format of the value": "null" }), /A tombstone has no value/);
  await submit("Produce", { Value: "", "Format of the value": "null (tombstone)" });
  const { records } = await cluster.api("GET topics/profiles/records?partitions=0");
  assert.deepEqual(
    records.map((record) => record.value),
    [null],
  );
});

test("a reset applies only the preview that matches its fields and the group's offsets", async () => {
  const commit = (offset) => cluster.api("PUT groups/billing/offsets", { offsets: [{ topic: "invoices", partition: 0, offset }] });
  await createTopic("invoices", 9);
  await commit(2);
  await open("group?name=billing&to=end");
  await see("skips 7");
  await page.getByLabel("Reset to").fill("beginning");
  assert.equal(await button("Apply reset").count(), 0);

  await open("group?name=billing&to=end");
  await commit(1);
  await button("Apply reset").click();
  await see("offset in invoices/0 has moved");
  assert.equal((await cluster.api("GET groups/billing/offsets"))[0].committed, 1);
  await open("group?name=billing&to=1");
  await button("Apply reset").click();
  await see("Nothing changed.");
});

test("an open dialog neither overwrites a newer function nor revives a deleted one", async () => {
  const deployOpenDialog = async () => {
    await page.getByRole("dialog").getByRole("button", { name: "Deploy version" }).click();
    await see("The function has changed");
  };
  await createTopic("views");
  await deploy("count", "views");
  await open("functions/default/count");
  await button("Deploy version").click();
  await deploy("count", "views", { jq: ".newer" });
  await deployOpenDialog();
  assert.equal((await cluster.api("GET functions/default/count")).code.jq, ".newer");

  await page.reload();
  await button("Deploy version").click();
  await once(cluster.run("function delete count"), "exit");
  await deployOpenDialog();
  await assert.rejects(cluster.api("GET functions/default/count"), /NOT_FOUND/);
});

test("a new version asks before it drops an environment variable", async () => {
  await createTopic("alerts");
  await deploy("notify", "alerts", { env: { TOKEN: "secret", REGION: "eu" } });
  await open("functions/default/notify");
  assert.match(await decline(() => fillDialog(page, "Deploy version", { Environment: "REGION=us" })), /variables TOKEN\?$/);
  assert.equal((await cluster.api("GET functions/default/notify")).version, 1);
});

test("a function is deleted with its group", async () => {
  await createTopic("visits");
  await deploy("old", "visits");
  await open("functions/default/old");
  assert.equal(await outcomeOf("Delete function", { Type: "old" }), "The function was deleted.");
  await assert.rejects(cluster.api("GET functions/default/old"), /NOT_FOUND/);
  await assert.rejects(cluster.api("GET groups/cairn-function-old"), /UNKNOWN_GROUP/);
});

test("a deletion that overlaps another change of its pool does not report a group that it has deleted", async () => {
  /** @param {string} path */
  const isGone = async (path) => (await page.request.get(`${cluster.url(1)}/api/v1/${path}`)).status() === 404;
  await createTopic("races");
  await deploy("other", "races");
  for (const delay of [0, 10, 20, 40, 80, 160]) {
    await deploy("raced", "races");
    const deletion = page.request.delete(`${cluster.url(1)}/api/v1/functions/default/raced`);
    await eventually("the definition is deleted", () => isGone("functions/default/raced"));
    await sleep(delay);
    // Either change may fence the other.
    await cluster.api("DELETE functions/default/other/pause").catch(() => {});
    const note = (await deletion).headers()["cairn-note"];
    assert.equal(note === undefined, await isGone("groups/cairn-function-raced"), note);
  }
});

test("a request without an effect is not reported as a success", async () => {
  await createTopic("same", 0, { "retention.ms": "1d" });
  await open("reassignments");
  const Target = (await partitionOf("same")).replicas.join(", ");
  const outcomes = { move: await outcomeOf("Move partition", { Topic: "same", Partition: "0", Target }) };
  await open("topics/same/settings");
  outcomes.setting = await outcomeOf("Change", { Value: "24h" }, settingRow("retention.ms"));
  await open("topics/same");
  outcomes.partitions = await outcomeOf("Add partitions", { New: "1" });
  assert.equal(await outcomeOf("Add partitions", { New: "2" }), "The partitions were added.");
  await deploy("same", "same");
  await open("functions/default/same");
  outcomes.version = await outcomeOf("Deploy version", {});
  // A refresh would replace the button once the function is paused.
  await page.route("**/same/pause", (route) => cluster.api("PUT functions/default/same/pause").then(() => route.continue()), { times: 1 });
  outcomes.pause = await outcomeOfButton("Pause");
  await open("brokers");
  await page.route("**/cluster/elections", (route) => route.fulfill({ json: [] }), { times: 1 });
  outcomes.election = await outcomeOfButton("Elect preferred leaders");

  await eventually("the queue exists", () => cluster.api("POST queues/idle/receive", { topics: ["same"], wait_ms: 100 }));
  await open("queue?name=idle");
  outcomes.queue = await outcomeOf("Change settings", {});
  assert.equal(await outcomeOf("Change settings", { One: "share.delivery.count.limit=7" }), "The settings were changed.");

  await open("schemas");
  assert.equal(await outcomeOf("Register schema", { Subject: "same-value", Schema: '"int"' }), "The schema is registered.");
  assert.equal(await outcomeOf("Add version", { Schema: '"long"' }), "The schema is registered.");
  outcomes.schema = await outcomeOf("Add version", { Schema: '"int"' });
  assert.deepEqual(outcomes, Object.fromEntries(Object.keys(outcomes).map((name) => [name, "Nothing changed."])));
});

test("a change is reported although a load balancer then reads from a broker that lags", async (context) => {
  const route = "**/api/v1/topics/balanced";
  context.after(() => page.unroute(route));
  await createTopic("balanced");
  const response = await page.request.get(`${cluster.url(2)}/api/v1/topics/balanced`);
  assert.ok(response.ok());
  await page.route(route, (request) => (request.request().method() === "GET" ? request.fulfill({ response }) : request.continue()));
  await open("topics/balanced/settings");
  assert.equal(await outcomeOf("Change", { Value: "30d" }, settingRow("retention.ms")), "The setting was changed.");
});

test("deploying an unchanged function is a change if it creates a topic", async () => {
  await createTopic("repaired");
  await deploy("repair", "repaired");
  await cluster.api("DELETE topics/repair-dead-letters?allow_data_loss=true");
  await open("functions/default/repair");
  assert.equal(await outcomeOf("Deploy version", {}), "The function is deployed.");
  await cluster.api("GET topics/repair-dead-letters");
});

test("a slow request's error survives refreshes and the closing of its dialog", async (context) => {
  const refreshed = () => page.waitForResponse("**/console/functions/default/slow");
  const route = "**/api/v1/functions/default/slow{,/pause}";
  context.after(() => page.unroute(route));
  await createTopic("delays");
  await deploy("slow", "delays");
  await page.route(route, async (request) => {
    // The first refresh has been applied once the second one arrives.
    await refreshed().then(refreshed);
    await request.fulfill({ status: 503, json: { detail: "the coordinator has moved" } });
  });
  const deployAndClose = () => fillDialog(page, "Deploy version", {}).then(() => button("Cancel").click());
  for (const action of [() => button("Pause").click(), deployAndClose]) {
    await open("functions/default/slow");
    await action();
    await see("the coordinator has moved");
  }
});

test("a slip is explained in the user's terms, and the other fields keep their text", async () => {
  await createTopic("slips");
  await open("reassignments");
  await fillDialog(page, "Move partition", { Topic: "slips" });
  assert.equal(await page.locator("dialog[open] input:invalid").getAttribute("name"), "partition");
  await page.keyboard.press("Escape");
  assert.match(await errorOf("Move partition", { Partition: "7" }), /^topic slips has no partition 7: it has 1/);
  await assert.rejects(cluster.api("DELETE reassignments/slips/0"), /slips\/0 is not being reassigned/);
  await open("topics/slips/records");
  assert.match(await errorOf("Produce", { Value: "{a: 1}", "Format of the value": "JSON" }), /^The value is not valid JSON/);
  await open("brokers/x");
  await see('the URL has "x" where it needs a number');
});

test("a new topic can be compacted", async () => {
  await open("topics");
  const fields = { Name: "state", Cleanup: "compact", Settings: "cleanup.policy=delete" };
  assert.match(await errorOf("Create topic", fields), /another cleanup.policy/);
  await submit("Create topic", { Settings: "segment.ms=1h" });
  assert.deepEqual([await settingOf("state", "cleanup.policy"), await settingOf("state", "segment.ms")], ["compact", "3600000"]);
});

test("a new user's name cannot end in a space, and a stored one keeps working", async (context) => {
  const secure = new Cluster({ brokers: 1, secure: true });
  context.after(() => secure.stop());
  const path = join(secure.directory, "security/broker-1/bootstrap.json");
  const bootstrap = JSON.parse(readFileSync(path, "utf8"));
  bootstrap.users["old "] = bootstrap.users.admin;
  writeFileSync(path, JSON.stringify(bootstrap));
  await secure.startAll();
  await secure.api("PATCH users/old%20", { password: "another password" });
  await secure.api("POST session", { user: "old ", password: "another password" });

  await page.goto(`${secure.url(1)}/console/users`);
  await page.getByLabel("User").fill("admin");
  await page.getByLabel("Password").fill(secure.password);
  await page.keyboard.press("Enter");
  assert.match(await errorOf("Create user", { Name: "bob ", Password: "a long password" }), /"bob " starts or ends with a space/);
  assert.equal(await outcomeOf("Delete", { Type: "old" }, page.getByRole("row").filter({ hasText: "old" })), "The user was deleted.");
});
