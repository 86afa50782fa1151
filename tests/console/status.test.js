// What the console reports must be true, and what it offers must work: on three open brokers, and on one with passwords and ACLs.
// The tests of each cluster build on each other.

import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { Cluster, eventually, launchBrowser } from "./harness.js";
import { createPage, fillDialog, inspectPage, NARROW, WIDE } from "./inspection.js";

const HOUR_MS = 3_600_000;
const PASSWORD = "a long password";
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {import("playwright-core").Page} */
let page;
/** @type {Cluster} */
let cluster;

/** @param {string} path */
const open = (path) => page.goto(`${cluster.url(1)}/console/${path}`);
/** @param {string | RegExp} text */
const see = (text) => page.getByText(text).filter({ visible: true }).first().waitFor();
/** @param {string} name */
const button = (name) => page.getByRole("button", { name, exact: true });
/** @type {(label: string, value: RegExp) => Promise<void>} */
const seeFigure = (label, value) =>
  page
    .locator(".figures > div", { has: page.getByText(label, { exact: true }) })
    .locator("dd", { hasText: value })
    .waitFor();
/** @type {(topic: string, records: object[]) => Promise<unknown>} */
const produce = (topic, records) => cluster.api(`POST topics/${topic}/records`, { records });
/** @type {(group: string, topic: string, offset: number) => Promise<unknown>} */
const commit = (group, topic, offset) => cluster.api(`PUT groups/${group}/offsets`, { offsets: [{ topic, partition: 0, offset }] });

/** @param {{brokers?: number, secure?: boolean}} options */
async function start(options) {
  cluster = new Cluster(options);
  cluster.flags = () => ["--offsets-topic-partitions=3"];
  await cluster.startAll();
  for (const name of ["orders", "totals", "secrets"]) await cluster.api("POST topics", { name, partitions: 1 });
  page = await createPage(browser);
  page.setDefaultTimeout(45_000);
}

async function stop() {
  await page?.context().close();
  await cluster.stop();
}

/** @type {(subject: string, schema: object) => Promise<void>} */
async function register(subject, schema) {
  const response = await cluster.client?.post(`${cluster.url(1)}/subjects/${subject}/versions`, {
    data: { schema: JSON.stringify(schema) },
  });
  assert.ok(response?.ok(), await response?.text());
}

before(async () => {
  browser = await launchBrowser();
});

after(() => browser?.close());

