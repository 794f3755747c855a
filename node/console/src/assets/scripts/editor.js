// The editor of definitions: checks the text while the visitor types, shows it in colours, and keeps a draft of it.
// The form is sent without loading the page, so the text stays whatever the answer is.

const PAUSE_MS = 250;
// The parts of a line that get a colour. Each group is named like its class.
const TOKENS =
  /(?<comment>(?<=^|\s)#.*)|(?<key>(?<=^[\s-]*|[{,]\s*)[\w./-]+(?=:(?:\s|$)))|(?<expression>\$\{[^{}]*\})|(?<quoted>(?<=^|[\s[{,:])(?:"(?:[^"\\]|\\.)*"|'[^']*'))/g;
// Longer lines get no colours, because the search for tokens would take too long.
const COLOURED_MAX = 500;

/** @param {string} id */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {string} text */
function lineOf(text) {
  const line = document.createElement("div");
  let end = 0;
  for (const match of text.length > COLOURED_MAX ? [] : text.matchAll(TOKENS)) {
    const token = document.createElement("span");
    token.className = Object.entries(match.groups ?? {}).find(([, found]) => found)?.[0] ?? "";
    token.textContent = match[0];
    line.append(text.slice(end, match.index), token);
    end = match.index + match[0].length;
  }
  line.append(text.slice(end));
  return line;
}

/** The place of a character in a line, as a node and an offset. @param {Element} line @param {number} offset */
function placeIn(line, offset) {
  for (const child of line.childNodes) {
    const length = child.textContent?.length ?? 0;
    if (offset <= length) return /** @type {const} */ ([child.firstChild ?? child, offset]);
    offset -= length;
  }
  return /** @type {const} */ ([line, line.childNodes.length]);
}

/** Keeps the text until it is applied, the tab is closed, or the visitor logs out. A definition may hold secrets. */
const draft = {
  key: `quorus-draft ${location.pathname}${location.search}`,
  read() {
    try {
      return sessionStorage.getItem(this.key);
    } catch {
      return null;
    }
  },
  /** Returns false if the browser does not store it. @param {string | null} text null removes the draft */
  write(text) {
    try {
      if (text === null) sessionStorage.removeItem(this.key);
      else sessionStorage.setItem(this.key, text);
      return true;
    } catch {
      return text === null;
    }
  },
};

/** @param {HTMLFormElement} form @param {HTMLTextAreaElement} field */
function edit(form, field) {
  const [lines, state] = [byId("lines"), byId("editor-state")];
  /** The lines that are shown. @type {string[]} */
  let shown = [];
  let isStored = true;
  let timer = 0;
  let isApplying = false;
  // Counts changes and requests. An answer is shown only if nothing has happened since its request.
  let turn = 0;
  let drawn = "";

  /** Replaces the lines that differ from the field. */
  function mirror() {
    const now = field.value.split("\n");
    let [first, rest] = [0, 0];
    const common = Math.min(now.length, shown.length);
    while (first < common && now[first] === shown[first]) first++;
    while (first + rest < common && now.at(-1 - rest) === shown.at(-1 - rest)) rest++;
    // Elements are reused, because the browser numbers all lines anew when one is added or removed.
    for (; first + rest < common; first++)
      lines.children[first]?.replaceChildren(...lineOf(now[first] ?? "").childNodes);
    for (let count = shown.length - rest - first; count > 0; count--) lines.children[first]?.remove();
    const fresh = document.createDocumentFragment();
    for (const text of now.slice(first, now.length - rest)) fresh.append(lineOf(text));
    lines.insertBefore(fresh, lines.children[first] ?? null);
    shown = now;
    field.scrollTop = 0;
  }

  /** The line of a mistake from 0, and its begin and end there. The node counts characters. @param {Element} link */
  function spanOf(link) {
    const [line = 0, column = 1, length = 0] = ["line", "column", "length"].map((name) =>
      Number(link.getAttribute(`data-${name}`)),
    );
    const characters = Array.from(shown[line - 1] ?? "");
    const offset = (/** @type {number} */ count) => characters.slice(0, Math.max(0, count)).join("").length;
    return { line: line - 1, begin: offset(column - 1), end: offset(column - 1 + length) };
  }

  function markMistakes() {
    for (const line of lines.querySelectorAll(":scope > [class]")) line.removeAttribute("class");
    // A mistake comes after a warning in the same line, and so determines its colour.
    for (const tone of ["unsure", "bad"]) {
      const ranges = [];
      for (const link of form.querySelectorAll(`#findings [data-tone=${tone}]`)) {
        const { line, begin, end } = spanOf(link);
        const [element, range] = [lines.children[line], new Range()];
        if (!element) continue;
        element.className = tone;
        range.setStart(...placeIn(element, begin));
        range.setEnd(...placeIn(element, end));
        ranges.push(range);
      }
      CSS.highlights?.set(tone, new Highlight(...ranges));
    }
  }

  /** @param {Document} page */
  function show(page) {
    const take = (/** @type {string} */ id) => byId(id).replaceChildren(...(page.getElementById(id)?.childNodes ?? []));
    const drawing = page.getElementById("drawing");
    // While the text has mistakes, its last graph stays.
    const isOutdated = Boolean(
      drawing?.querySelector(":scope > .empty") && page.querySelector("#findings [data-tone=bad]"),
    );
    document.dispatchEvent(new Event("quorus:before"));
    byId("drawing").classList.toggle("outdated", isOutdated && !byId("drawing").querySelector(":scope > .empty"));
    if (!isOutdated && drawing && drawing.innerHTML !== drawn) {
      drawn = drawing.innerHTML;
      const hadFocus = document.activeElement?.id === "shown";
      take("drawing");
      if (hadFocus) document.getElementById("shown")?.focus();
    }
    take("findings");
    take("changes");
    byId("review").classList.toggle("primary", !byId("changes").hasChildNodes());
    document.dispatchEvent(new Event("quorus:update"));
    markMistakes();
  }

  /** Sends the form, and returns the page of the answer. @param {string} change */
  async function ask(change) {
    const body = new URLSearchParams({ change, only: "results" });
    for (const [name, value] of new FormData(form)) if (typeof value === "string") body.set(name, value);
    const answer = await fetch(form.action, { method: "POST", body }).catch(() => {
      throw new Error(`${location.host} does not answer.`);
    });
    if (answer.status === 401) throw new Error("Your login has ended. Load the page again.");
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    if (page.getElementById("editor")) return page;
    throw new Error(page.querySelector("main p")?.textContent ?? `${location.host} answers ${answer.status}.`);
  }

  /** @param {string} change */
  async function send(change) {
    if (isApplying) return;
    clearTimeout(timer);
    const own = ++turn;
    // The visitor has to see the result of a change, so nothing may replace it meanwhile.
    field.readOnly = isApplying = change === "apply";
    form.setAttribute("aria-busy", "true");
    try {
      const page = await ask(change);
      if (own !== turn) return;
      state.textContent = "";
      show(page);
      if (form.querySelector("[data-applied]")) {
        field.defaultValue = field.value;
        isStored = draft.write(null);
        byId("draft").hidden = true;
      }
      if (change !== "check") (byId("changes").hasChildNodes() ? byId("changes") : form.querySelector("a"))?.focus();
    } catch (error) {
      const unknown = change === "apply" ? " A review shows whether it was applied." : "";
      if (own === turn)
        state.textContent = `${error instanceof Error ? error.message : String(error)} Your text is kept.${unknown}`;
    } finally {
      if (own === turn) form.removeAttribute("aria-busy");
      if (change === "apply") field.readOnly = isApplying = false;
    }
  }

  function changed() {
    mirror();
    isStored = draft.write(field.value === field.defaultValue ? null : field.value);
    // The review was about the text before.
    byId("changes").replaceChildren();
    turn++;
    clearTimeout(timer);
    timer = setTimeout(() => send("check"), PAUSE_MS);
  }

  /** Replaces the selected text. Only `execCommand` does that so that the visitor can undo it. @param {string} text */
  const type = (text) => document.execCommand("insertText", false, text);

  field.addEventListener("input", changed);
  field.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" || event.isComposing || event.shiftKey || event.altKey) return;
    if (event.ctrlKey || event.metaKey) return void send("review");
    // The next line begins below the first word of this one.
    const line = field.value.slice(0, field.selectionStart).split("\n").at(-1) ?? "";
    if (type(`\n${" ".repeat(line.match(/^ *(- +)?/)?.[0].length ?? 0)}`)) event.preventDefault();
  });
  form.addEventListener("change", (event) => event.target === document.getElementById("shown") && send("check"));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    send(event.submitter?.getAttribute("value") ?? "check");
  });
  byId("findings").addEventListener("click", (event) => {
    const link = event.target instanceof Element && event.target.closest("a");
    if (!link) return;
    event.preventDefault();
    const { line, begin, end } = spanOf(link);
    const start = shown.slice(0, Math.max(0, line)).reduce((sum, text) => sum + text.length + 1, 0);
    field.focus({ preventScroll: true });
    field.setSelectionRange(start + begin, start + end);
    lines.children[line]?.scrollIntoView({ block: "center" });
  });
  form.querySelector("#draft button")?.addEventListener("click", () => {
    byId("draft").hidden = true;
    field.select();
    field.focus();
    if (!type(field.defaultValue)) field.value = field.defaultValue;
    changed();
  });
  addEventListener("beforeunload", (event) => isStored || event.preventDefault());

  lines.replaceChildren();
  form.classList.add("scripted");
  // The visitor may have typed before this script was loaded.
  const kept = field.value === field.defaultValue ? draft.read() : null;
  if (kept !== null && kept !== field.value) {
    field.value = kept;
    byId("draft").hidden = false;
  }
  if (field.value === field.defaultValue) mirror();
  else changed();
  markMistakes();
}

// A logout removes the drafts of all tabs.
const logouts = new BroadcastChannel("quorus-logout");
logouts.addEventListener("message", () => sessionStorage.clear());
document.addEventListener("submit", ({ submitter }) => {
  if (submitter?.getAttribute("value") !== "log_out") return;
  // oxlint-disable-next-line unicorn/require-post-message-target-origin -- a channel has no target origin
  logouts.postMessage(null);
  sessionStorage.clear();
});

const [form, field] = [document.getElementById("editor"), document.getElementById("text")];
if (form instanceof HTMLFormElement && field instanceof HTMLTextAreaElement) edit(form, field);
