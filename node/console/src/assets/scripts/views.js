// Saved views of the list of runs: the browser stores the address of a filter under a name.

const KEY = `quorus-views ${location.pathname}`;
const [list, form] = [document.getElementById("saved-views"), document.getElementById("save-view")];

/** The query of each view by its name. @returns {Map<string, string>} */
function read() {
  try {
    return new Map(JSON.parse(localStorage.getItem(KEY) ?? "[]"));
  } catch {
    return new Map();
  }
}

/** Returns false if the browser stores nothing. @param {(views: Map<string, string>) => unknown} change */
function write(change) {
  const views = read();
  change(views);
  try {
    localStorage.setItem(KEY, JSON.stringify([...views]));
  } catch {
    return false;
  }
  show();
  return true;
}

/** The query of this page from its beginning. */
function query() {
  const parameters = [...new URLSearchParams(location.search)].filter(([name, value]) => value && name !== "page");
  return String(new URLSearchParams(parameters.toSorted()));
}

/** Shows characters that would reorder or hide text as escapes, as all pages do. @param {string} text */
function readable(text) {
  return text.replace(
    /[\p{Bidi_Control}\p{Cc}\p{Zl}\p{Zp}]/gu,
    (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}

/** @param {[string, string]} view */
function chip([name, saved]) {
  const view = Object.assign(document.createElement("span"), { className: "chip" });
  if (saved === query()) view.ariaCurrent = "true";
  const link = Object.assign(document.createElement("a"), { href: `runs?${saved}`, textContent: readable(name) });
  const label = `Remove the view ${readable(name)}`;
  const remove = Object.assign(document.createElement("button"), { textContent: "×", title: label, ariaLabel: label });
  remove.addEventListener("click", () => {
    write((views) => views.delete(name));
    document.getElementById("offer-view")?.focus();
  });
  view.append(link, remove);
  return view;
}

function show() {
  list?.replaceChildren(...[...read()].map(chip));
}

if (form instanceof HTMLFormElement) {
  document.getElementById("offer-view")?.removeAttribute("hidden");
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    const name = form.querySelector("input")?.value.trim() ?? "";
    const isSaved = write((views) => views.set(name, query()));
    form.querySelector(".refusal")?.toggleAttribute("hidden", isSaved);
    if (!isSaved) return;
    form.reset();
    form.hidePopover();
  });
  // Another tab may change the views.
  addEventListener("storage", show);
  show();
}
