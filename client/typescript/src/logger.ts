/** Gets the messages of the library. `console`, and the loggers of pino and winston, fit. */
export interface Logger {
  debug(message: string): void;
  info(message: string): void;
  warn(message: string): void;
  error(message: string): void;
}

const writer = (level: string) => (message: string) => {
  process.stderr.write(`${new Date().toISOString()} ${level} quorus: ${message}\n`);
};

/** Writes all but debug messages to stderr. */
export const defaultLogger: Logger = {
  debug: () => {},
  info: writer("INFO"),
  warn: writer("WARN"),
  error: writer("ERROR"),
};
