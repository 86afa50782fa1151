// Sends the forms with `data-api` to the HTTP API as JSON, and opens and closes their dialogs. src/pages/forms.rs writes them.

import { fetchPage } from "./live.js";

const TOAST_MS = 4000;
const READ_TIMEOUT_MS = 20_000;
const BROKER_HEADER = "cairn-broker-id";

/** @typedef {(name: string) => string} Field Returns the text of a form's field. */

/** @param {unknown} error */
const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/**
 * @param {HTMLFormElement} form
 * @returns {Field} Reads the fields as they are now, whatever the user types later.
 */
function fieldsOf(form) {
  const data = new FormData(form);
  return (name) => String(data.get(name) ?? "");
}

/**
 * Replaces each `{name}` in a URL with the text of that field.
 * @param {string} url
 * @param {Field} field
 */
const expand = (url, field) => url.replace(/\{(\w+)\}/g, (_, name) => encodeURIComponent(field(name)));

/**
 * Parses one NAME=VALUE on each line.
 * @param {string} text
 * @returns {[string, string][]}
 */
function pairs(text) {
  const lines = text.split(/\r?\n/).filter((line) => line.trim());
  return lines.map((line) => {
    const at = line.indexOf("=");
    if (at < 0) throw new Error(`The line "${line}" must have the form NAME=VALUE.`);
    return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
  });
}

/**
 * Returns a key or value in JSON. The text is sent as it was typed, so large numbers keep their digits.
 * @param {string} part "key" or "value".
 * @param {string} text
 * @param {string} format
 * @returns {string}
 */
function payload(part, text, format) {
  if (format === "null" && text) throw new Error("A tombstone has no value. Clear the value, or choose another format.");
  try {
    // This only checks the syntax.
    if (format.startsWith("JSON")) JSON.parse(text);
  } catch (error) {
    throw new Error(`The ${part} is not valid JSON. ${messageOf(error)}`);
  }
  if (format === "JSON with schema") return `{"schema":"latest","json":${text}}`;
  return JSON.stringify(format === "null" ? null : { [format === "base64" ? "base64" : "text"]: text });
}

/** @param {[string, string]} pair A name and SUBJECT:VERSION. */
function reference([name, target]) {
  const [, subject, version] = target.match(/^(.+):(\d+)$/) ?? [];
  if (!subject) throw new Error(`The reference "${name}" must have the form NAME=SUBJECT:VERSION.`);
  return { name, subject, version: Number(version) };
}

/** @type {Record<string, (field: Field, form: HTMLFormElement) => string>} Each returns a body in JSON. */
const builders = {
  record(field) {
    const key = payload("key", field("key"), field("key") ? field("key_format") : "null");
    const value = payload("value", field("value"), field("format"));
    const partition = field("partition") ? Number(field("partition")) : null;
    const headers = JSON.stringify(pairs(field("headers")).map(([key, text]) => ({ key, value: { text } })));
    return `{"records":[{"key":${key},"value":${value},"partition":${partition},"headers":${headers}}]}`;
  },
  topic(field, form) {
    const { cleanup, settings, ...body } = collect(form, field);
    const all = { "cleanup.policy": cleanup, ...Object(settings) };
    if (cleanup && all["cleanup.policy"] !== cleanup)
      throw new Error("The settings have another cleanup.policy than the one under Cleanup.");
    return JSON.stringify({ ...body, settings: all });
  },
  reassignment: (field, form) => JSON.stringify({ ...collect(form, field), allow_fewer_replicas: false }),
  quota: (field) =>
    JSON.stringify({ entity: { [field("type")]: field("name") || null }, set: { [field("quota")]: Number(field("value")) } }),
  schema: (field) =>
    JSON.stringify({ schemaType: field("format"), schema: field("schema"), references: pairs(field("references")).map(reference) }),
  function(field) {
    const texts = ["from", "jq", "key", "route", "schema", "message", "on_error", "start", "expected_version_id"];
    const filled = texts.filter((name) => field(name).trim());
    const body = Object.fromEntries(filled.map((name) => [name, field(name).replaceAll("\r\n", "\n")]));
    const env = pairs(field("env"));
    const to = field("to").match(/[^,\s]+/g) ?? [];
    return JSON.stringify({ ...body, to, replace: !field("new"), env: env.length > 0 ? Object.fromEntries(env) : undefined });
  },
};

