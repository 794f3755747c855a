// The part of vendor/dagre that the scripts use. assets.rs serves it as dagre.js.
export interface Point {
  x: number;
  y: number;
}
export interface Box {
  width: number;
  height: number;
}
export class Graph {
  setGraph(options: Record<string, string | number>): this;
  graph(): { width: number; height: number };
  setNode(id: string, box: Box): this;
  node(id: string): Box & Point & { rank: number };
  setEdge(from: string, to: string, options: Record<string, number>): this;
  edge(from: string, to: string): { points: Point[] };
}
export function layout(graph: Graph): void;
