// Keeps the elements with `data-live` up to date, and applies searches while the user types. A value of `data-live` has
// parameters to add to the page's URL.

const REFRESH_MS = 3000;
const FINDINGS_MS = 5000;
/** A page counts as out of date once a refresh has taken this long. */
const SLOW_MS = 10_000;
const TYPING_PAUSE_MS = 200;

/** Counts refreshes, so that a slow response cannot replace a newer one. */
let latest = 0;
/** Ends the refreshes, because the doctor reports a client that repeats a denied request. */
let isDenied = false;

/**
 * Shows why the page is out of date, or hides the notice.
 * @param {string} problem
 * @param {boolean} [isBrokerFault] Whether another broker's console may work.
 */
function reportConnection(problem, isBrokerFault = true) {
  const [notice, line, consoles] = ["connection", "problem", "consoles"].map((id) => document.getElementById(id));
  if (!notice || !line || !consoles) return;
  notice.hidden = !problem;
  consoles.hidden = !isBrokerFault;
  const text = problem && `This page is out of date: ${problem}`;
  if (line.textContent !== text) line.textContent = text;
}

/** @returns {string} */
function ownBroker() {
  const id = document.getElementById("connection")?.dataset.broker;
  return id ? `broker ${id}, which serves this console,` : "the broker";
}

/**
 * Loads the links to the other brokers' consoles, while this one still responds.
 * @returns {Promise<void>}
 */
async function loadConsoles() {
  const consoles = document.getElementById("consoles");
  const page = await fetchPage(consoles?.dataset.source ?? "", AbortSignal.timeout(30_000)).catch(() => null);
  const others = page?.getElementById("others");
  if (others) consoles?.replaceChildren(...others.childNodes);
}

/**
 * Requests a page of the console. The error of a failed page has its HTTP status as the cause.
 * @param {string} url
 * @param {AbortSignal} signal
 * @returns {Promise<Document>}
 */
export async function fetchPage(url, signal) {
  const response = await fetch(url, { signal }).catch(() => {
    throw new Error(`${ownBroker()} does not respond.`);
  });
  // The login has ended.
  if (response.redirected) location.reload();
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  if (response.ok) return page;
  // A response without the console's message is from a proxy.
  const problem = page.querySelector(".state [role=alert]")?.textContent ?? `${ownBroker()} is unavailable (status ${response.status}).`;
  throw new Error(problem, { cause: response.status });
}

/**
 * Whether replacing an element would disturb the user.
 * @param {Element} region
 * @returns {boolean}
 */
function isInUse(region) {
  const selection = getSelection();
  const isSelected = selection !== null && !selection.isCollapsed && selection.containsNode(region, true);
  const hasError = [...region.querySelectorAll(".notice[role=alert]")].some((notice) => notice.checkVisibility());
  return isSelected || hasError || region.querySelector("dialog[open], form[aria-busy=true], :focus-visible, :active") !== null;
}

/**
 * Replaces a region, and keeps what the user has opened, closed or scrolled.
 * @param {Element} region
 * @param {Element} fresh
 */
function replace(region, fresh) {
  const known = new Map([...region.querySelectorAll("details")].map((details) => [details.dataset.key, details.open]));
  for (const details of fresh.querySelectorAll("details")) details.open = known.get(details.dataset.key) ?? details.open;
  if (region.isEqualNode(fresh)) return;
  const scrolled = [...region.querySelectorAll(".scroll")].map((element) => element.scrollLeft);
  region.replaceWith(fresh);
  for (const [index, element] of fresh.querySelectorAll(".scroll").entries()) element.scrollLeft = scrolled[index] ?? 0;
}

/**
 * The URL to refresh from. A page without live regions refreshes only its notice about stale data.
 * @returns {string}
 */
function source() {
  const live = document.querySelector("[data-live]");
  if (!live) return document.getElementById("stale")?.dataset.source ?? "";
  const url = new URL(location.href);
  for (const [name, value] of new URLSearchParams(live.getAttribute("data-live") ?? "")) url.searchParams.set(name, value);
  return url.href;
}

/** @returns {Promise<void>} */
async function refresh() {
  const number = ++latest;
  const slow = setTimeout(() => number === latest && reportConnection(`${ownBroker()} is slow to respond.`), SLOW_MS);
  try {
    const page = await fetchPage(source(), AbortSignal.timeout(30_000));
    if (number !== latest) return;
    // A title has the state of its subject, which must not wait while the buttons beside it are in use.
    for (const region of document.querySelectorAll("[data-live], [data-live] #title, #stale")) {
      const fresh = page.getElementById(region.id);
      if (fresh && !region.toggleAttribute("data-paused", isInUse(region))) replace(region, fresh);
    }
    reportConnection("");
  } catch (error) {
    if (number !== latest || !(error instanceof Error)) return;
    reportConnection(error.message, error.cause !== 403 && error.cause !== 404);
    isDenied = error.cause === 403;
  } finally {
    clearTimeout(slow);
  }
}

/**
 * Keeps the doctor's findings up to date. They have their own requests, because a diagnosis takes seconds if a broker is silent.
 * @param {string} url
 * @returns {Promise<void>}
 */
async function followFindings(url) {
  while (!isDenied) {
    try {
      const fresh = document.hidden ? null : (await fetchPage(url, AbortSignal.timeout(30_000))).getElementById("findings");
      const region = document.getElementById("findings");
      if (region && fresh && !region.toggleAttribute("data-paused", isInUse(region))) replace(region, fresh);
    } catch (error) {
      // The page's own refresh reports a broker that does not respond.
      if (error instanceof Error && error.cause === 403) return;
    }
    await new Promise((resolve) => setTimeout(resolve, FINDINGS_MS));
  }
}

/** @param {HTMLFormElement} form */
function startSearch(form) {
  let timer = 0;
  form.addEventListener("input", () => {
    const fields = [...new FormData(form)].map(([name, value]) => [name, String(value)]).filter(([, value]) => value);
    history.replaceState(null, "", `?${new URLSearchParams(fields)}`);
    clearTimeout(timer);
    timer = setTimeout(refresh, TYPING_PAUSE_MS);
  });
}

/** @returns {Promise<void>} */
export async function startLiveUpdates() {
  if (!document.getElementById("stale")) return;
  for (const form of document.forms) if (form.hasAttribute("data-filter")) startSearch(form);
  const findings = document.getElementById("findings")?.dataset.source;
  if (findings) followFindings(findings);
  loadConsoles();
  if (document.querySelector("[data-pending]")) await refresh();
  while (!isDenied) {
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
    if (!document.hidden) await refresh();
  }
}
