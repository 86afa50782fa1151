// The live tail of the record browser: long polls of the same page, each continuing at the cursor of the previous one.

import { fetchPage } from "./live.js";

/** The tail drops its oldest rows beyond about this number. */
const ROWS_MAX = 500;
/** A tail without a search skips to the newest records once it is this many offsets behind. */
const BACKLOG_MAX = 2000;
/** Limits the requests of a busy topic, and the retries while the broker is away. */
const PAUSE_MS = 200;
const RETRY_MS = 1000;

/**
 * For the oldest row of each poll: how "Show more" continues if that row is the last one.
 * @type {WeakMap<Element, {next: string, remaining: number}>}
 */
const continuations = new WeakMap();

/**
 * Counts the offsets before the tail's cursor.
 * @param {HTMLElement} list
 */
const total = (list) => Number(list.dataset.passed) + Number(list.dataset.remaining);

/**
 * Drops the oldest rows, in whole polls, so that "Show more" can return them.
 * @param {HTMLElement} list
 */
function trim(list) {
  const last = [...list.children].slice(ROWS_MAX - 1).find((row) => continuations.has(row));
  const continuation = last && continuations.get(last);
  if (!continuation) return;
  while (last.nextElementSibling) last.nextElementSibling.remove();
  Object.assign(list.dataset, continuation, { passed: total(list) - continuation.remaining });
}

/**
 * Puts the next records at the top of the list. Without a cursor, it replaces the list with the newest records.
 * @param {HTMLElement} list
 * @param {AbortSignal} signal
 * @param {boolean} waits Whether to wait for a record.
 */
async function advance(list, signal, waits) {
  const { tail, newest = "" } = list.dataset;
  const page = await fetchPage(tail ? `${tail}&tail=${waits}` : newest, signal);
  const fresh = page.getElementById("records");
  if (!fresh || signal.aborted || list.querySelector("[open]")) return;
  if (!tail) {
    list.replaceChildren(...fresh.children);
    delete list.dataset.gap;
    Object.assign(list.dataset, fresh.dataset);
    document.getElementById("notices")?.replaceWith(page.getElementById("notices") ?? "");
    return;
  }
  const oldest = fresh.firstElementChild;
  if (oldest) continuations.set(oldest, { next: tail.replace("&cursor=", "&before="), remaining: total(list) });
  list.prepend(...[...fresh.children].reverse());
  list.dataset.passed = String(Number(list.dataset.passed) + Number(fresh.dataset.passed));
  if (fresh.dataset.gap) list.dataset.gap ??= fresh.dataset.gap;
  trim(list);
  const isBehind = Number(fresh.dataset.remaining) > BACKLOG_MAX;
  list.dataset.tail = isBehind && !("search" in list.dataset) ? "" : fresh.dataset.next;
  if (!list.dataset.tail) list.dataset.note = "It has skipped records to keep up.";
  else if ("search" in list.dataset) list.dataset.note = isBehind ? "The search is behind the producers." : "";
}

/**
 * Shows new records until the signal is aborted or an error is permanent.
 * @param {HTMLElement} list
 * @param {AbortSignal} signal
 * @param {(text: string, isProblem?: boolean) => void} report
 * @returns {Promise<string | undefined>} The permanent error.
 */
export async function follow(list, signal, report) {
  let hasFailed = false;
  const isPaused = () => list.querySelector("[open]") !== null;
  const showState = () => report(isPaused() ? "Paused while a record is open." : `Live, newest first. ${list.dataset.note}`);
  list.dataset.note = "";
  list.addEventListener("toggle", () => hasFailed || showState(), { capture: true, signal });
  while (!signal.aborted) {
    try {
      if (!hasFailed) showState();
      if (!isPaused()) await advance(list, signal, !hasFailed);
      hasFailed = false;
    } catch (error) {
      if (signal.aborted || !(error instanceof Error)) return;
      hasFailed = true;
      // The cursor's position no longer exists, so the next tail starts at the newest records.
      if (error.cause === 410) list.dataset.tail = "";
      if (error.cause !== undefined && error.cause !== 429 && error.cause !== 503) return error.message;
      report(`The live tail is interrupted: ${error.message}`, true);
    }
    await new Promise((resolve) => setTimeout(resolve, hasFailed ? RETRY_MS : PAUSE_MS));
  }
}
