// The live tail of the record browser: long polls of the same page, each continuing at the cursor of the previous one.

import { fetchPage, reportConnection } from "./live.js";

/** The tail drops its oldest rows beyond this number. */
const ROWS_MAX = 500;
/** Limits the requests of a busy topic, and the retries while the broker is away. */
const PAUSE_MS = 200;
const RETRY_MS = 1000;

/**
 * Appends new records until the signal is aborted or an error is permanent.
 * @param {HTMLElement} list
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
async function follow(list, signal) {
  // A page in the middle of the topic is not continued: the tail starts empty, at the end.
  if (list.dataset.end) list.replaceChildren();
  while (!signal.aborted) {
    let pause = PAUSE_MS;
    try {
      const page = await fetchPage(list.dataset.end ?? `${list.dataset.next}&tail=true`, signal);
      const fresh = page.getElementById("records");
      if (!fresh || signal.aborted) return;
      const isAtBottom = innerHeight + scrollY >= document.documentElement.scrollHeight - 40;
      const rows = [...fresh.children];
      list.append(...rows);
      while (list.childElementCount > ROWS_MAX) list.firstElementChild?.remove();
      if (isAtBottom && rows.length > 0) scrollTo(0, document.documentElement.scrollHeight);
      list.dataset.next = fresh.dataset.next;
      delete list.dataset.end;
      reportConnection("");
    } catch (error) {
      if (signal.aborted || !(error instanceof Error)) return;
      reportConnection(error.message);
      if (error.cause !== undefined && error.cause !== 429 && error.cause !== 503) return;
      pause = RETRY_MS;
    }
    await new Promise((resolve) => setTimeout(resolve, pause));
  }
}

export function startTail() {
  const [button, list] = [document.getElementById("tail"), document.getElementById("records")];
  if (!button || !list) return;
  let tail = new AbortController();
  button.addEventListener("click", async () => {
    const wasOn = button.ariaPressed === "true";
    button.ariaPressed = String(!wasOn);
    tail.abort();
    if (wasOn) return;
    tail = new AbortController();
    const { signal } = tail;
    document.getElementById("more")?.remove();
    await follow(list, signal);
    if (!signal.aborted) button.ariaPressed = "false";
  });
}
