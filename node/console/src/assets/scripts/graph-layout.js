// Computes the positions of boxes and the paths of edges. Pure functions.
//
// Needs never leave their scope. So each scope is laid out by itself, and its container is one large box outside.
// "Along" is the direction of the arrows, and "across" is at a right angle to it.
// Invariant: an edge crosses no box. It bends only in the gaps between ranks, and passes ranks straight in its lanes.

import { Graph, layout } from "./dagre.js";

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
/** @typedef {{id: string, needs: string[], level: number, along: number, across: number}} Sized */
/** @typedef {{rank: number, centre: number}} Slot */
/** @typedef {{first: number, last: number, centre: number}} Lane A straight way through the ranks `first` to `last`. */
/** @typedef {{from: string, to: string, lanes: Lane[]}} Way */
/** @typedef {{slots: Map<string, Slot>, ways: Way[], across: number}} Placement */

/** The largest number of boxes and passed ranks that dagre lays out. Its time grows faster than this number. */
const DAGRE_SIZE_MAX = 500;
/** The space between the border of a container and its boxes. */
const PADDING = 12;
const RANK_GAP = { down: 26, right: 40 };
const RANK_GAP_MAX = 72;
const FRAME_GAP = 20;
const BOX_GAP = 20;
const LANE_GAP = 12;
/** The space between two columns of the grid. */
const GUTTER = 32;
const LANES_IN_GUTTER = 4;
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
  /** @type {(id: string) => Slot} */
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
/** @typedef {(id: string) => Slot} Slots */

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

/**
 * Places boxes with dagre, so that few edges cross each other.
 * @param {Sized[]} boxes
 * @returns {Placement}
 */
function withFewCrossings(boxes) {
  const graph = new Graph();
  graph.setGraph({ nodesep: BOX_GAP, edgesep: LANE_GAP });
  // Of two equally good orders, dagre returns the reverse one. People expect the order of the definition.
  const reversed = boxes.toReversed();
  // Dagre keeps nodes in plain objects, where a step named "constructor" would be mistaken for a property.
  const node = (/** @type {string} */ id) => `#${id}`;
  for (const box of boxes) graph.setNode(node(box.id), { width: box.across, height: box.along });
  // With these lengths, each step is drawn as early as it can begin.
  const levels = new Map(boxes.map((box) => [box.id, box.level]));
  for (const { id, needs, level } of reversed) {
    for (const need of needs) graph.setEdge(node(need), node(id), { minlen: level - (levels.get(need) ?? 0) });
  }
  layout(graph);

  // Dagre reserves every second rank for the labels of edges.
  const slot = (/** @type {string} */ id) => ({ rank: graph.node(node(id)).rank / 2, centre: graph.node(node(id)).x });
  /** @type {(from: string, to: string) => Way} */
  const way = (from, to) => {
    /** @type {{x: number}[]} */
    const points = graph.edge(node(from), node(to)).points;
    const passed = points.slice(1, -1).filter((_, index) => index % 2 === 1);
    const first = slot(from).rank + 1;
    return {
      from,
      to,
      lanes: passed.map((point, index) => ({ first: first + index, last: first + index, centre: point.x })),
    };
  };
  const ways = boxes.flatMap((box) => box.needs.map((need) => way(need, box.id)));
  return { slots: new Map(boxes.map((box) => [box.id, slot(box.id)])), ways, across: graph.graph().width };
}

/**
 * Places boxes on a grid, with the lanes in the gutters between its columns. This takes milliseconds for plans for
 * which dagre takes many seconds.
 * @param {Sized[]} boxes
 * @returns {Placement}
 */
function onGrid(boxes) {
  const cells = cellsOf(boxes);
  const cell = (/** @type {string} */ id) => cells.get(id) ?? { rank: 0, column: 0 };
  /** @type {number[]} */
  const widths = [];
  /** @type {Map<string, number>} */
  const dependents = new Map();
  for (const box of boxes) {
    const { column } = cell(box.id);
    widths[column] = Math.max(widths[column] ?? 0, box.across);
    for (const need of box.needs) dependents.set(need, (dependents.get(need) ?? 0) + 1);
  }
  // The gutter with the number n is before the column n.
  const gutters = [0];
  for (const width of widths) gutters.push(gutters[gutters.length - 1] + GUTTER + (width ?? 0));

  /** @type {(need: string, box: Sized) => Way} */
  const way = (need, box) => {
    const [from, to] = [cell(need), cell(box.id)];
    if (to.rank === from.rank + 1) return { from: need, to: box.id, lanes: [] };
    // The lane is beside the end with fewer edges. So the edges of a box with many of them share their lanes.
    const [near, far] = (dependents.get(need) ?? 0) > box.needs.length ? [to, from] : [from, to];
    const gutter = gutters[near.column + (far.column > near.column ? 1 : 0)];
    const centre = gutter + (GUTTER * (1 + (far.rank % LANES_IN_GUTTER))) / (LANES_IN_GUTTER + 1);
    return { from: need, to: box.id, lanes: [{ first: from.rank + 1, last: to.rank - 1, centre }] };
  };
  const slots = new Map(
    [...cells].map(([id, { rank, column }]) => [id, { rank, centre: gutters[column] + GUTTER + widths[column] / 2 }]),
  );
  const ways = boxes.flatMap((box) => box.needs.map((need) => way(need, box)));
  return { slots, ways, across: gutters[gutters.length - 1] + GUTTER };
}

/**
 * Puts each box into a cell near the columns of its needs. A very wide level is wrapped into several ranks.
 * @param {Sized[]} boxes
 */
function cellsOf(boxes) {
  /** @type {Sized[][]} */
  const levels = [];
  for (const box of boxes) (levels[box.level] ??= []).push(box);
  const sum = (/** @type {"along" | "across"} */ side) => boxes.reduce((all, box) => all + box[side] + GUTTER, 0);
  const square = Math.ceil(Math.sqrt((boxes.length * sum("along")) / sum("across")));
  const widest = levels.reduce((most, level) => Math.max(most, level.length), 0);
  const columns = widest > 2 * square + 4 ? square : widest;

  /** @type {Map<string, {rank: number, column: number}>} */
  const cells = new Map();
  const wish = (/** @type {Sized} */ { needs }) =>
    needs.length > 0 ? needs.reduce((all, need) => all + (cells.get(need)?.column ?? 0), 0) / needs.length : 0;
  let rank = 0;
  for (const level of levels.filter(Boolean)) {
    const waiting = level
      .map((box) => ({ id: box.id, wish: wish(box) }))
      .toSorted((one, other) => one.wish - other.wish);
    for (; waiting.length > 0; rank += 1) {
      const row = waiting.splice(0, columns);
      let column = -1;
      for (const [index, box] of row.entries()) {
        column = Math.min(Math.max(column + 1, Math.round(box.wish)), columns - row.length + index);
        cells.set(box.id, { rank, column });
      }
    }
  }
  return cells;
}
