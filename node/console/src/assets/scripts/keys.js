// The keyboard shortcuts that frame.rs lists.

/** @param {string} selector */
function focus(selector) {
  const found = [...document.querySelectorAll(selector)].find((element) => element.checkVisibility());
  if (found instanceof HTMLElement) found.focus();
  return found !== undefined;
}

/** @param {number} step */
function move(step) {
  const links = [...document.querySelectorAll("tbody tr")].flatMap((row) => row.querySelector("a") ?? []);
  const at = links.findIndex((link) => link.closest("tr") === document.activeElement?.closest("tbody tr"));
  links.at(at < 0 ? Math.min(0, step) : Math.min(links.length - 1, Math.max(0, at + step)))?.focus();
}

/** @type {Record<string, () => unknown>} */
const actions = {
  "/": () => focus("#filter") || focus("#find"),
  f: () => focus("main :is([data-offer], form[method=post] :is(input, select, textarea))"),
  j: () => move(1),
  k: () => move(-1),
  x: () => document.activeElement?.closest(".run-list tbody tr")?.querySelector("input")?.click(),
  "?": () => {
    const list = document.querySelector("dialog#keys");
    if (list instanceof HTMLDialogElement) return list.open ? list.close() : list.showModal();
  },
};

document.addEventListener("keydown", (event) => {
  const isTyping = event.target instanceof Element && event.target.closest("input:not(.run-list *), textarea, select");
  if (isTyping || document.querySelector(":popover-open")) return;
  const action = actions[event.key];
  if (event.ctrlKey || event.metaKey || event.altKey || !action) return;
  event.preventDefault();
  action();
});
