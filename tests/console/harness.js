// Starts real brokers and Chromium for the console's tests and its benchmark. CAIRN_BIN names the directory of the programs.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { pipeline } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium, request } from "playwright-core";

const programs = resolve(process.env.CAIRN_BIN ?? "target/debug");
const PORTS = { grpc: 0, http: 10, internal: 20, kafka: 30, relay: 40 };

/**
 * Repeats a check until it neither fails nor returns false.
 * @param {string} condition
 * @param {() => Promise<unknown>} check
 * @param {number} [seconds]
 */
export async function eventually(condition, check, seconds = 90) {
  for (const deadline = Date.now() + seconds * 1000; ; await sleep(100)) {
    let cause;
    const result = await check().catch((error) => {
      cause = error;
      return false;
    });
    if (result !== false) return;
    if (Date.now() > deadline) throw new Error(`timed out waiting until ${condition}`, { cause });
  }
}

/** Chromium from the PATH, or from CHROMIUM. */
export function launchBrowser() {
  const executablePath = process.env.CHROMIUM ?? execFileSync("which", ["chromium"], { encoding: "utf8" }).trim();
  return chromium.launch({ executablePath });
}

/**
 * Passes connections from one loopback port to another, and limits the rate of each one's responses.
 * @param {number} port
 * @param {number} target
 * @param {number} bytesPerSecond
 */
function relay(port, target, bytesPerSecond) {
  /** @param {AsyncIterable<Buffer>} chunks */
  async function* throttle(chunks) {
    for await (const chunk of chunks) {
      yield chunk;
      if (chunk.length > 10_000) await sleep((1000 * chunk.length) / bytesPerSecond);
    }
  }
  return createServer({ noDelay: true }, (client) => {
    const broker = connect({ port: target, host: "127.0.0.1", noDelay: true });
    pipeline(client, broker, () => client.destroy());
    pipeline(broker, throttle, client, () => client.destroy());
  }).listen(port, "127.0.0.1");
}

/** Brokers on loopback, each in its own rack. */
export class Cluster {
  directory = mkdtempSync(join(tmpdir(), "cairn-console-"));
  /** Below the ephemeral ports. */
  basePort = 12000 + Math.floor(Math.random() * 320) * 50;
  /** @type {Map<number, import("node:child_process").ChildProcess>} */
  processes = new Map();
  /** @type {import("node:child_process").ChildProcess[]} */
  commands = [];
  password = "";
  /** @type {(id: number) => string[]} Further flags of a broker. */
  flags = () => [];
  /** @type {NodeJS.ProcessEnv} */
  environment = { PATH: process.env.PATH };

  /** @param {{brokers?: number, secure?: boolean, linkRate?: number}} options `linkRate` limits each connection between brokers, in bytes/s. */
  constructor({ brokers = 3, secure = false, linkRate = 0 }) {
    this.ids = Array.from({ length: brokers }, (_, index) => index + 1);
    this.secure = secure;
    this.relays = linkRate
      ? this.ids.map((id) => relay(this.basePort + PORTS.relay + id, this.basePort + PORTS.internal + id, linkRate))
      : [];
    if (!secure) return;
    const security = join(this.directory, "security");
    execFileSync(join(programs, "cairn"), ["security", "init", security, "--hosts", this.ids.map(() => "127.0.0.1").join()]);
    this.password = readFileSync(join(security, "clients/admin.password"), "utf8").trim();
  }

  /**
   * @param {keyof typeof PORTS} listener
   * @param {number} id
   */
  address(listener, id) {
    return `127.0.0.1:${this.basePort + PORTS[listener] + id}`;
  }

  /** @param {number} id */
  url(id) {
    return `${this.secure ? "https" : "http"}://${this.address("http", id)}`;
  }

  /** @param {number} id */
  start(id) {
    const listeners = /** @type {const} */ (["grpc", "http", "internal", "kafka"]);
    const peers = this.relays.length > 0 ? "relay" : "internal";
    const flags = [
      ...listeners.map((listener) => `--listen-${listener}=${this.address(listener, id)}`),
      `--broker-id=${id}`,
      `--rack=zone-${"abcde"[id - 1]}`,
      `--data-dir=${join(this.directory, `data-${id}`)}`,
      `--quorum=${this.ids.map((voter) => `${voter}@${this.address(peers, voter)}`).join()}`,
      `--advertise-internal=${this.address(peers, id)}`,
      ...(this.secure ? [`--security-dir=${join(this.directory, `security/broker-${id}`)}`] : []),
      ...this.flags(id),
      // No broker outlives this process.
      "--stop-with-stdin",
    ];
    const log = openSync(join(this.directory, `broker-${id}.log`), "a");
    const child = spawn(join(programs, "cairn-broker"), flags, { stdio: ["pipe", log, log], env: this.environment });
    this.processes.set(id, child);
    return child;
  }

  /**
   * Runs `cairn` until it exits or the cluster stops.
   * @param {string} line
   * @param {string[]} more Further arguments, which may contain spaces.
   */
  run(line, ...more) {
    const env = { ...this.environment, CAIRN_BROKER: this.address("grpc", 1) };
    const child = spawn(join(programs, "cairn"), [...line.split(" "), ...more], { stdio: "ignore", env });
    this.commands.push(child);
    return child;
  }

  async startAll() {
    for (const id of this.ids) this.start(id);
    const headers = { authorization: `Basic ${btoa(`admin:${this.password}`)}`, "content-type": "application/json" };
    this.client = await request.newContext({ ignoreHTTPSErrors: true, extraHTTPHeaders: headers, timeout: 120_000 });
    for (const id of this.ids) await eventually(`broker ${id} serves`, () => this.api("GET cluster", undefined, id));
  }

  /**
   * Makes a request such as `GET topics` as the superuser.
   * @param {string} line
   * @param {object} [data]
   * @param {number} [id]
   */
  async api(line, data, id = 1) {
    const [method, path] = line.split(" ");
    const response = await this.client?.fetch(`${this.url(id)}/api/v1/${path}`, { method, data });
    const text = await response?.text();
    await response?.dispose();
    if (!response?.ok()) throw new Error(`${line}: ${text}`);
    return text ? JSON.parse(text) : null;
  }

  /** @param {number} id */
  async kill(id) {
    const child = this.processes.get(id);
    this.processes.delete(id);
    if (child?.kill("SIGKILL")) await once(child, "exit");
  }

  async stop() {
    for (const child of this.commands) child.kill("SIGKILL");
    await this.client?.dispose();
    for (const id of this.ids) await this.kill(id);
    for (const server of this.relays) server.close();
    rmSync(this.directory, { recursive: true });
  }
}
