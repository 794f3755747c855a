import assert from "node:assert/strict";
import { test } from "node:test";
import { play } from "quorus-sdk/testing";
import { type Action, agentTask } from "./agent.mjs";

test("an agent uses tools, sleeps for a day, and asks a person", async () => {
  const script: Action[] = [
    { do: "tools", calls: ["flights", "trains"].map((tool) => ({ tool, query: "Oslo" })) },
    { do: "sleep", duration: "1d" },
    { do: "ask", question: "May I book it?" },
  ];
  let turns = 0;
  // A stub: it follows the script, and then repeats what it was told.
  const model = async (messages: readonly string[]): Promise<Action> =>
    script[turns++] ?? { do: "answer", text: messages.join("; ") };
  const tools = { flights: async () => "120 EUR", trains: () => Promise.reject(new Error("no connection")) };
  const signals = [{ name: "reply", value: "yes", sender: "ada", at: "3d" }];

  const { output, published, endedAt } = await play(agentTask(model, tools), "travel", { start: new Date(0), signals });

  assert.equal(output, "travel; flights: 120 EUR; trains failed: no connection; slept for 1d; ada: yes");
  assert.deepEqual([turns, published.action?.length], [4, 4]);
  assert.deepEqual(endedAt, new Date("1970-01-04"));
});
