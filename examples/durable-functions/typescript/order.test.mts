import assert from "node:assert/strict";
import { test } from "node:test";
import { TaskError } from "quorus-sdk";
import { play, type PlayOptions } from "quorus-sdk/testing";
import { orderTask, type Shop } from "./order.mjs";

async function order(options: PlayOptions, changes: Partial<Shop> = {}) {
  const effects: string[] = [];
  const done = new Map<string, string>();
  const effect = (name: string) => async (_: unknown, key: string) => {
    effects.push(name);
    done.set(key, `${name}-1`);
    return `${name}-1`;
  };
  const undo = (name: string) => async (key: string) => {
    if (done.has(key)) effects.push(`${name} ${done.get(key)}`);
  };
  const shop = {
    reserve: effect("reserve"),
    charge: effect("charge"),
    ship: effect("ship"),
    release: undo("release"),
    refund: undo("refund"),
    recall: undo("recall"),
  };
  const played = await play(orderTask({ ...shop, ...changes }), { id: "17", item: "lamp", cents: 990 }, options);
  return { ...played, effects };
}

test("an order is shipped when it is packed", async () => {
  const { output, published, effects } = await order({ signals: [{ name: "packed", at: "1d" }] });
  assert.deepEqual(output, { receipt: "charge-1", parcel: "ship-1" });
  assert.deepEqual(published.status, ["paid", "shipped"]);
  assert.deepEqual(effects, ["reserve", "charge", "ship"]);
});

test("a declined card gives the stock back", async () => {
  const declined = new TaskError("CardDeclined", "expired", { retryable: false, nothingDone: true });
  const { failure, effects } = await order({}, { charge: () => Promise.reject(declined) });
  assert.equal(failure?.type, "CardDeclined");
  assert.deepEqual(effects, ["reserve", "release reserve-1"]);
});

test("a parcel that may have been sent is recalled", async () => {
  const recalled: string[] = [];
  const ship = () => Promise.reject(new TaskError("NoAnswer", "the carrier is silent", { retryable: false }));
  const recall = async (key: string) => void recalled.push(key);
  const { status } = await order({ signals: [{ name: "packed", at: "1d" }] }, { ship, recall });
  assert.deepEqual([status, recalled.length], ["failed", 1]);
});

test("an order that is cancelled or never packed is undone", async () => {
  for (const [options, expected] of [[{ cancel: "1h" }, "cancelled"] as const, [{}, "failed"] as const]) {
    const { status, effects } = await order(options);
    assert.equal(status, expected);
    assert.deepEqual(effects, ["reserve", "charge", "refund charge-1", "release reserve-1"]);
  }
});
