// The visible part of the graph: zoom, fit and pan, by mouse, touch and keys.

/** @typedef {{x: number, y: number}} Point */
/** @typedef {{width: number, height: number}} Size */

/** The free space around a graph that fits. */
const MARGIN = 16;
const ZOOM_MAX = 2;
const ZOOM_FIT_MAX = 1.15;
const ZOOM_STEP = 1.3;
/** A graph begins with all of its steps in view, unless that needs a smaller zoom than this. */
const ZOOM_READABLE = 0.55;
/** The zoom with which a larger graph begins. */
const ZOOM_NEAR = 0.85;
/** Below this zoom, boxes show only their colour. */
const ZOOM_FAR = 0.3;
const KEY_STEP = 80;
/** A pointer that moves less far than this clicks. */
const DRAG_MIN = 4;

/** @type {(value: number, least: number, most: number) => number} */
const clamp = (value, least, most) => Math.min(Math.max(value, least), most);

/**
 * The zoom at which all of a graph is visible.
 * @type {(pane: HTMLElement, size: Size) => number}
 */
export function zoomToFit(pane, { width, height }) {
  return Math.max(0.001, Math.min((pane.clientWidth - 2 * MARGIN) / width, (pane.clientHeight - 2 * MARGIN) / height));
}

export class View {
  /** The position of the graph in the pane. */
  x = 0;
  y = 0;
  zoom = 1;
  /** True after the user has zoomed or panned. */
  isChosen = false;
  /** @type {Size} */
  size = { width: 1, height: 1 };
  /** @type {HTMLElement} */
  pane = document.createElement("div");

  /**
   * Shows this view in a pane. The view outlasts panes that an update replaces.
   * @param {HTMLElement} pane
   */
  attach(pane) {
    this.pane = pane;
    pane.addEventListener("wheel", (event) => this.#wheel(event), { passive: false });
    pane.addEventListener("keydown", (event) => this.#key(event));
    pane.addEventListener("dragstart", (event) => event.preventDefault());
    this.#followPointers(pane);
  }

  /** Moves the graph, but not out of sight. */
  show() {
    const { clientWidth, clientHeight, firstElementChild } = this.pane;
    this.x = clamp(this.x, clientWidth / 4 - this.size.width * this.zoom, (clientWidth * 3) / 4);
    this.y = clamp(this.y, clientHeight / 4 - this.size.height * this.zoom, (clientHeight * 3) / 4);
    const world = /** @type {HTMLElement} */ (firstElementChild);
    world.style.transform = `translate(${Math.round(this.x)}px, ${Math.round(this.y)}px) scale(${this.zoom})`;
    this.pane.classList.toggle("graph-far", this.zoom < ZOOM_FAR);
    // Marks keep their size on the screen. The value has steps, because each change styles all boxes again.
    world.style.setProperty("--zoom", String(2 ** Math.round(Math.log2(Math.min(this.zoom, ZOOM_FAR)))));
  }

  /**
   * Shows all steps if they can be read then, and otherwise those around one box.
   * @param {Element | null} box
   */
  begin(box) {
    if (!box || zoomToFit(this.pane, this.size) >= ZOOM_READABLE) return this.#fit();
    this.zoom = ZOOM_NEAR;
    this.show();
    this.centre(box);
  }

  /** @param {string} action "in", "out" or "fit" */
  act(action) {
    const middle = { x: this.pane.clientWidth / 2, y: this.pane.clientHeight / 2 };
    this.isChosen = true;
    if (action === "fit") this.#fit();
    else this.#zoomAt(middle, action === "in" ? ZOOM_STEP : 1 / ZOOM_STEP);
  }

  /**
   * Moves an element to the middle, at a zoom at which it can be read. Leaves no part of the pane empty for that.
   * @param {Element} element
   */
  centre(element) {
    if (this.zoom < ZOOM_READABLE) this.#zoomAt({ x: 0, y: 0 }, ZOOM_NEAR / this.zoom);
    const { x, y, width, height } = this.placeOf(element);
    /** @type {(wanted: number, pane: number, graph: number) => number} */
    const filling = (wanted, pane, graph) =>
      graph + 2 * MARGIN <= pane ? (pane - graph) / 2 : clamp(wanted, pane - graph - MARGIN, MARGIN);
    const { clientWidth, clientHeight } = this.pane;
    this.x = filling(this.x + (clientWidth - width) / 2 - x, clientWidth, this.size.width * this.zoom);
    this.y = filling(this.y + (clientHeight - height) / 2 - y, clientHeight, this.size.height * this.zoom);
    this.show();
  }

  /**
   * Moves an element into view, unless its middle is there.
   * @param {Element} element
   */
  reveal(element) {
    const { x, y, width, height } = this.placeOf(element);
    const isInside = (/** @type {number} */ middle, /** @type {number} */ pane) => middle > 0 && middle < pane;
    if (isInside(x + width / 2, this.pane.clientWidth) && isInside(y + height / 2, this.pane.clientHeight)) return;
    this.centre(element);
  }

  /**
   * Where an element is in the pane.
   * @param {Element} element
   */
  placeOf(element) {
    const [{ x, y, width, height }, pane] = [element.getBoundingClientRect(), this.pane.getBoundingClientRect()];
    return { x: x - pane.x, y: y - pane.y, width, height };
  }

  /** @type {(x: number, y: number) => void} */
  pan(x, y) {
    this.x += x;
    this.y += y;
    this.isChosen = true;
    this.show();
  }

  #fit() {
    this.zoom = Math.min(ZOOM_FIT_MAX, zoomToFit(this.pane, this.size));
    this.x = (this.pane.clientWidth - this.size.width * this.zoom) / 2;
    this.y = (this.pane.clientHeight - this.size.height * this.zoom) / 2;
    this.show();
  }

  /** @type {(fixed: Point, factor: number) => void} */
  #zoomAt(fixed, factor) {
    const zoom = clamp(this.zoom * factor, Math.min(ZOOM_FAR, zoomToFit(this.pane, this.size)), ZOOM_MAX);
    this.x = fixed.x - ((fixed.x - this.x) * zoom) / this.zoom;
    this.y = fixed.y - ((fixed.y - this.y) * zoom) / this.zoom;
    this.zoom = zoom;
    this.show();
  }

