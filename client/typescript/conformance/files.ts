import { appendFileSync, existsSync } from "node:fs";
import type { Context } from "quorus-sdk";

export function note(file: string | undefined, line: string): void {
  if (file) appendFileSync(file, `${line}\n`);
}

export async function waitFor(file: string, ctx: Context): Promise<void> {
  while (!existsSync(file)) await ctx.sleep(50);
}