describe("three brokers", () => {
  before(() => start({}));
  after(stop);

  test("the lag in time is the age of the first unread record, also inside one batch", async () => {
    const now = Date.now();
    await produce(
      "secrets",
      [9, 5, 1].map((hours) => ({ value: "old", timestamp_ms: now - hours * HOUR_MS })),
    );
    for (const [offset, age] of /** @type {const} */ ([
      [0, /^9h/],
      [1, /^5h/],
    ])) {
      await commit("backfill", "secrets", offset);
      await open("group?name=backfill");
      await seeFigure("Lag in time", age);
    }
  });

  test("a phone shows the offset of a group without lag", async () => {
    await commit("backfill", "secrets", 3);
    await open("group?name=backfill");
    await seeFigure("Lag in records", /^0$/);
    await inspectPage(page, "group-without-lag");
    await page.setViewportSize(NARROW);
    await see("at offset 3").finally(() => page.setViewportSize(WIDE));
  });

  test("a difference leads from the older version of a schema to the newer one", async () => {
    const fields = [{ name: "id", type: "long" }];
    await register("carts-value", { type: "record", name: "Cart", fields });
    await register("carts-value", { type: "record", name: "Cart", fields: [...fields, { name: "note", type: "string", default: "" }] });
    await open("subject?name=carts-value&version=1&base=2");
    await see("Changes from version 1 to 2");
    assert.match((await page.locator(".difference ins").allTextContents()).join(), /note/);
    assert.equal(await page.locator(".difference del").count(), 0);
  });

  test("a function counts the dead letters that still need a redrive", async () => {
    await produce("orders", [{ value: { json: { total: 5 } } }, { value: { json: {} } }, { value: { json: {} } }]);
    const deploy = (/** @type {string} */ jq) =>
      cluster.api("PUT functions/default/sum", { from: "orders", to: ["totals"], jq, start: "beginning" });
    await deploy('.total // error("no total")');
    cluster.run("function worker");
    await open("functions/default/sum");
    await seeFigure("Dead letters", /^2$/);
    await deploy(".total // 0");
    await eventually("a worker can redrive", () => cluster.api("POST functions/default/sum/redrive"));
    await seeFigure("Dead letters", /^0$/);
    await seeFigure("Input", /^3$/);
  });

  for (const [way, close] of Object.entries({ mouse: () => button("Cancel").click(), keyboard: () => page.keyboard.press("Escape") })) {
    test(`a function's state follows after a failed dialog was closed with the ${way}`, async () => {
      await cluster.api("DELETE functions/default/sum/pause");
      await open("functions/default/sum");
      await page.locator("#heading .badge", { hasText: /running|idle/ }).waitFor();
      await fillDialog(page, "Deploy version", { Code: "select(.total" });
      await see("invalid jq expression");
      await close();
      await cluster.api("PUT functions/default/sum/pause");
      await page.locator("#heading .badge", { hasText: "paused" }).waitFor();
      if (way === "mouse") await button("Resume").waitFor();
    });
  }

  test("the Clients pages name who produces and consumes", async () => {
    const headers = { "cairn-client-id": "checkout" };
    await cluster.client?.post(`${cluster.url(2)}/api/v1/topics/totals/records`, { headers, data: { records: [{ value: "1" }] } });
    await cluster.client?.get(`${cluster.url(2)}/api/v1/topics/secrets/records?from=beginning`, { headers });
    const client = page.getByRole("row").filter({ hasText: "checkout" });
    await open("clients");
    await client.locator("[data-label=Produces]").getByRole("link", { name: "totals" }).waitFor();
    await client.locator("[data-label=Consumes]").getByRole("link", { name: "secrets" }).waitFor();
    await inspectPage(page, "clients");
    await page.getByRole("searchbox").fill("checkout");
    await eventually("the search applies", async () => (await page.locator("#list tbody tr").count()) === (await client.count()));
    await open("topics/totals/clients");
    await client.first().waitFor();
    await inspectPage(page, "topic-clients");
  });

  test("events are found by the broker that they concern", async () => {
    await cluster.kill(3);
    await open("events");
    await page.getByRole("searchbox").fill("Broker 3");
    await eventually("only broker 3's events are listed", async () => {
      await page.getByRole("row").filter({ hasText: "broker fenced" }).waitFor();
      assert.deepEqual(new Set(await page.locator("td[data-label=Broker]").allTextContents()), new Set(["3"]));
    });
    await inspectPage(page, "events-of-broker");
    await cluster.api("POST topics", { name: "broker3", partitions: 1, replication_factor: 1 });
    await eventually("a name that resembles a broker is found as text", async () => {
      const texts = (await cluster.api("GET cluster/events?search=broker3")).items.map((event) => JSON.stringify(event));
      assert.ok(texts.length > 0 && texts.every((text) => text.includes("broker3")), texts.join("\n"));
    });
    // Its single replica is a finding, and a later test needs a healthy cluster.
    await cluster.api("DELETE topics/broker3");
  });

  test("an election whose preferred leader is down is not reported as a success", async () => {
    await open("brokers");
    await button("Elect preferred leaders").click();
    await see(/elections failed, such as .*: the preferred leader, broker 3,/);
    await inspectPage(page, "election-failed");
  });

  test("a page whose broker dies names it, links to the other consoles, and claims no health", async () => {
    cluster.start(3);
    await eventually("the cluster is healthy", async () => {
      await open("?diagnose=true");
      return page.getByText("The cluster is healthy").isVisible();
    });
    await page.locator("#consoles a").nth(1).waitFor({ state: "attached" });
    await cluster.kill(1);
    await see("This page is out of date: broker 1, which serves this console, does not respond.");
    await see("The cluster's health is unknown");
    assert.ok(await page.getByText("The cluster is healthy").isHidden());
    await inspectPage(page, "overview-disconnected");
    assert.deepEqual(await page.locator("#connection a").allTextContents(), ["broker 2", "broker 3"]);
    await page.getByRole("link", { name: "broker 2", exact: true }).click();
    await see("through broker 2");
  });
});

