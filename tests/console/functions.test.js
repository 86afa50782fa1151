// The function pages on one real broker with a real worker, behind a proxy with a path prefix. The tests build on each other.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, afterEach, before, test } from "node:test";
import { Cluster, eventually, launchBrowser } from "./harness.js";
import { createPage, fillDialog, inspectDialog, inspectPage, MARKUP } from "./inspection.js";
import { startProxy } from "./proxy.js";

const SECRET = "hunter2";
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
const press = (name) => Promise.all([page.waitForEvent("load"), page.getByRole("button", { name, exact: true }).click()]);
const row = (name) => page.getByRole("row").filter({ has: page.getByRole("link", { name, exact: true }) });
const seeState = (name, state) => row(name).locator(".badge", { hasText: state }).waitFor();
const seeTexts = (locator, texts) =>
  eventually(`the page shows ${texts}`, async () => assert.deepEqual(await locator.allTextContents(), texts));
const produce = (topic, values) =>
  cluster.api(`POST topics/${topic}/records`, { records: values.map((json) => ({ partition: 0, value: { json } })) });

/** Checks that a record cannot reverse the text after it. */
const assertPrintable = async () => assert.ok(!(await page.locator("main").textContent()).includes("\u202e"));

/** Runs `cairn function` with the words of `line`, followed by arguments that may contain spaces. */
async function run(line, ...more) {
  const [code] = await once(cluster.run(`function ${line}`, ...more), "exit");
  assert.equal(code, 0, line);
}

before(async () => {
  await cluster.startAll();
  for (const name of ["orders", "big-orders", "users", "eu", "us"]) await cluster.api("POST topics", { name, partitions: 2 });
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

test("the list follows a function from its deployment until a worker has caught up", async () => {
  await open("functions");
  await see("There is no function that you may see.");
  await run(`deploy big --from orders --to big-orders --env TOKEN=${SECRET} --jq`, "select(.amount > 100)\n| {id, amount}");
  await produce("orders", [{ id: 1, amount: 50 }, { id: 2, amount: 500 }, "not an order"]);
  await seeState("big", "no worker");
  await seeTexts(row("big").locator(".number"), ["3", "0", "0"]);
  await open("");
  await see('pool "default" has functions and no worker');
  await open("functions");
  cluster.run("function worker --name host-1");
  await seeTexts(row("big").locator(".number"), ["0", "3", "1"]);
  await follow("big");
  await seeTexts(page.locator("#totals dd"), ["0", "3", "1", "1", "0", "0"]);
  await see("TOKEN");
  assert.ok(!(await page.content()).includes(SECRET));
  await inspect("function");
  await follow("big-dead-letters");
  await page.getByRole("heading", { name: "big-dead-letters" }).waitFor();
});

test("code, errors and log lines that are markup stay text", async () => {
  const code = `debug | if type == "string" then error(.) end # ${MARKUP}`;
  await run("deploy split --from users --to eu,us --route .region --on-error stop --jq", code);
  await produce("users", [{ region: "eu" }, `${MARKUP}\u001b[2J\u202e${"x".repeat(300)}`]);
  await run("deploy audit --from users --to us --pool billing --start end --jq .");
  await run("pause audit --pool billing");
  await open("functions");
  await seeState("split", "stopped");
  await seeState("audit", "paused");
  assert.match(await row("split").locator("p").textContent(), /<img src=x.*…$/);
  await inspect("functions");
  await page.getByRole("searchbox").fill("billing/");
  await seeTexts(page.locator("#list td:first-child > a"), ["audit"]);

  await open("functions/default/split");
  await see("The function has stopped");
  for (const region of ["#totals", "#definition", "#log"]) await page.locator(region).getByText("<img src=x").first().waitFor();
  await page.locator("#findings .finding", { hasText: "has stopped at a record" }).waitFor();
  await assertPrintable();
  await inspect("function-stopped");
  await follow("partition 0, offset 1");
  assert.match(await page.locator(".record summary").first().textContent(), /<img src=x/);
  await open("");
  await see('function "split" in pool "default" has stopped at a record');
  await assertPrintable();
  await inspect("overview-function");
});

test("a function's page follows a new version, and an unknown function is explained", async () => {
  await open("functions/default/split");
  await run("deploy split --from users --to eu,us --route .region --on-error skip --jq .");
  await seeTexts(page.locator("#totals dd"), ["0", "2", "1", "0", "1", "0"]);
  assert.equal(await page.locator("#totals .notice.critical").count(), 0);
  await open(`functions/default/${encodeURIComponent(MARKUP)}`);
  await see("pool default has no function");
  await inspect("function-unknown");
});

test("deploy, pause, correct and resume a function, and redrive its dead letters", async () => {
  const outputs = async () => (await cluster.api("GET topics/totals/records?partitions=0")).records.map((record) => record.value.text);
  for (const name of ["carts", "totals"]) await cluster.api("POST topics", { name, partitions: 1 });
  await produce("carts", [{ total: 5 }, { note: MARKUP }]);
  await open("functions");
  await inspectDialog(page, "Deploy function", "function-deploy");
  const fields = { Name: "sum", Input: "carts", Start: "beginning", Output: "totals", Code: ".total // error(.note)" };
  await submit("Deploy function", fields);
  await page.waitForURL("**/functions/default/sum");
  await seeTexts(page.locator("#totals dd"), ["0", "2", "1", "1", "0", "0"]);
  await press("Pause");
  await page.locator("#heading .badge", { hasText: "paused" }).waitFor();
  await inspect("function-paused");
  await submit("Deploy version", { Code: ".total // 0" });
  await page.locator("#definition").getByText(".total // 0").waitFor();
  await press("Resume");
  await page.locator("#heading .badge", { hasText: /running|idle/ }).waitFor();

  await follow("Dead letters");
  await seeTexts(page.locator("#letters .badge"), ["waiting"]);
  await page.locator("#reasons").getByText("<img src=x").waitFor();
  await inspect("function-dead-letters");
  await submit("Redrive", {});
  await see("The redrive has finished.");
  await seeTexts(page.locator("#letters .badge"), ["done"]);
  await inspect("function-redriven");
  assert.deepEqual(await outputs(), ["5", "0"]);
});

test("a mistake stays in its dialog, and an existing name needs confirmation", async () => {
  const code = async () => (await cluster.api("GET functions/default/sum")).code.jq;
  await open("functions/default/sum");
  await fillDialog(page, "Deploy version", { Code: "select(.total" });
  await see("invalid jq expression");

  const fields = { Name: "sum", Input: "carts", Output: "totals", Code: ".total + 1" };
  await open("functions");
  const dismissed = page.waitForEvent("dialog").then((question) => question.dismiss());
  await fillDialog(page, "Deploy function", fields);
  await dismissed;
  assert.equal(await code(), ".total // 0");
  await open("functions");
  page.once("dialog", (question) => question.accept());
  await submit("Deploy function", fields);
  assert.equal(await code(), ".total + 1");
});
