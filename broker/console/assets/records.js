// The record browser: continues a page or a search by itself, switches to the live tail, and copies keys and values.

import { toast } from "./forms.js";
import { fetchPage } from "./live.js";
import { follow } from "./tail.js";

const PAGE_ROWS = 50;

/** The search or the tail that is running. */
let task = new AbortController();

/** @param {string} id */
const element = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
/** @param {number} count */
const digits = (count) => count.toLocaleString("en-US");

/** Stops the running task, and returns the signal of the next one. */
function nextTask() {
  task.abort();
  task = new AbortController();
  return task.signal;
}

/**
 * @param {string} text
 * @param {boolean} [isProblem]
 */
function report(text, isProblem = false) {
  const status = element("progress");
  if (status.textContent !== text) status.textContent = text;
  status.classList.toggle("danger", isProblem);
}

/**
 * @param {HTMLElement} list
 * @param {boolean} isRunning
 * @param {string} [prefix]
 */
function showProgress(list, isRunning, prefix = "") {
  const rows = list.childElementCount;
  const passed = Number(list.dataset.passed);
  const remaining = Number(list.dataset.remaining);
  const { order, search, gap } = list.dataset;
  const extent = remaining > 0 ? `${digits(passed)} of ${digits(passed + remaining)}` : `${gap ? "" : "all "}${digits(passed)}`;
  const searched = search ? ` Searched ${extent} ${search}.` : "";
  const warning = search && gap ? ` The list may be incomplete, because ${gap}.` : "";
  report(`${prefix}${digits(rows)} ${rows === 1 ? "record" : "records"}, ${order}.${searched}${warning}`, Boolean(warning));
  element("searched").setAttribute("value", String(passed / Math.max(passed + remaining, 1)));
  for (const id of ["searched", "stop"]) element(id).hidden = !isRunning;
  element("more").hidden = isRunning || remaining === 0;
  element("no-records").hidden = remaining > 0 || Boolean(gap);
}

/**
 * Continues until the list has this many rows or the topic ends.
 * @param {HTMLElement} list
 * @param {number} rows
 */
async function fill(list, rows) {
  const signal = nextTask();
  try {
    while (list.childElementCount < rows && Number(list.dataset.remaining) > 0) {
      showProgress(list, true);
      const page = await fetchPage(list.dataset.next ?? "", signal);
      const fresh = page.getElementById("records");
      if (!fresh || signal.aborted) return;
      const { next, remaining, passed, gap } = fresh.dataset;
      if (gap) list.dataset.gap ??= gap;
      element("notices").append(...(page.getElementById("notices")?.children ?? []));
      list.append(...fresh.children);
      Object.assign(list.dataset, { next, remaining, passed: Number(list.dataset.passed) + Number(passed) });
      if (passed === "0") break;
    }
    showProgress(list, false);
  } catch (error) {
    if (signal.aborted || !(error instanceof Error)) return;
    showProgress(list, false);
    report(`The list is incomplete: ${error.message}`, true);
  }
}

/** @param {HTMLElement} list */
async function toggleTail(list) {
  const [button, signal] = [element("tail"), nextTask()];
  const wasOn = button.ariaPressed === "true";
  button.ariaPressed = String(!wasOn);
  if (wasOn) return showProgress(list, false, "The live tail is off. ");
  for (const id of ["searched", "stop", "more", "no-records"]) element(id).hidden = true;
  for (const record of list.querySelectorAll("details")) record.open = false;
  scrollTo(0, 0);
  const problem = await follow(list, signal, report);
  if (signal.aborted) return;
  button.ariaPressed = "false";
  showProgress(list, false);
  report(`The live tail has stopped: ${problem}`, true);
}

/** @param {string} text */
async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    toast("Copied.");
  } catch {
    // Browsers offer the clipboard API only over HTTPS and on loopback.
    const supply = (/** @type {ClipboardEvent} */ event) => {
      event.clipboardData?.setData("text/plain", text);
      event.preventDefault();
    };
    document.addEventListener("copy", supply);
    toast(document.execCommand("copy") ? "Copied." : "The browser does not allow copying. Use Download.");
    document.removeEventListener("copy", supply);
  }
}

export function startRecords() {
  const list = document.getElementById("records");
  if (!list) return;
  element("tail").addEventListener("click", () => toggleTail(list));
  element("stop").addEventListener("click", () => fill(list, 0));
  element("more").firstElementChild?.addEventListener("click", () => fill(list, list.childElementCount + PAGE_ROWS));
  list.addEventListener("click", ({ target }) => {
    const text = target instanceof Element && target.getAttribute("data-copy");
    if (text) copy(JSON.parse(text));
  });
  list.querySelector("[aria-current]")?.scrollIntoView({ block: "nearest" });
  fill(list, PAGE_ROWS);
}
