// The function of released.json. The library wrote that journal before format 6, so this code must not change.

import { setTimeout as sleep } from "node:timers/promises";

export const released = async ({ names }, ctx) => {
  const greeted = await Promise.all(
    names.map(async (name, index) => {
      await sleep(10 - 5 * index);
      return await ctx.step("greet", () => new Set([name]));
    }),
  );
  const failed = await ctx.step("fail", () => Promise.reject(new RangeError("away"))).catch(({ type }) => type);
  const signal = await ctx.receive(["go", "stop"]).then(({ value }) => ctx.step("note", (given) => given, value));
  await Promise.all([ctx.wait(1), ctx.publish("state", signal)]);
  await ctx.receive("end");
  return [greeted.map((one) => [...one]), failed, signal];
};
