// Computes the positions of boxes and the paths of edges. Pure functions.
//
// Needs never leave their scope. So each scope is laid out by itself, and its container is one large box outside.
// Invariant: an edge crosses no box. It bends only in the gaps between ranks, and passes ranks straight in its lanes.

import { onGrid, withFewCrossings } from "./graph-place.js";

/**
 * @typedef {object} Shape All that the layout knows of a box.
 * @property {string} id
 * @property {string[]} needs
 * @property {number} level The length of the longest chain of needs before it.
 * @property {boolean} isApart True for a frame such as `finally`, which follows all steps and has no edges.
 * @property {number} width The least width.
 * @property {number} height The height without the boxes inside.
 * @property {Shape[]} inside
 */
/** @typedef {{x: number, y: number, width: number, height: number, inside?: Layout}} Box */
/** @typedef {{from: string, to: string, line: string, head: string}} Edge The line and the arrowhead are SVG paths. */
/** @typedef {{x: number, y: number, width: number, height: number, boxes: Map<string, Box>, edges: Edge[]}} Layout */
/** @typedef {"down" | "right"} Direction */
/** @typedef {import("./graph-place.js").Way} Way */

/** The largest number of boxes and passed ranks that dagre lays out. It takes about 0.2 s for them. */
const DAGRE_SIZE_MAX = 500;
/** The space between the border of a container and its boxes. */
const PADDING = 12;
const RANK_GAP = { down: 26, right: 40 };
const RANK_GAP_MAX = 72;
const FRAME_GAP = 20;
const ARROW = { length: 7, halfWidth: 4 };

/**
 * Lays out a plan.
 * @param {Shape[]} shapes
 * @param {Direction} direction
 */
export function layOut(shapes, direction) {
  return scope(shapes, direction, sizeOf(shapes) > DAGRE_SIZE_MAX ? onGrid : withFewCrossings);
}

/** @type {(shapes: Shape[]) => number} */
function sizeOf(shapes) {
  const levels = new Map(shapes.map((shape) => [shape.id, shape.level]));
  const passed = (/** @type {Shape} */ { needs, level }) =>
    needs.reduce((all, need) => all + level - (levels.get(need) ?? 0), 0);
  return shapes.reduce((all, shape) => all + 1 + passed(shape) + sizeOf(shape.inside), 0);
}

/** @type {(shapes: Shape[], direction: Direction, place: typeof onGrid) => Layout} */
function scope(shapes, direction, place) {
  const turn = (/** @type {number} */ x, /** @type {number} */ y) => (direction === "down" ? [x, y] : [y, x]);
  const sized = shapes.map((shape) => {
    const box = boxOf(shape, shape.inside.length > 0 ? scope(shape.inside, direction, place) : undefined);
    const [across, along] = turn(box.width, box.height);
    return { ...shape, box, across, along };
  });
  const steps = sized.filter((shape) => !shape.isApart);
  const frames = sized.filter((shape) => shape.isApart);
  const { slots, ways, across } = steps.length > 0 ? place(steps) : { slots: new Map(), ways: [], across: 0 };
  /** @type {(id: string) => import("./graph-place.js").Slot} */
  const slot = (id) => slots.get(id);
  const ranks = ranksOf(steps, ways, slot, RANK_GAP[direction]);

  const framesAcross = frames.reduce((all, frame) => all + frame.across + FRAME_GAP, -FRAME_GAP);
  const allAcross = Math.max(across, framesAcross);
  const shift = (allAcross - across) / 2;
  for (const step of steps) {
    const { rank, centre } = slot(step.id);
    [step.box.x, step.box.y] = turn(Math.round(shift + centre - step.across / 2), ranks[rank].begin);
  }
  const stepsEnd = ranks.at(-1)?.end ?? 0;
  let [next, allAlong] = [(allAcross - framesAcross) / 2, stepsEnd];
  for (const frame of frames) {
    [frame.box.x, frame.box.y] = turn(Math.round(next), stepsEnd + FRAME_GAP);
    next += frame.across + FRAME_GAP;
    allAlong = Math.max(allAlong, stepsEnd + FRAME_GAP + frame.along);
  }

  const lengths = new Map(steps.map((step) => [step.id, step.along]));
  const point = (/** @type {number} */ centre, /** @type {number} */ along) =>
    turn(Math.round(shift + centre), along).join(" ");
  const edges = ways.map((way) => edgeOf(way, slot, ranks, lengths.get(way.from) ?? 0, point));
  const [width, height] = turn(Math.ceil(allAcross), allAlong);
  return { x: 0, y: 0, width, height, boxes: new Map(sized.map((shape) => [shape.id, shape.box])), edges };
}

