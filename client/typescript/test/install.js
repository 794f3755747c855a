// pnpm builds the library when it installs it from git. That is too slow for `make test`.

import { cpSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { repository, run, temporaryFolder } from "./helpers.js";
import { newProject, others, runSamples } from "./package.js";

/** Makes a repository with the files as they are now, committed or not. Returns the URL of the library in it. */
async function publish() {
  const origin = temporaryFolder();
  const paths = ["client/typescript", "proto/proto", "buf.yaml", "LICENSE"];
  const listed = await run("git", ["ls-files", "--cached", "--others", "--exclude-standard", ...paths], {
    cwd: repository,
  });
  for (const file of listed.stdout.trim().split("\n")) cpSync(join(repository, file), join(origin, file));
  const git = (...args) =>
    run("git", ["-c", "user.name=test", "-c", "user.email=test@example.org", ...args], { cwd: origin });
  await git("init");
  await git("add", ".");
  await git("commit", "--message", "test");
  const { stdout: commit } = await git("rev-parse", "HEAD");
  return `git+file://${origin}#${commit.trim()}&path:client/typescript`;
}

test("the samples of the manual run with the library from a git URL", async () => {
  const [cwd, url] = [newProject(), await publish()];
  await run("npx", ["--yes", "pnpm@10.34.10", "add", `--allow-build=quorus-sdk@${url}`, url, ...others], { cwd });
  await runSamples(cwd);
});