/** @type {Record<string, (text: string) => unknown>} */
const kinds = {
  flag: Boolean,
  number: Number,
  numbers: (text) => (text.match(/\d+/g) ?? []).map(Number),
  pairs: (text) => Object.fromEntries(pairs(text)),
};

/**
 * Converts the fields of a form according to their `data-kind`.
 * @param {HTMLFormElement} form
 * @param {Field} field
 * @returns {Record<string, unknown>}
 */
function collect(form, field) {
  /** @type {Record<string, unknown>} */
  const body = {};
  for (const element of form.querySelectorAll("[name]")) {
    const [name, kind, key] = ["name", "data-kind", "data-key"].map((attribute) => element.getAttribute(attribute) ?? "");
    if (kind === "entry") body[name] = { [key]: field(name) };
    else if (field(name)) body[name] = (kinds[kind] ?? String)(field(name));
  }
  return body;
}

/** @param {string} message */
export function toast(message) {
  const element = document.getElementById("toast");
  if (!element) return;
  element.textContent = message;
  setTimeout(() => element.replaceChildren(), TOAST_MS);
}

/**
 * Returns the question for a rejection that the user can overrule, and the fields that overrule it.
 * @param {{error?: string, detail?: string} | null} problem
 * @param {Field} field
 * @returns {{text: string, consent: object} | undefined}
 */
function questionFor(problem, field) {
  const deletion = problem?.detail?.match(/^the change would delete (.*)\. Nothing was changed/)?.[1];
  if (deletion) return { text: `Permanently delete ${deletion}?`, consent: { allow_data_loss: true } };
  if (problem?.error === "FEWER_REPLICAS") return { text: `${problem.detail}. Continue?`, consent: { allow_fewer_replicas: true } };
  if (problem?.error !== "FUNCTION_EXISTS") return undefined;
  return { text: `Replace the existing function ${field("name")}? Its current code is not kept.`, consent: { replace: true } };
}

/**
 * Asks before a function's new environment drops variables, whose values the console cannot show.
 * @param {Field} field
 * @returns {boolean}
 */
function confirmEnvironment(field) {
  const names = pairs(field("env")).map(([name]) => name);
  const dropped = (field("env_names").match(/.+/g) ?? []).filter((name) => !names.includes(name));
  return names.length === 0 || dropped.length === 0 || confirm(`Permanently delete the environment variables ${dropped.join(", ")}?`);
}

/**
 * Returns a resource as text, or nothing if it cannot be read completely. Of a topic, only the settings and the number of
 * partitions count.
 * @param {string | undefined} url
 * @param {string | null} [broker] The broker that must respond. Another one may not have applied this broker's change yet.
 * @returns {Promise<string | undefined>}
 */
async function snapshot(url, broker) {
  if (!url) return undefined;
  const response = await fetch(url, { signal: AbortSignal.timeout(READ_TIMEOUT_MS) }).catch(() => null);
  if (broker && response?.headers.get(BROKER_HEADER) !== broker) return undefined;
  const resource = response?.ok ? await response.json().catch(() => null) : null;
  if (!resource || resource.total > resource.items?.length) return undefined;
  return JSON.stringify(resource.settings ? [resource.settings, resource.partitions?.length] : resource);
}

/**
 * Whether a successful response says that the request had no effect.
 * @param {Record<string, unknown> | {previous?: number, offset?: number}[] | null} result
 * @returns {boolean}
 */
