// The filter and the chart of runs. Without this script, a choice needs the button "Find", and a bar is a plain link.

const BARS = ".run-chart a";

/** @param {Event} event */
const barOf = (event) => (event.target instanceof Element ? event.target.closest(BARS) : null);
const bars = () => [...document.querySelectorAll(BARS)];

// The arrow keys change a closed list at each step, so a choice by keys is sent by Enter or when the list is left.
let isByKeys = false;
/** @param {Event} event */
function send({ target }) {
  if (!(target instanceof HTMLSelectElement && target.matches(".run-filter select"))) return;
  if (target.value !== (new URLSearchParams(location.search).get(target.name) ?? "")) target.form?.requestSubmit();
}
document.addEventListener("pointerdown", () => (isByKeys = false));
document.addEventListener("keydown", (event) => {
  isByKeys = event.key !== "Enter";
  if (!isByKeys) send(event);
});
document.addEventListener("change", (event) => isByKeys || send(event));
document.addEventListener("focusout", (event) => isByKeys && send(event));
// After a step back, the form shows the filter of its address, not what was chosen next.
addEventListener("pageshow", (event) => {
  const form = document.querySelector("form.run-filter");
  if (event.persisted && form instanceof HTMLFormElement) form.reset();
});

const tip = Object.assign(document.createElement("div"), { className: "run-tip", hidden: true, ariaHidden: "true" });

/** Shows the numbers of a bar below it. @param {Element | null} bar */
function tell(bar) {
  tip.hidden = !bar;
  if (!bar) return;
  tip.textContent = bar.getAttribute("aria-label");
  document.body.append(tip);
  const box = bar.getBoundingClientRect();
  const left = Math.min(box.left + (box.width - tip.offsetWidth) / 2, document.body.clientWidth - tip.offsetWidth - 8);
  tip.style.left = `${Math.max(8, left)}px`;
  tip.style.top = `${box.bottom + 6}px`;
}
document.addEventListener("pointerover", (event) => tell(barOf(event)));
document.addEventListener("focusin", (event) => tell(barOf(event)));
document.addEventListener("scroll", () => tell(null));

// The chart is one stop of the tab key, and the arrow keys move between its bars.
function prepare() {
  const all = bars();
  for (const bar of all) {
    bar.setAttribute("tabindex", bar === all.at(-1) ? "0" : "-1");
    // Browsers would show the title late, and beside the tip.
    const title = bar.querySelector("title");
    if (title) bar.setAttribute("aria-label", title.textContent ?? "");
    title?.remove();
  }
}
prepare();
document.addEventListener("quorus:update", prepare);
document.addEventListener("keydown", (event) => {
  const bar = barOf(event);
  const next = { ArrowLeft: bar?.previousElementSibling, ArrowRight: bar?.nextElementSibling }[event.key];
  if (next instanceof SVGAElement && !event.altKey && !event.metaKey) next.focus();
});

// Dragging across bars chooses the time of all of them.
/** @type {number | undefined} */
let dragFrom;

/** The bars between the begin of the drag and the pointer. @param {PointerEvent} event */
function dragged({ clientX }) {
  if (dragFrom === undefined || Math.abs(clientX - dragFrom) < 5) return [];
  const [left, right] = [Math.min(dragFrom, clientX), Math.max(dragFrom, clientX)];
  return bars().filter((bar) => bar.getBoundingClientRect().right > left && bar.getBoundingClientRect().left < right);
}

/** @param {Element[]} chosen */
const mark = (chosen) => bars().forEach((bar) => bar.classList.toggle("dragged", chosen.includes(bar)));

document.addEventListener("pointerdown", (event) => {
  const isInChart = event.target instanceof Element && event.target.closest(".run-chart");
  dragFrom = isInChart && event.pointerType === "mouse" && event.button === 0 ? event.clientX : undefined;
});
document.addEventListener("dragstart", (event) => dragFrom === undefined || event.preventDefault());
document.addEventListener("pointermove", (event) => dragFrom === undefined || mark(dragged(event)));
document.addEventListener("pointerup", (event) => {
  const addresses = dragged(event).map((bar) => new URL(bar.getAttribute("href") ?? "", location.href));
  dragFrom = undefined;
  mark([]);
  const [first, last] = [addresses[0], addresses.at(-1)];
  if (!first || !last) return;
  first.searchParams.set("until", last.searchParams.get("until") ?? "");
  location.assign(first);
});
