import assert from "node:assert/strict";
import { test } from "node:test";
import { play } from "quorus-sdk/testing";
import { subscriptionTask } from "./subscription.mjs";

test("a year is billed, with a new price from July", async () => {
  const bills: number[] = [];
  const subscription = subscriptionTask(async (_, cents) => void bills.push(cents));
  const signals = [
    { name: "price", value: 1200, at: new Date("2027-07-10") },
    { name: "cancel", at: new Date("2028-01-10") },
  ];
  const start = new Date("2027-01-31");
  const { output, published, journal } = await play(subscription, { customer: "ada", cents: 1000 }, { start, signals });

  assert.deepEqual(bills, [...Array(6).fill(1000), ...Array(6).fill(1200)]);
  assert.deepEqual(output, { months: 12, total: 13_200 });
  assert.deepEqual(published.billed?.at(-1), output);
  const days = journal.filter(({ name }) => name === "bill").map(({ startedAt }) => startedAt.getUTCDate());
  assert.deepEqual(days, [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31]);
});

test("each year begins a round", async () => {
  const options = { start: new Date("2027-01-31"), signals: [{ name: "cancel", at: new Date("2029-02-10") }] };
  const { output, round } = await play(
    subscriptionTask(async () => {}),
    { customer: "ada", cents: 1000 },
    options,
  );
  assert.deepEqual([output, round], [{ months: 25, total: 25_000 }, 2]);
});
