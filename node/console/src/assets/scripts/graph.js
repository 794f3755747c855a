// The graph of a plan. A page has at most one.
//
// The server sends the boxes (`graph/boxes.rs`), and sends them again when a state changes. The layout and the view
// are kept here, so they outlast these updates.

import { draw, emphasise, shapesOf } from "./graph-draw.js";
import { layOut } from "./graph-layout.js";
import { View, zoomToFit } from "./graph-view.js";

/** @typedef {import("./graph-layout.js").Layout} Layout */

const view = new View();
const resizes = new ResizeObserver(() => arrange());
/** The shapes as a text, and their layout in each direction. */
let known = { shapes: "", layouts: /** @type {Layout[]} */ ([]) };
/** The index of the layout that is shown. */
let direction = 0;
/** @type {HTMLElement | null} */
let drawn = null;
/** @type {string | null} */
let selected = null;
/** The container that the user opened or closed last, and where it was. */
let toggled = { id: "", x: 0, y: 0 };
/** The index of the current one among the boxes that the search finds. */
let found = 0;

/** @type {(selector: string) => HTMLElement | null} */
const part = (selector) => document.querySelector(`.graph ${selector}`);
/** @type {(element: EventTarget | null) => HTMLElement | null} */
const boxAround = (element) => (element instanceof Element ? element.closest(".graph-box") : null);
const selection = () => part("[aria-current]");
const toggle = () => document.getElementById(toggled.id);

function update() {
  const [pane, scope] = [part(".graph-pane"), part(".graph-scope")];
  if (!pane || !scope || scope === drawn) return;
  if (pane !== view.pane) attach(pane);
  // A hidden graph can't be measured. It is drawn when it gets a size.
  if (pane.clientWidth === 0) return;
  const shapes = shapesOf(scope);
  const text = JSON.stringify(shapes);
  const isNew = text !== known.shapes;
  if (isNew) known = { shapes: text, layouts: [layOut(shapes, "down"), layOut(shapes, "right")] };
  drawn = scope;
  if (isNew && !view.isChosen) arrange();
  else show();

  const moved = isNew && view.isChosen && toggle();
  if (moved) view.pan(toggled.x - view.placeOf(moved).x, toggled.y - view.placeOf(moved).y);
  if (isNew) toggled.id = "";
  const current = selection();
  const step = new URLSearchParams(current?.getAttribute("href")?.split("?")[1]).get("step");
  // The page selects the active step by itself. That must not move a view that the user has chosen.
  const mayMove = !view.isChosen || new URLSearchParams(location.search).has("step");
  if (current && step !== selected && mayMove) view.reveal(current);
  selected = step;
  search();
}

/** Chooses the direction and the view that suit the pane, unless the user has chosen a view. */
function arrange() {
  if (!drawn?.isConnected) return update();
  if (view.isChosen) return view.show();
  const [down, right] = known.layouts.map((layout) => zoomToFit(view.pane, layout));
  direction = right > down ? 1 : 0;
  show();
  view.begin(
    boxAround(toggle())?.firstElementChild ??
      selection() ??
      part(".graph-box:is(.bad, .busy, .approval) .graph-head") ??
      part(".graph-head"),
  );
}

function show() {
  if (!drawn) return;
  const layout = known.layouts[direction];
  draw(drawn, layout);
  emphasise(view.pane, boxAround(selection()));
  view.size = layout;
  view.show();
}

/** Marks the boxes whose names have the text of the search, and returns the current one. */
function search() {
  const input = /** @type {HTMLInputElement} */ (part(".graph-find"));
  const text = input.value.trim().toLowerCase();
  for (const box of view.pane.querySelectorAll(".graph-found")) box.classList.remove("graph-found");
  const has = (/** @type {string} */ name) => `.graph-box:not([data-apart])[${name}*="${CSS.escape(text)}"]`;
  // A closed container stands for the steps that it holds.
  const boxes = text ? [...view.pane.querySelectorAll(`${has("data-box")}, ${has("data-holds")}`)] : [];
  const isExact = (/** @type {Element} */ box) => Number(box.getAttribute("data-box") === text);
  boxes.sort((one, other) => isExact(other) - isExact(one));
  for (const box of boxes) box.classList.add("graph-found");
  found = boxes.length > 0 ? (found + boxes.length) % boxes.length : 0;
  const count = part(".graph-count");
  if (count) count.textContent = text && (boxes.length > 0 ? `${found + 1} of ${boxes.length}` : "no such step");
  return boxes.at(found);
}

/** @type {(index: number) => void} */
function goTo(index) {
  found = index;
  const head = search()?.querySelector(".graph-head");
  if (!head) return;
  view.isChosen = true;
  view.centre(head);
  emphasise(view.pane, boxAround(head));
}

/** @type {(pane: HTMLElement) => void} */
function attach(pane) {
  view.attach(pane);
  resizes.disconnect();
  resizes.observe(pane);
  const graph = /** @type {HTMLElement} */ (pane.closest(".graph"));
  graph.classList.add("graph-drawn");
  graph.addEventListener("click", ({ target }) => {
    const control = target instanceof Element ? target.closest("[data-zoom], [data-toggle]") : null;
    if (!(control instanceof HTMLElement)) return;
    if (control.dataset.zoom) view.act(control.dataset.zoom);
    else toggled = { id: control.id, ...view.placeOf(control) };
  });
  pane.addEventListener("pointerover", ({ target }) => emphasise(pane, boxAround(target) ?? boxAround(selection())));
  pane.addEventListener("pointerleave", () => emphasise(pane, boxAround(selection())));
  // Not on every focus: an update restores the focus, and that must not move the view.
  pane.addEventListener("keyup", ({ key, target }) => {
    if (key !== "Tab" || !(target instanceof Element) || target === pane) return;
    view.reveal(target);
    emphasise(pane, boxAround(target));
  });
  const input = part(".graph-find");
  input?.addEventListener("input", () => goTo(0));
  input?.addEventListener("keydown", (event) => {
    if (event.key === "ArrowDown" || event.key === "ArrowUp") goTo(found + (event.key === "ArrowDown" ? 1 : -1));
    else if (event.key === "Enter") choose();
    else return;
    event.preventDefault();
  });
}

/** Selects the step that the search has found, or opens the container that holds it. */
function choose() {
  const box = search();
  const link = box?.querySelector(box.hasAttribute("data-holds") ? "[data-toggle]" : "a.graph-head");
  if (link instanceof HTMLElement) link.click();
  else goTo(found + 1);
}

document.addEventListener("quorus:update", update);
update();
