// Sends the forms with `data-api` to the HTTP API as JSON, and opens and closes their dialogs. src/pages/forms.rs writes them.

const TOAST_MS = 4000;

/** @typedef {(name: string) => string} Field Returns the text of a form's field. */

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
 * @param {string} text
 * @param {string} format
 * @returns {string}
 */
function payload(text, format) {
  // This only checks the syntax.
  if (format.startsWith("JSON")) JSON.parse(text);
  if (format === "JSON with schema") return `{"schema":"latest","json":${text}}`;
  return JSON.stringify(format === "null" ? null : { [format === "base64" ? "base64" : "text"]: text });
}

/** @param {[string, string]} pair A name and SUBJECT:VERSION. */
function reference([name, target]) {
  const [, subject, version] = target.match(/^(.+):(\d+)$/) ?? [];
  if (!subject) throw new Error(`The reference "${name}" must have the form NAME=SUBJECT:VERSION.`);
  return { name, subject, version: Number(version) };
}

/** @type {Record<string, (field: Field) => string>} Each returns a body in JSON. */
const builders = {
  record(field) {
    const key = payload(field("key"), field("key") ? field("key_format") : "null");
    const value = payload(field("value"), field("format"));
    const partition = field("partition") ? Number(field("partition")) : null;
    const headers = JSON.stringify(pairs(field("headers")).map(([key, text]) => ({ key, value: { text } })));
    return `{"records":[{"key":${key},"value":${value},"partition":${partition},"headers":${headers}}]}`;
  },
  quota: (field) =>
    JSON.stringify({ entity: { [field("type")]: field("name") || null }, set: { [field("quota")]: Number(field("value")) } }),
  schema: (field) =>
    JSON.stringify({ schemaType: field("format"), schema: field("schema"), references: pairs(field("references")).map(reference) }),
  function(field) {
    const texts = ["from", "jq", "key", "route", "schema", "message", "on_error", "start"].filter((name) => field(name).trim());
    const body = Object.fromEntries(texts.map((name) => [name, field(name).replaceAll("\r\n", "\n")]));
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
 * @returns {object}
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
 * @param {HTMLFormElement} form
 * @param {object} [consent] The fields with which the request confirms a loss that the broker has reported.
 * @returns {Promise<void>}
 */
async function send(form, consent) {
  const { api = "", method, body, builder, next, done = "" } = form.dataset;
  const data = new FormData(form);
  /** @type {Field} */
  const field = (name) => String(data.get(name) ?? "");
  /** @param {string} url */
  const expand = (url) => url.replace(/\{(\w+)\}/g, (_, name) => encodeURIComponent(field(name)));
  const confirmation = form.querySelector("[data-confirm]");
  // An input cannot hold a line break.
  if (confirmation instanceof HTMLInputElement && confirmation.value !== confirmation.dataset.confirm?.replace(/[\r\n]/g, "")) {
    throw new Error("The text does not match.");
  }
  let json = body ?? (form.querySelector("[name]") && (builder ? builders[builder](field) : JSON.stringify(collect(form, field))));
  if (json && consent) json = JSON.stringify({ ...JSON.parse(json), ...consent });
  const query = consent && !json ? "?allow_data_loss=true" : "";
  const request = fetch(expand(api) + query, { method, body: json, headers: json ? { "content-type": "application/json" } : {} });
  const response = await request.catch(() => {
    throw new Error("The broker did not respond. The change may or may not have been made.");
  });
  const result = await response.json().catch(() => null);
  const deletion = response.ok ? undefined : result?.detail?.match(/^the change would delete (.*)\. Nothing was changed/)?.[1];
  if (deletion && !consent && confirm(`Permanently delete ${deletion}?`)) return send(form, { allow_data_loss: true });
  if (result?.error === "FUNCTION_EXISTS" && confirm(`Replace the existing function ${field("name")}? Its current code is not kept.`)) {
    return send(form, { replace: true });
  }
  // The schema registry's errors have a `message`.
  if (!response.ok) throw new Error(result?.detail ?? result?.message ?? `The request failed with status ${response.status}.`);
  // A drain that cannot work does not start, but its status is 200.
  if (result?.draining === false) throw new Error(`The drain did not start. ${result.problems[0] ?? ""}`);
  if (document.querySelector("#tail[aria-pressed=true]") && builder === "record") {
    form.closest("dialog")?.close();
    return toast(done);
  }
  const note = response.headers.get("cairn-note") ?? "";
  sessionStorage.setItem("toast", done);
  sessionStorage.setItem("note", note && `Note: ${note}.`);
  if (next) location.assign(expand(next));
  else location.reload();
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
    if (dialog instanceof HTMLDialogElement) dialog.showModal();
    target.closest("[data-closes]")?.closest("dialog")?.close();
  });
  document.addEventListener("submit", async (event) => {
    const form = event.target;
    if (!(form instanceof HTMLFormElement) || !form.dataset.api) return;
    event.preventDefault();
    const notice = form.querySelector("[role=alert]");
    if (form.ariaBusy === "true" || !(notice instanceof HTMLElement)) return;
    [form.ariaBusy, notice.hidden] = ["true", true];
    try {
      await send(form);
    } catch (error) {
      [notice.textContent, notice.hidden] = [error instanceof Error ? error.message : String(error), false];
      notice.scrollIntoView({ block: "nearest" });
    }
    form.ariaBusy = "false";
  });
}
