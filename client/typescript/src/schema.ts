import { InvalidValueError } from "./errors.js";

/**
 * A validator that follows the Standard Schema specification, as those of Zod, Valibot and ArkType do.
 * It accepts an `Input`, and makes an `Output` of it.
 */
export interface Schema<Input = unknown, Output = Input> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Validation<Output> | Promise<Validation<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
    readonly jsonSchema?: { readonly input: (options: { target: "draft-2020-12" }) => Record<string, unknown> };
  };
}

type Validation<T> = { readonly value: T; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** Returns what the schema makes of the value, or throws an error that lists all issues. */
export async function validate<T>(schema: Schema<unknown, T>, value: unknown): Promise<T> {
  const result = await schema["~standard"].validate(value);
  if (!result.issues) return result.value;
  throw new InvalidValueError(result.issues.map(describe).join("; "));
}

/** For values that must be read without a pause. `problem` lists all issues. */
export function validateAtOnce(schema: Schema, value: unknown): { value?: unknown; problem?: string } {
  const result = schema["~standard"].validate(value);
  if (result instanceof Promise) throw new InvalidValueError("the schema of a signal must not be asynchronous");
  return result.issues ? { problem: result.issues.map(describe).join("; ") } : { value: result.value };
}

function describe({ message, path = [] }: Issue): string {
  const field = path.map((part) => String(typeof part === "object" ? part.key : part)).join(".");
  return field === "" ? message : `${field}: ${message}`;
}