  /** @type {(event: MouseEvent) => Point} */
  #pointOf(event) {
    const pane = this.pane.getBoundingClientRect();
    return { x: event.clientX - pane.x, y: event.clientY - pane.y };
  }

  /** @param {WheelEvent} event */
  #wheel(event) {
    const unit = event.deltaMode === WheelEvent.DOM_DELTA_PIXEL ? 1 : 16;
    // Browsers report a pinch on a touchpad as a wheel with the control key.
    if (event.ctrlKey || event.metaKey) {
      this.isChosen = true;
      this.#zoomAt(this.#pointOf(event), Math.exp(clamp(-event.deltaY * unit, -25, 25) / 100));
      event.preventDefault();
      return;
    }
    // The wheel moves the graph until its end is visible. After that, it scrolls the page.
    /** @type {(wanted: number, begin: number, graph: number, pane: number) => number} */
    const hidden = (wanted, begin, graph, pane) =>
      clamp(wanted, Math.min(0, pane - MARGIN - begin - graph), Math.max(0, MARGIN - begin));
    const x = hidden(-event.deltaX * unit, this.x, this.size.width * this.zoom, this.pane.clientWidth);
    const y = hidden(-event.deltaY * unit, this.y, this.size.height * this.zoom, this.pane.clientHeight);
    if (Math.hypot(x, y) < 0.5) return;
    this.pan(x, y);
    event.preventDefault();
  }

  /** @param {KeyboardEvent} event */
  #key(event) {
    /** @type {Record<string, (() => void) | undefined>} */
    const actions = {
      ArrowLeft: () => this.pan(KEY_STEP, 0),
      ArrowRight: () => this.pan(-KEY_STEP, 0),
      ArrowUp: () => this.pan(0, KEY_STEP),
      ArrowDown: () => this.pan(0, -KEY_STEP),
      "+": () => this.act("in"),
      "=": () => this.act("in"),
      "-": () => this.act("out"),
      0: () => this.act("fit"),
    };
    const action = actions[event.key];
    if (!action || event.ctrlKey || event.metaKey || event.altKey) return;
    action();
    event.preventDefault();
  }

  /**
   * One pointer pans, and two pointers also zoom.
   * @param {HTMLElement} pane
   */
  #followPointers(pane) {
    /** @type {Map<number, Point>} */
    const pointers = new Map();
    pane.addEventListener("pointerdown", (event) => {
      if (event.isPrimary) pointers.clear();
      if (event.button === 0) pointers.set(event.pointerId, this.#pointOf(event));
    });
    pane.addEventListener("pointermove", (event) => {
      const [before, now] = [pointers.get(event.pointerId), this.#pointOf(event)];
      if (!before || event.buttons === 0) return;
      if (!pane.hasPointerCapture(event.pointerId) && distance(before, now) < DRAG_MIN) return;
      // With the capture, the end of a drag is no click on the box below the pointer.
      pane.setPointerCapture(event.pointerId);
      const other = [...pointers].find(([id]) => id !== event.pointerId)?.[1];
      if (other) this.#zoomAt(other, distance(now, other) / Math.max(1, distance(before, other)));
      this.pan((now.x - before.x) / pointers.size, (now.y - before.y) / pointers.size);
      pointers.set(event.pointerId, now);
    });
    pane.addEventListener("pointerup", (event) => pointers.delete(event.pointerId));
    pane.addEventListener("pointercancel", (event) => pointers.delete(event.pointerId));
  }
}

/** @type {(one: Point, other: Point) => number} */
function distance(one, other) {
  return Math.hypot(one.x - other.x, one.y - other.y);
}
