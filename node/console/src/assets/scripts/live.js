// Keeps a page current, and follows links that have `data-swap` without loading the page again.
//
// A live part is an element with an `id` and `data-live`; live parts are not nested. A part is replaced when its HTML
// has changed. If the new page has other live parts, all of `main` is replaced. `quorus:before` and `quorus:update`
// are fired on `document` before and after each change.
import { timeText } from "./zone.js";

const LOOK_EVERY_MS = 2000;
const LOOK_LATER_MS = 10000;
const main = /** @type {HTMLElement} */ (document.getElementById("main"));
const lost = /** @type {HTMLElement} */ (document.getElementById("lost"));

/** @param {Document} page */
const partsOf = (page) => new Map([...page.querySelectorAll("main [data-live]")].map((part) => [part.id, part]));

// The text of each part as the node sent it. Scripts change the parts, so these can't be compared with an answer.
// This module is evaluated before all that change the page.
const texts = new Map([...partsOf(document)].map(([id, part]) => [id, part.outerHTML]));

/** True if the visitor would lose something with this element. @param {Element} part */
function isInUse(part) {
  const selection = getSelection();
  if (selection && !selection.isCollapsed && part.contains(selection.anchorNode)) return true;
  if (part.querySelector(":popover-open, dialog[open]")) return true;
  // picks.js restores the checkboxes of runs.
  const typedIn = document.activeElement?.closest(":is(input, textarea, select):not(.run-list *)");
  if (typedIn && part.contains(typedIn)) return true;
  const fields = [...part.querySelectorAll("input"), ...part.querySelectorAll("textarea")];
  return fields.some(
    (field) => field.type !== "checkbox" && field.checkVisibility() && field.value !== field.defaultValue,
  );
}

/**
 * Makes a change of the page, and carries focus, scroll positions and open details over to the new content.
 * @param {Element} old
 * @param {() => Element} change returns the element with the new content
 * @param {boolean} isSameView
 */
function carryOver(old, change, isSameView) {
  /** @param {Element} part */
  const boxes = (part) => [part, ...part.querySelectorAll(".scroll")];
  /** @param {Element} part */
  const details = (part) => new Map([...part.querySelectorAll("details")].map((one, at) => [one.id || at, one]));
  const focused = old.contains(document.activeElement) ? document.activeElement : null;
  const scrolled = boxes(old).map((box) => ({ kind: box.className, left: box.scrollLeft, top: box.scrollTop }));
  const before = details(old);
  const fresh = change();
  for (const [key, one] of details(fresh)) if (isSameView || one.id) one.open = before.get(key)?.open ?? one.open;
  boxes(fresh).forEach((box, at) => {
    const position = scrolled[at];
    if (position?.kind === box.className && (position.left || position.top)) box.scrollTo(position);
  });
  if (!focused) return;
  const address = focused.getAttribute("href");
  const candidates = [...fresh.querySelectorAll("a, button, summary, input[id], [tabindex]")];
  const same =
    candidates.find((one) => (focused.id ? one.id === focused.id : address && one.getAttribute("href") === address)) ??
    candidates.find((one) => one.tagName === focused.tagName && one.textContent === focused.textContent);
  if (same instanceof HTMLElement || same instanceof SVGElement) same.focus({ preventScroll: true });
}

/**
 * Shows a new answer. Returns false if a part of it has to wait, because the visitor uses the old one.
 * @param {string} text
 * @param {boolean} isSameView false if the visitor has asked for another view
 */
function update(text, isSameView) {
  const page = new DOMParser().parseFromString(text, "text/html");
  const [here, there] = [partsOf(document), partsOf(page)];
  const isOtherPage = !there.size || [...here.keys()].join() !== [...there.keys()].join();
  if (isOtherPage && isSameView && isInUse(main)) return false;
  let isWhole = true;
  document.dispatchEvent(new Event("quorus:before"));
  document.title = page.title;
  if (isOtherPage) {
    texts.clear();
    for (const [id, part] of there) texts.set(id, part.outerHTML);
    const content = page.getElementById("main")?.childNodes ?? [];
    carryOver(main, () => (main.replaceChildren(...content), main), isSameView);
  } else {
    for (const [id, part] of there) {
      const [old, fresh] = [here.get(id), part.outerHTML];
      if (!old || texts.get(id) === fresh) continue;
      if (isSameView && isInUse(old)) {
        isWhole = false;
        continue;
      }
      texts.set(id, fresh);
      carryOver(old, () => (old.replaceWith(part), part), isSameView);
    }
  }
  document.dispatchEvent(new Event("quorus:update"));
  return isWhole;
}

const addressNow = () => location.pathname + location.search;
// The address and the ETag of the page that is shown.
let shown = addressNow();
let version = "";
// The newest answer, while a part of it has to wait.
let waiting = "";
let since = Date.now();
// Counts the requests. Only the answer to the newest one is shown.
let requests = 0;

/** Requests the page at the present address, and shows it. */
async function refresh() {
  const [address, request] = [addressNow(), ++requests];
  const isSameView = address === shown;
  const headers = new Headers(isSameView && version ? { "If-None-Match": version } : {});
  const answer = await fetch(address, { headers, cache: "no-store" }).catch(() => {
    throw new Error(`${location.host} does not answer. You can open the same page at any other node of the cluster.`);
  });
  const text = await answer.text();
  if (request !== requests) return;
  if (answer.status !== 304) {
    // A proxy may respond with another page, such as its login.
    if (answer.status === 401) throw new Error("your login has ended. Load the page again.");
    if (!answer.ok || !text.includes('id="lost"')) throw new Error(`${location.host} answers ${answer.status}.`);
    // A search leads to another page once a run has its word as id.
    if (new URL(answer.url).pathname !== location.pathname) return location.replace(answer.url);
    [version, waiting] = [answer.headers.get("ETag") ?? "", text];
  }
  if (waiting && update(waiting, isSameView)) waiting = "";
  [shown, since] = [address, Date.now()];
  lost.hidden = true;
  main.removeAttribute("aria-busy");
}

async function look() {
  let next = LOOK_EVERY_MS;
  try {
    // The result of a form has no live parts, and is not updated.
    if (!document.hidden && texts.size && shown === addressNow()) await refresh();
  } catch (error) {
    next = LOOK_LATER_MS;
    const cause = error instanceof Error ? error.message : String(error);
    lost.textContent = `This page shows the state of ${timeText(new Date(since))}: ${cause}`;
    lost.hidden = false;
  }
  // A page that is costly to build names a longer pause, in seconds.
  setTimeout(look, Math.max(next, 1000 * Number(main.querySelector("[data-every]")?.getAttribute("data-every") ?? 0)));
}

/** Shows the view of the present address. If that fails, the browser loads it, and shows the error. */
async function follow() {
  main.setAttribute("aria-busy", "true");
  await refresh().catch(() => location.reload());
}

/** Shows another view of this page in place. @param {string} address */
export async function swap(address) {
  if (new URL(address, location.href).href !== location.href) history.pushState(null, "", address);
  await follow();
}

export function keepCurrent() {
  document.addEventListener("click", (event) => {
    const address = event.target instanceof Element && event.target.closest("a[data-swap]")?.getAttribute("href");
    if (!address || event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    swap(address);
  });
  addEventListener("popstate", () => (shown !== addressNow() || main.hasAttribute("aria-busy")) && follow());
  setTimeout(look, LOOK_EVERY_MS);
}
