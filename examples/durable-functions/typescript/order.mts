// An order saga. If the run fails or is cancelled, each step that has an undo is undone, the last one first.

import { type Context, task, TaskError } from "quorus-sdk";

export interface Order {
  id: string;
  item: string;
  cents: number;
}

/** The other systems. Each does nothing if it knows the key already. An undo does nothing if it finds no effect. */
export interface Shop {
  reserve(item: string, key: string): Promise<string>;
  release(keyOfReserve: string): Promise<void>;
  charge(cents: number, key: string): Promise<string>;
  refund(keyOfCharge: string): Promise<void>;
  ship(reservation: string, key: string): Promise<string>;
  recall(keyOfShip: string): Promise<void>;
}

export function orderTask(shop: Shop) {
  const release = (key: string) => shop.release(key);
  const refund = (key: string) => shop.refund(key);
  const recall = (key: string) => shop.recall(key);

  return task("order", { undo: [release, refund, recall] }, async (order: Order, ctx: Context) => {
    const key = (step: string) => `${ctx.idempotencyKey}/${step}`;
    await ctx.addUndo("reserve", release, key("reserve"));
    const stock = await ctx.step("reserve", () => shop.reserve(order.item, key("reserve")));
    await ctx.addUndo("charge", refund, key("charge"));
    const receipt = await ctx.step("charge", () => shop.charge(order.cents, key("charge")));
    await ctx.publish("status", "paid");

    const packed = await ctx.receive("packed", "3d");
    if (!packed) throw new TaskError("NotPacked", "the warehouse has not answered", { retryable: false });

    await ctx.addUndo("ship", recall, key("ship"));
    const parcel = await ctx.step("ship", () => shop.ship(stock, key("ship")));
    await ctx.publish("status", "shipped");
    return { receipt, parcel };
  });
}
