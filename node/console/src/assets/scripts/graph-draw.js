// Reads the shapes of the boxes that the server sent, moves the boxes to their places, and draws the edges.

/** @typedef {import("./graph-layout.js").Shape} Shape */
/** @typedef {import("./graph-layout.js").Layout} Layout */

const SVG = "http://www.w3.org/2000/svg";
/** A box is as wide as its name needs, within bounds. Its state has no effect, so boxes stay where they are. */
const WIDTH = { most: 320, perCharacter: 7.5, perButton: 24, ofFrame: 260 };
/** Boxes of a run have room for a state and a duration. */
const OF_RUN = { least: 176, besideName: 88 };
const OF_DEFINITION = { least: 120, besideName: 48 };

/** @type {WeakMap<Layout, SVGElement>} */
const drawnEdges = new WeakMap();

/** @type {(scope: Element | null) => HTMLElement[]} */
const boxesOf = (scope) => [...(scope?.children ?? [])].filter((child) => child instanceof HTMLElement);

/** @type {(box: HTMLElement) => HTMLElement | null} */
const scopeOf = (box) => box.querySelector(":scope > .graph-scope");

/** @type {(scope: Element | null) => Shape[]} */
export function shapesOf(scope) {
  return boxesOf(scope).map((box) => {
    const { box: id = "", needs, level, apart } = box.dataset;
    const own = /** @type {HTMLElement} */ (box.firstElementChild);
    /** @type {HTMLElement | null} */
    const items = own.querySelector(".graph-items");
    const { least, besideName } = box.closest(".graph-scope[data-live]") ? OF_RUN : OF_DEFINITION;
    const named = Math.min(WIDTH.most, Math.max(least, besideName + WIDTH.perCharacter * id.length));
    const buttons = WIDTH.perButton * own.querySelectorAll(".graph-side").length;
    // Even widths have their centres on whole pixels.
    const width =
      2 * Math.ceil(Math.max(named + buttons, apart === undefined ? 0 : WIDTH.ofFrame, items?.offsetWidth ?? 0) / 2);
    const inside = shapesOf(scopeOf(box));
    return {
      id,
      needs: needs?.split(" ") ?? [],
      level: Number(level ?? 0),
      isApart: apart !== undefined,
      width,
      height: own.offsetHeight,
      inside,
    };
  });
}

/** @type {(scope: HTMLElement, layout: Layout) => void} */
export function draw(scope, layout) {
  put(scope, layout);
  for (const box of boxesOf(scope)) {
    const place = layout.boxes.get(box.dataset.box ?? "");
    const inner = scopeOf(box);
    if (place) put(box, place);
    if (inner && place?.inside) draw(inner, place.inside);
  }
  scope.querySelector(":scope > svg")?.remove();
  scope.prepend(edgesOf(layout));
}

/** @type {(element: HTMLElement, place: {x: number, y: number, width: number, height: number}) => void} */
function put(element, { x, y, width, height }) {
  Object.assign(element.style, { left: `${x}px`, top: `${y}px`, width: `${width}px`, height: `${height}px` });
}

/** @type {(layout: Layout) => SVGElement} */
function edgesOf(layout) {
  const known = drawnEdges.get(layout);
  if (known) return known;
  const edges = create("svg", {
    class: "graph-edges",
    width: layout.width,
    height: layout.height,
    "aria-hidden": "true",
  });
  for (const { from, to, line, head } of layout.edges) {
    const edge = create("g", { "data-from": from, "data-to": to });
    edge.append(create("path", { class: "graph-line", d: line }), create("path", { class: "graph-arrow", d: head }));
    edges.append(edge);
  }
  drawnEdges.set(layout, edges);
  return edges;
}

/** @type {(name: string, attributes: Record<string, string | number>) => SVGElement} */
function create(name, attributes) {
  const element = document.createElementNS(SVG, name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, String(value));
  return element;
}

/**
 * Emphasises the edges of one box, and draws them over the others.
 * @type {(graph: Element, box: HTMLElement | null) => void}
 */
export function emphasise(graph, box) {
  for (const edge of graph.querySelectorAll(".graph-near")) edge.classList.remove("graph-near");
  const id = CSS.escape(box?.dataset.box ?? "");
  const edges = box?.parentElement?.querySelector(":scope > svg");
  for (const edge of edges?.querySelectorAll(`[data-from="${id}"], [data-to="${id}"]`) ?? []) {
    edge.classList.add("graph-near");
    edges?.append(edge);
  }
}