/** @type {(shape: Shape, inside?: Layout) => Box} */
function boxOf(shape, inside) {
  if (!inside) return { x: 0, y: 0, width: shape.width, height: shape.height };
  const width = Math.max(shape.width, inside.width + 2 * PADDING);
  const placed = { ...inside, x: Math.round((width - inside.width) / 2), y: shape.height + PADDING / 2 };
  return { x: 0, y: 0, width, height: placed.y + inside.height + PADDING, inside: placed };
}

/** @typedef {{begin: number, end: number}} Rank */
/** @typedef {(id: string) => import("./graph-place.js").Slot} Slots */

/**
 * Where each rank begins and ends. A gap is longer if edges go far across in it, so that they can be told apart.
 * @type {(steps: {id: string, along: number}[], ways: Way[], slot: Slots, gap: number) => Rank[]}
 */
function ranksOf(steps, ways, slot, gap) {
  /** @type {number[]} */
  const lengths = [];
  /** @type {number[]} */
  const farthest = [];
  for (const step of steps) lengths[slot(step.id).rank] = Math.max(lengths[slot(step.id).rank] ?? 0, step.along);
  for (const way of ways) {
    let { centre } = slot(way.from);
    for (const next of [...way.lanes, { first: slot(way.to).rank, centre: slot(way.to).centre }]) {
      farthest[next.first] = Math.max(farthest[next.first] ?? 0, Math.abs(next.centre - centre));
      centre = next.centre;
    }
  }
  let end = 0;
  return Array.from(lengths, (length = 0, rank) => {
    const begin = rank === 0 ? 0 : end + Math.min(RANK_GAP_MAX, Math.round(gap + (farthest[rank] ?? 0) / 14));
    end = begin + length;
    return { begin, end };
  });
}

/**
 * @param {Way} way
 * @param {Slots} slot
 * @param {Rank[]} ranks
 * @param {number} length The length of the box at which the edge begins.
 * @param {(centre: number, along: number) => string} point
 * @returns {Edge}
 */
function edgeOf({ from, to, lanes }, slot, ranks, length, point) {
  const [source, target] = [slot(from), slot(to)];
  let [centre, along] = [source.centre, ranks[source.rank].end];
  let line = `M${point(centre, ranks[source.rank].begin + length)}L${point(centre, along)}`;
  const bend = (/** @type {number} */ nextCentre, /** @type {number} */ nextAlong) => {
    const middle = (along + nextAlong) / 2;
    return `C${point(centre, middle)} ${point(nextCentre, middle)} ${point(nextCentre, nextAlong)}`;
  };
  for (const lane of lanes) {
    line += `${bend(lane.centre, ranks[lane.first].begin)}L${point(lane.centre, ranks[lane.last].end)}`;
    [centre, along] = [lane.centre, ranks[lane.last].end];
  }
  const tip = ranks[target.rank].begin;
  const base = tip - ARROW.length;
  line += `${bend(target.centre, base - 2)}L${point(target.centre, base)}`;
  const head = `M${point(target.centre, tip)}L${point(target.centre - ARROW.halfWidth, base)}L${point(target.centre + ARROW.halfWidth, base)}Z`;
  return { from, to, line, head };
}
