/** The version of this library. A test compares it with `package.json` and with the version of Quorus. */
export const VERSION = "0.6.0";
