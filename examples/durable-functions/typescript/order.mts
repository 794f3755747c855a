// An order saga. If the run fails or is cancelled, each step that has begun is undone, the last one first.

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
  // A step in doubt has no result, so each undo finds the effect by its key.
  const release = (_: unknown, __: Order, ctx: Context) => shop.release(`${ctx.undoneKey}/reserve`);
  const refund = (_: unknown, __: Order, ctx: Context) => shop.refund(`${ctx.undoneKey}/charge`);
  const recall = (_: unknown, __: Order, ctx: Context) => shop.recall(`${ctx.undoneKey}/ship`);

  return task("order", { repairable: true, undo: [release, refund, recall] }, async (order: Order, ctx) => {
    const key = (step: string) => `${ctx.idempotencyKey}/${step}`;
    const stock = await ctx.step({ name: "reserve", undo: release }, () => shop.reserve(order.item, key("reserve")));
    const receipt = await ctx.step({ name: "charge", undo: refund }, () => shop.charge(order.cents, key("charge")));
    await ctx.publish("status", "paid");

    const packed = await ctx.receive("packed", "3d");
    if (!packed) throw new TaskError("NotPacked", "the warehouse has not answered", { retryable: false });

    const parcel = await ctx.step({ name: "ship", undo: recall }, () => shop.ship(stock, key("ship")));
    await ctx.publish("status", "shipped");
    return { receipt, parcel };
  });
}
