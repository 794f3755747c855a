// Tries an installed library as its users do: with the samples of the manual, in a folder outside of the checkout.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { DevCluster } from "quorus-sdk/testing";
import { library, repository, run, temporaryFolder } from "./helpers.js";

const { devDependencies } = JSON.parse(readFileSync(join(library, "package.json"), "utf8"));

/** What the samples need beside the library. */
export const others = ["zod", "@types/node"].map((name) => `${name}@${devDependencies[name]}`);

export function newProject() {
  const folder = temporaryFolder();
  writeFileSync(join(folder, "package.json"), JSON.stringify({ private: true, type: "module" }));
  return folder;
}

export async function runSamples(cwd) {
  const manual = readFileSync(join(repository, "docs/typescript.md"), "utf8");
  const samples = [...manual.matchAll(/^```ts\n(.*?)^```$/gms)].map(([, code]) => code);
  const names = samples.map((code) => /^\/\/ (\S+\.ts)\n/.exec(code)?.[1] ?? assert.fail(`no name of a file: ${code}`));
  for (const [index, name] of names.entries()) writeFileSync(join(cwd, name), samples[index]);
  writeFileSync(join(cwd, "types.ts"), readFileSync(join(library, "test/types.ts")));
  const strict = ["--strict", "--module", "nodenext", "--target", "es2022", "--types", "node"];
  await run(join(library, "node_modules/.bin/tsc"), [...strict, ...names, "types.ts"], { cwd }).catch(({ stdout }) =>
    assert.fail(stdout),
  );

  const cluster = await DevCluster.start({ shards: 1 });
  // Without the variables of this test's runner, to which the sample of a test would report.
  const { PATH, QUORUS_PROGRAMS } = process.env;
  const env = { PATH, QUORUS_PROGRAMS, QUORUS_ENDPOINTS: cluster.endpoints.join(), QUORUS_SECRET_MAIL_TOKEN: "s3cret" };
  const worker = spawn(process.execPath, ["worker.js"], { cwd, env, stdio: "ignore" });
  const exit = once(worker, "exit");
  try {
    // Each sample prints what the comments at the ends of its lines say.
    for (const [index, name] of names.entries()) {
      const expected = [...samples[index].matchAll(/console\.log\(.*\); \/\/ (.*)$/gm)].map(([, line]) => line);
      if (expected.length === 0 && !name.endsWith(".test.ts")) continue;
      const { stdout } = await run(process.execPath, [name.replace(/ts$/, "js")], { cwd, env, timeout: 120_000 });
      if (expected.length === 0) assert.match(stdout, /pass 1\b/);
      for (const line of expected) assert.ok(stdout.split("\n").includes(line), `${name} printed ${stdout}`);
    }
    worker.kill("SIGTERM");
    assert.deepEqual(await exit, [0, null]);
  } finally {
    worker.kill("SIGKILL");
    await cluster.stop();
  }
}