function reportsNoEffect(result) {
  if (Array.isArray(result)) return result.every(({ previous, offset }) => offset !== undefined && offset === previous);
  // Deploying an unchanged function still creates its missing topics.
  if (Array.isArray(result?.created_topics) && result.created_topics.length > 0) return false;
  return result?.result === "unchanged" || result?.unchanged === true || result?.redriven === 0 || result?.discarded === 0;
}

/**
 * Makes a form's request. After a rejection that the user overrules, makes it again with the consent.
 * @param {HTMLFormElement} form
 * @param {Field} field
 * @param {string | null} json
 * @param {object} [consent]
 * @returns {Promise<{note: string | null, hasNoEffect: boolean, broker: string | null} | undefined>} Nothing if the user has cancelled.
 */
async function request(form, field, json, consent) {
  const { api = "", method } = form.dataset;
  const body = json && consent ? JSON.stringify({ ...JSON.parse(json), ...consent }) : json;
  const query = consent && !json ? "?allow_data_loss=true" : "";
  const headers = new Headers(body ? { "content-type": "application/json" } : {});
  const response = await fetch(expand(api, field) + query, { method, body, headers }).catch(() => {
    throw new Error("The broker did not respond. The change may or may not have been made.");
  });
  const result = await response.json().catch(() => null);
  const question = response.ok || consent ? undefined : questionFor(result, field);
  if (question) return confirm(question.text) ? request(form, field, json, question.consent) : undefined;
  if (result?.error === "FUNCTION_CHANGED") {
    throw new Error("The function has changed or was deleted since you opened this dialog. Copy any edits, and reload the page.");
  }
  // The schema registry's errors have a `message`.
  if (!response.ok) throw new Error(result?.detail ?? result?.message ?? `The request failed with status ${response.status}.`);
  // A drain that cannot work does not start, but its status is 200.
  if (result?.draining === false) throw new Error(`The drain did not start. ${result.problems[0] ?? ""}`);
  // Elections have a result for each partition.
  const failures = Array.isArray(result) ? result.filter((election) => election.problem) : [];
  if (failures.length > 0) {
    const [{ topic, partition, problem }] = failures;
    throw new Error(`${failures.length} of ${result.length} elections failed, such as that of ${topic}/${partition}: ${problem}`);
  }
  const note = response.headers.get("cairn-note");
  const hasNoEffect = reportsNoEffect(result) || Boolean(note?.startsWith("nothing changed"));
  return { note, hasNoEffect, broker: response.headers.get(BROKER_HEADER) };
}

/**
 * @param {HTMLFormElement} form
 * @returns {Promise<boolean>} Whether the next page is loading.
 */
async function send(form) {
  const { body, builder, compare, next, done = "" } = form.dataset;
  const field = fieldsOf(form);
  const confirmation = form.querySelector("[data-confirm]");
  // An input cannot hold a line break, and the dialog does not show a space around a name.
  const visible = (text = "") => text.replace(/[\r\n]/g, "").trim();
  if (confirmation instanceof HTMLInputElement && visible(confirmation.value) !== visible(confirmation.dataset.confirm)) {
    throw new Error("The text does not match.");
  }
  const json = body ?? (form.querySelector("[name]") && (builder ? builders[builder](field, form) : JSON.stringify(collect(form, field))));
  if (!confirmEnvironment(field)) return false;
  const compared = compare && expand(compare, field);
  const before = await snapshot(compared);
  const outcome = await request(form, field, json);
  if (!outcome) return false;
  if (document.querySelector("#tail[aria-pressed=true]") && builder === "record") {
    form.closest("dialog")?.close();
    toast(done);
    return false;
  }
  const hasNoEffect = outcome.hasNoEffect || (before !== undefined && before === (await snapshot(compared, outcome.broker)));
  sessionStorage.setItem("toast", hasNoEffect ? "Nothing changed." : done);
  sessionStorage.setItem("note", outcome.note ? `Note: ${outcome.note}.` : "");
  if (next) location.assign(expand(next, field));
  else location.reload();
  return true;
}

