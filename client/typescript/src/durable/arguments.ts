/** Limits the time that a call needs to describe its arguments. */
const ARGUMENT_PARTS_MAX = 64;
const ARGUMENT_LENGTH_MAX = 256;

/** The first plain values among the arguments. Instances of classes, such as connections, are left out. */
export function describeArguments(args: readonly unknown[]): string {
  const values = [...args];
  const texts: string[] = [];
  // The loop also visits the values that it adds.
  for (const value of values) {
    if (typeof value !== "object" || value === null) {
      if (typeof value !== "function") texts.push(String(value).slice(0, ARGUMENT_LENGTH_MAX));
    } else if (Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype) {
      const room = Math.max(ARGUMENT_PARTS_MAX - values.length, 0);
      const keys = Array.isArray(value) ? [...value.slice(0, room).keys()] : Object.keys(value).toSorted();
      // Without calling a getter.
      for (const key of keys.slice(0, room)) values.push(Object.getOwnPropertyDescriptor(value, key)?.value);
    }
  }
  return texts.join("\0");
}
