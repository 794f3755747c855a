// Tells what changes in the cluster while its page is open, and marks the shards that a node has taken over.

import { timeText } from "./zone.js";

const MARKED_MS = 15000;
const ENTRIES_MAX = 100;
const NAMED_MAX = 12;

/** The state of each node, and the leader of each shard. "0" stands for no leader. */
function read() {
  const leaders = document.getElementById("map")?.dataset.leaders?.split(" ").filter(Boolean) ?? [];
  const nodes = [...document.querySelectorAll("#map [data-node]")];
  return {
    nodes: new Map(nodes.map((node) => [node.getAttribute("data-node"), node.getAttribute("data-state")])),
    leaders: new Map(leaders.map((pair) => /** @type {[string, string]} */ (pair.split(":")))),
  };
}

/** @param {string[]} groups The shards of each group, such as "3" or "1-32". */
function named(groups) {
  if (groups.length > NAMED_MAX) return `${groups.length} groups`;
  const shards = groups.join(", ");
  return `${/[-,]/.test(shards) ? "shards" : "shard"} ${shards}`;
}

/** @param {HTMLElement} card */
function watch(card) {
  const list = /** @type {HTMLElement} */ (card.querySelector("ol"));
  let before = read();
  // The last node that led each shard, also while the shard has no leader.
  const lastLeaders = new Map(before.leaders);
  /** When each shard got its present leader. @type {Map<string, number>} */
  const takenAt = new Map();

  /** @param {string} tone @param {string} text */
  function tell(tone, text) {
    const [entry, time] = [document.createElement("li"), document.createElement("time")];
    entry.className = tone;
    time.textContent = timeText(new Date());
    entry.append(time, document.createElement("i"), text);
    list.prepend(entry);
    list.children[ENTRIES_MAX]?.remove();
  }

  /** @param {typeof before.nodes} nodes */
  function tellNodes(nodes) {
    for (const [node, state] of nodes) {
      const was = before.nodes.get(node);
      if (was === state) continue;
      if (!was) tell("good", `Node ${node} has joined`);
      else if (state === "does not answer") tell("bad", `Node ${node} does not answer`);
      else if (was === "does not answer") tell("good", `Node ${node} answers again`);
      else tell("unsure", `Node ${node}: ${state}`);
    }
    for (const node of before.nodes.keys()) if (!nodes.has(node)) tell("soft", `Node ${node} has left`);
  }

  /** @param {typeof before.leaders} leaders */
  function tellLeaders(leaders) {
    /** The shards that have changed, by their old and new leader. @type {Map<string, string[]>} */
    const changes = new Map();
    for (const [shard, leader] of leaders) {
      if (leader === (before.leaders.get(shard) ?? "0")) continue;
      const key = `${lastLeaders.get(shard) ?? "0"} ${leader}`;
      changes.set(key, [...(changes.get(key) ?? []), shard]);
      if (leader === "0") continue;
      lastLeaders.set(shard, leader);
      takenAt.set(shard, Date.now());
    }
    for (const [key, shards] of changes) {
      const [from, to] = key.split(" ");
      if (to === "0") tell("unsure", `No leader for ${named(shards)}`);
      else if (from === "0" || from === to) tell("good", `Node ${to} leads ${named(shards)}`);
      else tell("good", `Node ${to} took over ${named(shards)} from node ${from}`);
    }
  }

  function mark() {
    for (const cell of document.querySelectorAll("#map .cells .leads")) {
      const at = takenAt.get(cell.getAttribute("data-shard") ?? "") ?? -Infinity;
      cell.classList.toggle("taken", Date.now() - at < MARKED_MS);
    }
  }

  document.addEventListener("quorus:update", () => {
    const now = read();
    tellNodes(now.nodes);
    tellLeaders(now.leaders);
    before = now;
    mark();
    setTimeout(mark, MARKED_MS);
  });
  // The pointer on a cell shows the same shard on all nodes.
  document.addEventListener("pointerover", (event) => {
    const shard = event.target instanceof Element ? event.target.getAttribute("data-shard") : null;
    for (const cell of document.querySelectorAll("#map .same")) cell.classList.remove("same");
    if (!shard) return;
    for (const cell of document.querySelectorAll(`#map [data-shard="${shard}"]:not(.none)`)) cell.classList.add("same");
  });
  card.hidden = false;
}

const card = document.querySelector(".cluster #seen");
if (card instanceof HTMLElement) watch(card);
