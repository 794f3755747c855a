import { join } from "node:path";
import { test } from "node:test";
import { library, run } from "./helpers.js";
import { newProject, others, runSamples } from "./package.js";

test("the samples of the manual pass strict type checks and run, with the built package", async () => {
  const cwd = newProject();
  const { stdout } = await run("npm", ["pack", "--ignore-scripts", "--silent", "--pack-destination", cwd], {
    cwd: library,
  });
  const tarball = join(cwd, stdout.trim().split("\n").at(-1));
  await run("npm", ["install", "--ignore-scripts", "--prefer-offline", "--no-audit", tarball, ...others], { cwd });
  await runSamples(cwd);
});