describe("users with few rights", () => {
  /** Each user's ACLs as `OPERATION TYPE NAME`, and the buttons of all requests that the console offers it besides logging out. */
  const users = {
    app: {
      acls: ["read topic *", "write topic *", "read group *"],
      buttons: ["Add version", "Apply reset", "Produce", "Redrive", "Redrive all", "Register schema"],
    },
    operator: { acls: ["describe cluster"], buttons: [] },
    // It may use the groups, but not their topic.
    steward: { acls: ["describe topic orders", "read group *"], buttons: [] },
    // It sees a function, but not its topics or its group.
    auditor: { acls: ["read topic cairn-functions-default", "read topic cairn-function-status-default"], buttons: [] },
  };

  /** @param {string} user */
  async function logIn(user) {
    await page.getByLabel("User").fill(user);
    await page.getByLabel("Password").fill(PASSWORD);
    await page.keyboard.press("Enter");
    await button("Log out").waitFor();
  }

  /** @param {string} user */
  async function switchTo(user) {
    // A console page would reload itself once the cookie is gone.
    await page.goto("about:blank");
    await page.context().clearCookies();
    await open("");
    await logIn(user);
  }

  before(async () => {
    await start({ brokers: 1, secure: true });
    await produce("orders", [{ value: "job" }]);
    await commit("billing", "orders", 0);
    await register("carts-value", { type: "string" });
    await cluster.api("PUT functions/default/copy", { from: "secrets", to: ["totals"], jq: "." });
    await eventually("a job is dead", async () => {
      const { records } = await cluster.api("POST queues/jobs/receive", { topics: ["orders"], wait_ms: 1000 });
      if (records.length === 0) return false;
      return cluster.api("POST queues/jobs/acknowledge", { reject: [records[0].receipt] });
    });
    for (const [name, { acls }] of Object.entries(users)) {
      await cluster.api("POST users", { name, password: PASSWORD });
      for (const [operation, resource_type, resource] of acls.map((acl) => acl.split(" "))) {
        await cluster.api("POST acls", { principal: `User:${name}`, operation, resource_type, name: resource });
      }
    }
  });
  after(stop);

  for (const [user, { buttons }] of Object.entries(users)) {
    test(`every link and button that ${user} is offered is allowed`, async () => {
      await switchTo(user);
      const base = `${cluster.url(1)}/console/`;
      const paths = new Set(["", "topics?internal=true"]);
      const offered = new Set();
      const denied = [];
      // The loop also visits the paths that it adds.
      for (const path of paths) {
        if ((await open(path))?.status() === 403) denied.push(path);
        const labels = await page.locator("main form[data-api] button:not([type=button])").allTextContents();
        assert.ok(!path.startsWith("topics/_") || labels.length === 0, `${path} offers ${labels}`);
        for (const label of labels) offered.add(label);
        const links = await page.evaluate(() => [...document.links].map((link) => link.href.split("#")[0]));
        for (const link of links) if (link.startsWith(base) && !link.includes("sort=")) paths.add(link.slice(base.length));
        if (await button("Preview").count()) paths.add(`${path.split("&")[0]}&to=end`);
      }
      assert.deepEqual({ denied, offered: [...offered].sort() }, { denied: [], offered: buttons });
      assert.ok(paths.size > 5 && (user !== "app" || paths.has("topics/_schemas/records")), [...paths].join("\n"));
    });
  }

  test("a group or queue that the user may only list has unknown figures", async () => {
    await switchTo("operator");
    for (const [list, name] of Object.entries({ groups: "billing", queues: "jobs" })) {
      await open(list);
      await page.getByRole("row").filter({ hasText: name }).getByText("unknown").first().waitFor();
    }
    await inspectPage(page, "queues-limited");
  });

  test("a topic that the user may not see is named without a link", async () => {
    await switchTo("auditor");
    await open("functions/default/copy");
    await see("secrets");
    assert.equal(await page.getByRole("link", { name: "secrets" }).count(), 0);
    await inspectPage(page, "function-limited");
  });

  test("the login page says why a login has ended", async () => {
    await page.context().clearCookies();
    await see("Your login has expired");
    await inspectPage(page, "login-ended");
    await logIn("auditor");
    assert.match(page.url(), /functions\/default\/copy$/);
    await button("Log out").click();
    await page.waitForURL("**/console/login");
    await open("functions");
    assert.equal(await page.locator(".notice:visible").count(), 0);
    await logIn("auditor");
    await cluster.api("PATCH users/auditor", { password: "another long password" });
    await see("Your login is no longer valid: your password or user has changed");
  });

  test("a user who may move a partition but not describe its topic gets a question", async () => {
    await cluster.api("POST acls", { principal: "User:operator", operation: "alter", resource_type: "cluster" });
    await switchTo("operator");
    await open("reassignments");
    const asked = page.waitForEvent("dialog").then((question) => question.accept().then(() => question.message()));
    const [question] = await Promise.all([asked, fillDialog(page, "Move partition", { Topic: "secrets", Partition: "0", Target: "1" })]);
    assert.match(question, /^secrets has an unknown number of replicas.* keep 1 /);
    await page.locator("#toast:not(:empty)").waitFor();
  });
});
