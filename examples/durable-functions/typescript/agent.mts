// An agent that calls tools, sleeps, and asks a person. Each answer of the model is a step, so it is paid for once.

import { StepFailed, task, TaskError } from "quorus-sdk";

export type Action =
  | { do: "tools"; calls: { tool: string; query: string }[] }
  | { do: "sleep"; duration: string }
  | { do: "ask"; question: string }
  | { do: "answer"; text: string };

export type Model = (messages: readonly string[]) => Promise<Action>;
export type Tools = Record<string, (query: string) => Promise<string>>;

const TURNS_MAX = 50;

export function agentTask(model: Model, tools: Tools) {
  return task("agent", { repairable: true }, async (goal: string, ctx) => {
    async function use({ tool, query }: { tool: string; query: string }): Promise<string> {
      try {
        return `${tool}: ${await ctx.step(tool, () => tools[tool]!(query))}`;
      } catch (error) {
        // The model learns of the failure, and decides what to do.
        if (error instanceof StepFailed) return `${tool} failed: ${error.message}`;
        throw error;
      }
    }

    const messages = [goal];
    for (let turn = 0; turn < TURNS_MAX; turn++) {
      const action = await ctx.step("think", () => model(messages));
      await ctx.publish("action", action);
      switch (action.do) {
        case "tools":
          messages.push(...(await Promise.all(action.calls.map(use))));
          break;
        case "sleep":
          await ctx.wait(action.duration);
          messages.push(`slept for ${action.duration}`);
          break;
        case "ask": {
          const reply = await ctx.receive<string>("reply", "7d");
          messages.push(reply ? `${reply.sender}: ${reply.value}` : "nobody has replied");
          break;
        }
        case "answer":
          return action.text;
      }
    }
    throw new TaskError("NoAnswer", `the model has no answer after ${TURNS_MAX} turns`, { retryable: false });
  });
}
