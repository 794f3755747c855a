// Shows the description of a mark in a chart at once, and zooms the timeline to a period that is dragged across.
import { swap } from "./live.js";

const CHARTS = ".timeline-line > svg, .step-grid, .run-strip, svg.trend";
// A shorter movement, in pixels, is a click.
const DRAG_MIN = 8;

const tip = Object.assign(document.createElement("div"), { id: "chart-tip", hidden: true });
tip.setAttribute("aria-hidden", "true");

/** The description of a mark. Its title is taken away, so that the browser does not show it too. @param {Element} target */
function description(target) {
  const mark = target.closest("[data-tip], a[title], :has(> title)");
  if (!mark?.closest(CHARTS)) return "";
  if (!mark.hasAttribute("data-tip")) {
    const title = mark.querySelector("title");
    const text = title?.textContent ?? mark.getAttribute("title") ?? "";
    mark.setAttribute("data-tip", text);
    mark.setAttribute("aria-label", text);
    mark.removeAttribute("title");
    title?.remove();
  }
  return mark.getAttribute("data-tip") ?? "";
}

document.addEventListener("pointermove", ({ target, clientX, clientY, buttons }) => {
  const text = target instanceof Element && !buttons && target.closest(CHARTS) ? description(target) : "";
  tip.hidden = !text;
  if (!text) return;
  tip.textContent = text;
  document.body.append(tip);
  tip.style.left = "0";
  tip.style.left = `${Math.max(0, Math.min(clientX + 12, document.documentElement.clientWidth - tip.offsetWidth - 8))}px`;
  tip.style.top = `${Math.max(0, clientY - tip.offsetHeight - 12)}px`;
});
for (const event of ["scroll", "keydown"]) document.addEventListener(event, () => (tip.hidden = true), true);

/**
 * The time at a position on the screen, in milliseconds since the begin of the timeline.
 * @param {string} scale pairs of a percentage of the width and a time, such as "0:0 100:2500"
 * @param {DOMRect} box
 * @param {number} x
 */
function timeAt(scale, box, x) {
  const place = ((x - box.left) * 100) / box.width;
  let [placeBefore, msBefore] = [0, 0];
  for (const [at = 0, ms = 0] of scale.split(" ").map((pair) => pair.split(":").map(Number))) {
    if (at >= place)
      return Math.round(at > placeBefore ? ms - ((ms - msBefore) * (at - place)) / (at - placeBefore) : ms);
    [placeBefore, msBefore] = [at, ms];
  }
  return msBefore;
}

document.addEventListener("pointerdown", (down) => {
  const ruler = document.querySelector("#timeline [data-scale]");
  const isOnBars = down.target instanceof Element && down.target.closest(".timeline-lines, .timeline-ruler");
  if (!ruler || !isOnBars || down.button !== 0 || down.pointerType === "touch") return;
  const box = ruler.getBoundingClientRect();
  if (down.clientX < box.left || down.clientX > box.right) return;
  const range = Object.assign(document.createElement("div"), { className: "timeline-range" });
  const drag = new AbortController();
  /** @param {PointerEvent} event @returns {[number, number]} */
  const ends = ({ clientX }) => [
    Math.max(box.left, Math.min(down.clientX, clientX)),
    Math.min(box.right, Math.max(down.clientX, clientX)),
  ];
  /** @param {PointerEvent} event */
  const move = (event) => {
    const [left, right] = ends(event);
    const lines = document.querySelector(".timeline-lines");
    if (!lines || right - left < DRAG_MIN) return range.remove();
    range.style.left = `${left - lines.getBoundingClientRect().left}px`;
    range.style.width = `${right - left}px`;
    lines.append(range);
  };
  /** @param {PointerEvent} event */
  const end = (event) => {
    const [left, right] = ends(event);
    range.remove();
    // The click that follows must still find the listener below.
    setTimeout(() => drag.abort());
    if (event.type !== "pointerup" || right - left < DRAG_MIN) return;
    document.addEventListener("click", (click) => click.preventDefault(), { capture: true, signal: drag.signal });
    const [from = 0, to = 0] = [left, right].map((x) => timeAt(ruler.getAttribute("data-scale") ?? "", box, x));
    const address = new URL(ruler.getAttribute("data-view") ?? "", location.href);
    address.searchParams.set("zoom", `${from}-${Math.max(to, from + 1)}`);
    swap(address.href);
  };
  document.addEventListener("pointermove", move, { signal: drag.signal });
  document.addEventListener("pointerup", end, { signal: drag.signal });
  document.addEventListener("pointercancel", end, { signal: drag.signal });
  // The lines are links, which the browser would drag.
  document.addEventListener("dragstart", (event) => event.preventDefault(), { signal: drag.signal });
});

// In a long timeline, the selected step can be far below.
const selected = document.querySelector(".timeline-line[aria-current]");
const lines = selected?.closest(".scroll");
if (selected instanceof HTMLElement && lines && selected.offsetTop > lines.clientHeight - 60) {
  lines.scrollTop = selected.offsetTop - lines.clientHeight / 2;
}
