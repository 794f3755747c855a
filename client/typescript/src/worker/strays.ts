// Errors that nothing catches. Node.js ends the process for them, with all other attempts. While a worker runs, one that
// comes from the code of a task concerns only its attempt. All others keep their usual effect.

import { AsyncLocalStorage } from "node:async_hooks";

/** `isThrown` is false for a rejected promise, which the function may still await. */
type OnStray = (error: unknown, isThrown: boolean) => void;

const owner = new AsyncLocalStorage<OnStray>();
let workers = 0;

/** Calls a function, and reports the stray errors of all that it begins. */
export function owningStrays<T>(onStray: OnStray, begin: () => T): T {
  return owner.run(onStray, begin);
}

/** Listens until the returned function is called. */
export function catchStrays(): () => void {
  if (workers++ === 0) process.on("unhandledRejection", onRejection).on("uncaughtException", onException);
  return () => {
    if (--workers === 0) process.off("unhandledRejection", onRejection).off("uncaughtException", onException);
  };
}

function onRejection(error: unknown): void {
  const onStray = owner.getStore();
  if (onStray) return onStray(error, false);
  const flags = [...process.execArgv, process.env.NODE_OPTIONS].join(" ");
  const isTolerated = /--unhandled-rejections[= ](warn|none)/.test(flags);
  if (process.listenerCount("unhandledRejection") === 1 && !isTolerated) throw error;
}

function onException(error: unknown): void {
  const onStray = owner.getStore();
  if (onStray) return onStray(error, true);
  if (process.listenerCount("uncaughtException") > 1) return;
  // Thrown from this listener, it would change the exit code.
  process.off("uncaughtException", onException);
  process.nextTick(() => {
    throw error;
  });
}
