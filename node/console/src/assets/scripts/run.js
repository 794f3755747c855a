// The page of a run: follows and searches logs, and inserts the comparison with earlier runs.
import { swap } from "./live.js";

// Each request for log lines is an entry of the audit log. So a log without new lines is requested less and less often.
const FOLLOW_MS = 2000;
const FOLLOW_QUIET_MS = 15000;
const COPIED_MS = 1500;

/** Requests HTML. Returns null if that fails: live.js tells the visitor of a lost connection. @param {string} address */
async function request(address) {
  try {
    const answer = await fetch(address, { cache: "no-store" });
    return answer.ok ? new DOMParser().parseFromString(await answer.text(), "text/html") : null;
  } catch {
    return null;
  }
}

/** The ranges of an element's text that match. @param {Element} element @param {RegExp} pattern */
function matches(element, pattern) {
  const found = [...(element.textContent ?? "").matchAll(pattern)];
  /** The text node at a position. Colours split a line into several nodes. @param {number} offset @returns {[Node, number]} */
  const place = (offset) => {
    const nodes = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
    while (nodes.nextNode() && offset > (nodes.currentNode.nodeValue?.length ?? 0))
      offset -= nodes.currentNode.nodeValue?.length ?? 0;
    return [nodes.currentNode, offset];
  };
  return found.map((match) => {
    const range = new Range();
    range.setStart(...place(match.index));
    range.setEnd(...place(match.index + match[0].length));
    return range;
  });
}

/** @param {Element} form */
const logOf = (form) => document.getElementById(form.getAttribute("data-log") ?? "");

