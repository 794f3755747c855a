import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Journal } from "../dist/durable/journal.js";
import { randomFunction, randomOf, simulate } from "./simulation.js";

/** `QUORUS_SEEDS=1000` tries more functions. */
const SEEDS = Number(process.env.QUORUS_SEEDS ?? 15);

/** Returns the first thing that goes wrong. */
async function search(Tested, isNewer = false) {
  const refused = new Set();
  // In seed 152, a branch that awaits a timer shifts the numbers of other calls.
  for (const seed of new Set([...Array(Math.ceil(SEEDS / (isNewer ? 3 : 1))).keys(), ...(isNewer ? [] : [152])])) {
    const tree = randomFunction(randomOf(seed), isNewer);
    // Up to its first crash, each execution is the same as that without one.
    for (let point = -1, points = 0; point < points; point++) {
      const crashes = point < 0 ? [] : [point, point + 1 + ((seed + point) % 20)];
      const { wrong, events, isRefused } = await simulate(Tested, tree, randomOf(seed), crashes);
      if (wrong.length > 0) return `seed ${seed}, crash ${point}: ${wrong[0]}`;
      if (isRefused) refused.add(seed);
      if (point < 0) points = events;
    }
  }
  return refused.size > SEEDS / 20 ? `too many functions are refused: ${[...refused]}` : undefined;
}

/** The URL of a compiled file with one change. `urls` replaces files that it imports. */
function planted(file, [right, mistake] = ["", ""], urls = {}) {
  const url = new URL(`../dist/durable/${file}`, import.meta.url);
  const source = readFileSync(url, "utf8");
  assert.ok(source.includes(right), `${file} no longer has ${right}`);
  const changed = source
    .replace(right, mistake)
    .replace(/from "(\.[^"]+)"/g, (_, path) => `from "${urls[path] ?? new URL(path, url)}"`);
  return `data:text/javascript;base64,${Buffer.from(changed).toString("base64")}`;
}

test("random functions with a crash at each point end as they could without one", async () => {
  assert.equal(await search(Journal), undefined);
});

test("so do those with several waits, and with a patch that is deployed at the crash", async () => {
  assert.equal(await search(Journal, true), undefined);
});

const MISTAKES = {
  "entries are handed over in the order of the calls": [
    "log.js",
    "const entry of entries",
    "const entry of entries.toSorted((a, b) => a.call - b.call)",
  ],
  "a caught failure is not recorded": ["journal.js", "if (!failed)", "if (true)"],
  "a step begins before the caught failure is acknowledged": [
    "journal.js",
    "this.#log.acknowledged >= this.#barrier",
    "true",
  ],
  "an entry is handed over before it is acknowledged": ["journal.js", "this.#got >= this.#log.acknowledgedEnds ||", ""],
  "calls are told apart only by number and name": ["matching.js", "mark: markOf(entry.fingerprint)", "mark: undefined"],
  "a patch applies to a run that has passed it": ["journal.js", "mayRecord && !isPast", "mayRecord", true],
  "a recorded patch is not read": ["journal.js", "this.#log.patches.get(name)", "undefined", true],
};

for (const [what, [file, right, mistake, isNewer]] of Object.entries(MISTAKES)) {
  test(`the random functions show it if ${what}`, async () => {
    const url = planted(file, [right, mistake]);
    const changed = await import(
      file === "journal.js" ? url : planted("journal.js", undefined, { [`./${file}`]: url })
    );
    assert.match((await search(changed.Journal, isNewer)) ?? "nothing", /^seed/);
  });
}
