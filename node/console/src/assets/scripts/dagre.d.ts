// The part of vendor/dagre that the scripts use. assets.rs serves it as dagre.js.
export interface Point {
  x: number;
  y: number;
}
export interface Box extends Partial<Point> {
  width: number;
  height: number;
  rank?: number;
  order?: number;
}
export class Graph {
  constructor(options?: { directed?: boolean; multigraph?: boolean; compound?: boolean });
  setGraph(options: Record<string, string | number>): this;
  graph(): { width: number; height: number };
  setNode(id: string, box: Box): this;
  node(id: string): Box & Point;
  setEdge(from: string, to: string, options: Record<string, number>): this;
  edge(from: string, to: string): { points: Point[] };
}
export function layout(graph: Graph, options?: Record<string, unknown>): void;
