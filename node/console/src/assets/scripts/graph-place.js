// Gives each box of one scope a rank, and a position across the ranks. Pure functions.
//
// "Along" is the direction of the arrows, and "across" is at a right angle to it.
// Invariant: an edge that passes a rank has a lane there, which no box of this rank touches.

import { Graph, layout } from "./dagre.js";

/** @typedef {{id: string, needs: string[], level: number, along: number, across: number}} Sized */
/** @typedef {{rank: number, centre: number}} Slot */
/** @typedef {{first: number, last: number, centre: number}} Lane A straight way through the ranks `first` to `last`. */
/** @typedef {{from: string, to: string, lanes: Lane[]}} Way */
/** @typedef {{slots: Map<string, Slot>, ways: Way[], across: number}} Placement */

const BOX_GAP = 20;
const LANE_GAP = 12;
/** The space between two columns of the grid. */
const GUTTER = 32;
const LANES_IN_GUTTER = 4;

/**
 * Places boxes with dagre, so that few edges cross each other.
 * @param {Sized[]} boxes
 * @returns {Placement}
 */
export function withFewCrossings(boxes) {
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
export function onGrid(boxes) {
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
