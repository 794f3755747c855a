// Runs functions on the real journal, with a crash at any point. The test decides in which order things end.

import { setImmediate as nextTurn } from "node:timers/promises";
import { Checkpointed } from "../dist/durable/checkpointed.js";

export function randomOf(seed) {
  let state = Math.imul(seed + 1, 0x9e3779b1);
  return (count) => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return (state >>> 12) % count;
  };
}

/**
 * A tree of calls. Each has an `id`, but there are only two names. A newer one has several waits, steps with a BEGIN,
 * and a patch that replaces one of the parts of its main branch.
 */
export function randomFunction(random, isNewer) {
  let ids = 0;
  const node = (depth, mayWait, mayPause) => {
    const id = ++ids;
    const several = (...rules) => Array.from({ length: 2 + random(2) }, () => node(depth - 1, ...rules));
    const choice = depth === 0 ? random(5) : 3 + random(7);
    if (choice === 3 && mayWait) return { id, is: "wait" };
    if (choice < 5) return { id, is: "step", name: "ab"[random(2)], pauses: mayPause && random(3) === 0 };
    if (choice < 7) return { id, is: "sequence", parts: several(mayWait, mayPause) };
    // A pause is no call. In a race, it would decide about the winner.
    return choice < 9
      ? { id, is: "all", parts: several(isNewer, mayPause) }
      : { id, is: "race", parts: several(isNewer, false) };
  };
  const parts = [node(3, true, true), node(1, true, true), node(0, false, false)];
  if (isNewer) {
    const at = random(parts.length);
    parts[at] = { is: "patch", old: parts[at], new: node(1, true, true) };
  }
  return { id: 0, is: "sequence", parts, isNewer };
}

/**
 * Runs a function to its end, with crashes before these events. Returns what is wrong, and the number of events.
 *
 * The first crash deploys the patch. A replay of the journal follows each crash, and must fit.
 *
 * Each execution of a step has another result, and gets all that its branch has seen. So the function has ended as one
 * without a crash could if each call gets the one result that was made for it and for what its branch sees.
 */
export async function simulate(Journal, tree, random, crashes) {
  const entries = [];
  const wrong = [];
  let [events, executions] = [0, 0];
  /** What the function has acted on, by the id of the call. */
  const actedOn = new Map();

  let [isDeployed, onlyReplays, way] = [false, false, undefined];

  for (let attempt = 1; attempt < 100; attempt++) {
    const pending = [];
    const later = () => new Promise((resolve) => pending.push(resolve));
    const state = { isAlive: true, ending: undefined };
    const recorder = {
      onlyReplays,
      patienceMs: 2 ** 30,
      now: () => 0,
      stopError: () => (state.isAlive ? undefined : new Error("crashed")),
      failureOf: ({ type, message }) => ({ type, message }),
      log() {},
      async append(offset, added) {
        if (onlyReplays) return;
        await later();
        if (offset !== entries.length) wrong.push("an append has a gap");
        entries.push(...added);
        if (added.some(({ kind }) => kind === "patch")) way = "new";
        await later();
      },
    };
    const journal = new Journal(recorder, [...entries], new Checkpointed());
    const textOf = ({ value, failure }) => failure?.message ?? value ?? "";

    async function step({ id, name, pauses }, seen) {
      if (pauses) await later();
      const [own, begins] = [`${id}(${seen})`, tree.isNewer && name === "a"];
      const execute = async () => {
        if (onlyReplays) wrong.push(`a replay executes ${id}`);
        if (begins && !entries.some(({ kind }) => kind === "begin")) wrong.push(`${id} is called before its BEGIN`);
        if (entries.some((entry) => textOf(entry).startsWith(`${id}(`))) wrong.push(`${id} is called again`);
        if ((actedOn.get(id) ?? seen) !== seen) wrong.push(`${id} has acted on ${actedOn.get(id)}, now on ${seen}`);
        actedOn.set(id, seen);
        const result = `${own}${++executions}`;
        await later();
        if (random(4) === 0) throw new Error(result);
        return result;
      };
      const read = (entry) => {
        if (entry.failure) throw new Error(entry.failure.message);
        return entry.value;
      };
      const got = await journal
        .call(() => ({ kind: "step", name, begins, execute, read }))
        .catch((error) => error.message);
      if (state.isAlive && !state.ending && !got.startsWith(own) && !got.includes("has ended")) {
        wrong.push(`${own} got ${got}`);
      }
      return got.slice(own.length);
    }

    async function evaluate(node, seen) {
      const branches = () => node.parts.map((part) => evaluate(part, seen));
      switch (node.is) {
        case "step":
          return await step(node, seen);
        case "wait":
          return await journal.call(() => ({ kind: "wait", name: "wait", wait: { forMs: 1 }, read: () => "w" }));
        case "patch": {
          const taken = isDeployed && journal.patched("patch") ? "new" : "old";
          if (state.isAlive && way && taken !== way) wrong.push(`the run has changed from the ${way} way`);
          return await evaluate(node[taken], seen);
        }
        case "all":
          return (await Promise.all(branches())).join("+");
        case "race":
          return await Promise.race(branches());
        default:
          for (const part of node.parts) seen = await evaluate(part, seen);
          return seen;
      }
    }

    void journal.run(() => evaluate(tree, "")).then((ending) => (state.ending = ending));
    for (let idle = 0; !state.ending && idle < 200;) {
      await nextTurn();
      if (pending.length === 0 || random(2) === 0) {
        idle++;
      } else if (!onlyReplays && crashes.includes(events++)) {
        break;
      } else {
        idle = 0;
        pending.splice(random(pending.length), 1)[0]();
      }
      if (idle === 200) wrong.push("the function hangs");
    }
    const { ending } = state;
    state.isAlive = false;
    journal.advance();
    // Nothing tells a branch that has lost a race from the code after that race. The function must then fail clearly.
    if (ending?.error?.message.startsWith("two branches call")) return { wrong: [], events: 0, isRefused: true };
    if (ending?.kind === "threw") wrong.push(ending.error.message);
    if (onlyReplays && ending) {
      onlyReplays = false;
      continue;
    }
    if (!ending) isDeployed = onlyReplays = tree.isNewer;
    if (ending?.kind === "suspended") entries.push((ending.waits?.[random(ending.waits.length)] ?? ending).entry);
    if (ending ? ending.kind !== "suspended" : wrong.includes("the function hangs")) return { wrong, events };
  }
  return { wrong: ["the function does not end"], events };
}