/** Hides the lines that lack the text of their log's search, and marks the text in the others. */
function search() {
  const marks = new Highlight();
  for (const form of document.querySelectorAll(".log-tools")) {
    const [field, count, log] = [form.querySelector("input[type=search]"), form.querySelector("output"), logOf(form)];
    if (!(field instanceof HTMLInputElement) || !count || !log) continue;
    const pattern = new RegExp(field.value.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"), "gi");
    let lines = 0;
    for (const text of log.querySelectorAll("code")) {
      const found = field.value ? matches(text, pattern) : [];
      for (const range of found) marks.add(range);
      if (found.length) lines += 1;
      text.parentElement?.toggleAttribute("hidden", field.value !== "" && !found.length);
    }
    count.value = field.value ? `${lines} found` : "";
  }
  CSS.highlights.set("found", marks);
}

/** Lets the node search if the page does not have all lines. @param {HTMLFormElement} form */
function searchAll(form) {
  if (!logOf(form)?.querySelector("[data-partial]")) return;
  const fields = [...new FormData(form)].filter(([, value]) => value).map(([name, value]) => [name, String(value)]);
  swap(`run?${new URLSearchParams(fields)}`);
}

/** Adds new lines to a log. Lines that are the same stay, so that a selection in them does. @param {Element} log @param {Element} fresh */
function extend(log, fresh) {
  const list = log.querySelector("ol");
  if (!list) return false;
  const [here, there] = [[...list.children], [...fresh.children]];
  let same = 0;
  while (same < here.length && here[same]?.textContent === there[same]?.textContent) same += 1;
  if (same === here.length && same === there.length) return false;
  const top = distanceFromTop(log);
  for (const line of here.slice(same)) line.remove();
  list.append(...there.slice(same));
  list.toggleAttribute("data-partial", fresh.hasAttribute("data-partial"));
  search();
  scrollFromTop(log, top);
  return true;
}

/** Null if the log is scrolled to its end. Its `scrollTop` is 0 there, and negative above. @param {Element} log */
const distanceFromTop = (log) => (log.scrollTop > -4 ? null : log.scrollHeight + log.scrollTop);
/** @param {Element} log @param {number | null | undefined} top */
const scrollFromTop = (log, top) => log.scrollTo({ top: typeof top === "number" ? top - log.scrollHeight : 0 });

/** Requests the new lines of a log, as long as it is on the page. @param {Element} log */
async function follow(log) {
  const source = log.getAttribute("data-source");
  if (!source) return;
  for (let pause = FOLLOW_MS; ;) {
    // oxlint-disable-next-line no-await-in-loop
    await new Promise((resolve) => setTimeout(resolve, pause));
    if (!log.isConnected) return;
    // In a long log, new lines push out earlier ones, which the visitor may be reading.
    if (document.hidden || distanceFromTop(log) !== null) continue;
    // oxlint-disable-next-line no-await-in-loop
    const fresh = (await request(source))?.querySelector("body > ol");
    pause = fresh && extend(log, fresh) ? FOLLOW_MS : Math.min(FOLLOW_QUIET_MS, pause * 1.3);
  }
}

/** The last comparison. It is shown until the next one is there. @type {{ key: string, lines: Element } | null} */
let compared = null;

/** @param {Element} link */
async function compare(link) {
  const [place, address] = [link.parentElement, link.getAttribute("href") ?? ""];
  const key = `${address} ${link.getAttribute("data-progress")}`;
  if (compared) place?.replaceChildren(compared.lines);
  if (compared?.key === key) return;
  const lines = (await request(address))?.getElementById("compared");
  if (!lines || !place?.isConnected) return;
  compared = { key, lines };
  lines.tabIndex = 0;
  place.replaceChildren(lines);
  document.dispatchEvent(new Event("quorus:update"));
}

/** @param {Element} value */
function addCopyButton(value) {
  const button = Object.assign(document.createElement("button"), {
    type: "button",
    className: "copy",
    title: "Copy",
    ariaLabel: "Copy",
  });
  const show = (/** @type {"copy" | "good" | "bad"} */ icon) => {
    button.innerHTML = `<svg class="icon" aria-hidden="true"><use href="#i-${icon}"></use></svg>`;
  };
  button.addEventListener("click", async () => {
    show(
      await navigator.clipboard.writeText(value.textContent ?? "").then(
        () => "good",
        () => "bad",
      ),
    );
    setTimeout(() => show("copy"), COPIED_MS);
  });
  show("copy");
  value.prepend(button);
}

/** The elements that this script has seen. An update of the page replaces some of them. @type {WeakSet<Element>} */
const known = new WeakSet();
/** @param {Element} element */
const isNew = (element) => !known.has(element) && Boolean(known.add(element));
/** Where each log was scrolled to before an update, by its name. @type {Map<string | null, number | null>} */
let positions = new Map();
const selectedStep = () => new URLSearchParams(location.search).get("step");
let shownStep = selectedStep();

function updated() {
  const logs = [...document.querySelectorAll(".log")].filter(isNew);
  if (logs.length) search();
  for (const log of logs) {
    scrollFromTop(log, positions.get(log.ariaLabel));
    follow(log);
  }
  // Browsers have a clipboard only on HTTPS and on localhost.
  if (isSecureContext) [...document.querySelectorAll(".pane pre:not(dialog *)")].filter(isNew).forEach(addCopyButton);
  const link = document.getElementById("compare");
  if (link && isNew(link)) compare(link);
  // On a narrow screen, the panel is below the view.
  if (shownStep !== selectedStep()) document.getElementById("step")?.scrollIntoView({ block: "nearest" });
  shownStep = selectedStep();
}

if (document.querySelector(".workspace")) {
  document.addEventListener("quorus:before", () => {
    positions = new Map([...document.querySelectorAll(".log")].map((log) => [log.ariaLabel, distanceFromTop(log)]));
  });
  document.addEventListener("quorus:update", updated);
  document.addEventListener("input", ({ target }) => {
    if (!(target instanceof HTMLInputElement) || !target.form?.matches(".log-tools")) return;
    search();
    if (!target.value && target.defaultValue) searchAll(target.form);
  });
  document.addEventListener("submit", (event) => {
    if (!(event.target instanceof HTMLFormElement) || !event.target.matches(".log-tools")) return;
    event.preventDefault();
    searchAll(event.target);
  });
  updated();
}