/**
 * Loads the part of a dialog that `details` in forms.rs has reserved. It stays empty while a field that it needs is empty.
 * @param {HTMLFormElement} form
 * @returns {Promise<void>}
 */
async function loadDetails(form) {
  const element = form.querySelector("[data-details]");
  if (!(element instanceof HTMLElement)) return;
  const source = element.dataset.source ?? "";
  const field = fieldsOf(form);
  const url = expand(source, field);
  if ([...source.matchAll(/\{(\w+)\}/g)].some(([, name]) => !field(name))) return element.replaceChildren();
  if (!element.hasChildNodes()) element.textContent = "Loading…";
  const content = await fetchPage(url, AbortSignal.timeout(READ_TIMEOUT_MS)).then(
    (page) => page.getElementById("details") ?? "",
    (error) => `Cannot show the details: ${messageOf(error)}`,
  );
  if (url === expand(source, fieldsOf(form))) element.replaceChildren(content);
}

/**
 * Opens a dialog. The user cannot submit it before it shows its details.
 * @param {HTMLDialogElement} dialog
 * @returns {Promise<void>}
 */
async function open(dialog) {
  dialog.showModal();
  const form = dialog.querySelector("form");
  const submit = dialog.querySelector(".actions > :last-child");
  if (!form || !submit) return;
  submit.toggleAttribute("disabled", true);
  await loadDetails(form);
  submit.toggleAttribute("disabled", false);
}

/** Shows the broker's note on the change that loaded this page. Unlike a toast, it stays. */
function showNote() {
  const [element, note] = [document.getElementById("note"), sessionStorage.getItem("note")];
  sessionStorage.removeItem("note");
  if (!element || !note) return;
  element.className = "notice warning";
  [element.textContent, element.hidden] = [note, false];
}

export function startForms() {
  showNote();
  toast(sessionStorage.getItem("toast") ?? "");
  sessionStorage.removeItem("toast");
  document.addEventListener("click", ({ target }) => {
    if (!(target instanceof Element)) return;
    const dialog = target.closest("[data-opens]")?.nextElementSibling;
    if (dialog instanceof HTMLDialogElement) open(dialog);
    target.closest("[data-closes]")?.closest("dialog")?.close();
  });
  document.addEventListener("change", ({ target }) => {
    const isSource = target instanceof HTMLInputElement && target.form?.querySelector(`[data-details][data-source*="{${target.name}}"]`);
    if (isSource && target.form) loadDetails(target.form);
  });
  // The preview of a reset must not outlive the fields that it was computed from.
  document.addEventListener("input", ({ target }) => {
    if (target instanceof Element && target.closest('form[action="#reset"]')) document.getElementById("preview")?.remove();
  });
  // The Back button can restore a page whose form has been sent.
  addEventListener("pageshow", ({ persisted }) => persisted && document.querySelector("form[aria-busy=true]") && location.reload());
  document.addEventListener("submit", async (event) => {
    const form = event.target;
    if (!(form instanceof HTMLFormElement) || !form.dataset.api) return;
    event.preventDefault();
    const notice = form.querySelector("[role=alert]");
    if (form.ariaBusy === "true" || !(notice instanceof HTMLElement)) return;
    [form.ariaBusy, notice.hidden] = ["true", true];
    try {
      // The form stays busy until the next page replaces it, or a second click would repeat the request.
      if (await send(form)) return;
    } catch (error) {
      [notice.textContent, notice.hidden] = [messageOf(error), false];
      // Closing a dialog does not cancel its request.
      form.closest("dialog")?.showModal();
      notice.scrollIntoView({ block: "nearest" });
    }
    form.ariaBusy = "false";
  });
}
