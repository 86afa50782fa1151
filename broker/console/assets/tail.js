// The live tail of the record browser: long polls of the same page, each continuing at the cursor of the previous one.

import { fetchPage } from "./live.js";

/** The tail drops its oldest rows beyond this number. */
const ROWS_MAX = 500;
/** A tail without a search skips to the newest records once it is this many offsets behind. */
const BACKLOG_MAX = 2000;
/** Limits the requests of a busy topic, and the retries while the broker is away. */
const PAUSE_MS = 200;
const RETRY_MS = 1000;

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
    list.dataset.tail = fresh.dataset.tail;
    document.getElementById("offline")?.replaceWith(page.getElementById("offline") ?? "");
    return;
  }
  list.prepend(...[...fresh.children].reverse());
  while (list.childElementCount > ROWS_MAX) list.lastElementChild?.remove();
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
 * @returns {Promise<void>}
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
      report(`The live tail is interrupted: ${error.message}`, true);
      if (error.cause !== undefined && error.cause !== 429 && error.cause !== 503) return;
    }
    await new Promise((resolve) => setTimeout(resolve, hasFailed ? RETRY_MS : PAUSE_MS));
  }
}
