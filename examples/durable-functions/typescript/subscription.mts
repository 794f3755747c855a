// A subscription that bills monthly. The signal `price` changes the next bills, and `cancel` ends it.
// Each year is a round, so the journal stays short.

import { task } from "quorus-sdk";

export interface Subscription {
  customer: string;
  cents: number;
  /** What the earlier years have billed. */
  earlier?: { start: string; months: number; total: number };
}

export type Bill = (customer: string, cents: number, key: string) => Promise<void>;

/** The same day in a later month, or the last day of that month. */
export function addMonths(start: Date, months: number): Date {
  const due = new Date(start);
  due.setUTCMonth(start.getUTCMonth() + months);
  if (due.getUTCDate() !== start.getUTCDate()) due.setUTCDate(0);
  return due;
}

export function subscriptionTask(bill: Bill, dueDate = addMonths) {
  return task("subscription", { repairable: true }, async ({ customer, cents, earlier }: Subscription, ctx) => {
    const start = earlier ? new Date(earlier.start) : await ctx.now();
    let { months, total } = earlier ?? { months: 0, total: 0 };
    do {
      months++;
      await ctx.step("bill", bill, customer, cents, `${ctx.idempotencyKey}/${months}`);
      total += cents;
      await ctx.publish("billed", { months, total });

      const due = dueDate(start, months);
      for (let signal; (signal = await ctx.receive<number>(["price", "cancel"], due));) {
        if (signal.name === "cancel") return { months, total };
        cents = signal.value;
      }
    } while (months % 12 !== 0);
    return ctx.continueWith({ customer, cents, earlier: { start, months, total } });
  });
}
