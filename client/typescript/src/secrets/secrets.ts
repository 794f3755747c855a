// A definition can name only secrets. Its author must not be able to read other variables or files of a worker.

import { readFile, stat } from "node:fs/promises";
import { join } from "node:path";
import { decodeText, type Environment } from "../environment.js";
import { messageOf } from "../errors.js";
import type { SecretPlace } from "../gen/quorus/v1/worker_pb.js";
import { Vault } from "./vault.js";

const FILE_BYTES_MAX = 64 * 1024;
const FILE_NAME = /^[\w-][\w.-]*$/;
const MARKER = /\{\{quorus\.secret:([^{}]*)\}\}/g;
const VARIABLE = /^QUORUS_SECRET_\w+$/;

/** Where a worker finds secrets, beside the variables `QUORUS_SECRET_<NAME>` and Vault. */
export interface SecretsOptions {
  /** A folder with a file for each secret. Default: `QUORUS_SECRETS_DIR`. */
  folder?: string;
  /** Values by name. They come before all other places. */
  values?: Readonly<Record<string, string>>;
}

/** Looks up secrets for each attempt, so a changed value applies from the next attempt on. */
export class Secrets {
  readonly #env: Environment;
  readonly #folder: string | undefined;
  readonly #values: ReadonlyMap<string, string>;
  readonly #vault: Vault;

  constructor({ folder, values = {} }: SecretsOptions, env: Environment) {
    this.#env = env;
    this.#folder = folder ?? env.QUORUS_SECRETS_DIR;
    this.#values = new Map(Object.entries(values));
    this.#vault = new Vault(env);
  }

  /** Returns the values by name. The error names the first secret that is missing, and the remedy. */
  async resolve(names: readonly string[], places: readonly SecretPlace[]): Promise<Map<string, string>> {
    const values = new Map<string, string>();
    for (const name of names) {
      const place = places.find((named) => named.name === name)?.place;
      try {
        values.set(name, this.#values.get(name) ?? (await this.#find(name, place)));
      } catch (error) {
        throw new Error(`secret \`${name}\` is not available here: ${messageOf(error)}`, { cause: error });
      }
    }
    return values;
  }

  async #find(name: string, place: SecretPlace["place"] | undefined): Promise<string> {
    switch (place?.case) {
      case "env": {
        if (!VARIABLE.test(place.value)) throw new Error("its variable must begin with `QUORUS_SECRET_`");
        const value = this.#env[place.value];
        if (!value) throw new Error(`set ${place.value}`);
        return value;
      }
      case "file":
        return this.#readFile(place.value, "");
      case "vault": {
        const [path = "", field = "value", ...more] = place.value.split("#");
        const isValid = more.length === 0 && [...path.split("/"), field].every((part) => FILE_NAME.test(part));
        if (!isValid) throw new Error("its place in Vault must be `path#field`");
        return this.#vault.read(path, field);
      }
      default: {
        const variable = `QUORUS_SECRET_${name.replace(/\W/g, "_").toUpperCase()}`;
        return this.#env[variable] || this.#readFile(name, `set ${variable}, or `);
      }
    }
  }

  /** `instead` is another way to provide the secret, for the error. */
  async #readFile(name: string, instead: string): Promise<string> {
    if (!FILE_NAME.test(name)) {
      throw new Error("the name of its file must have letters, digits, `.`, `_` and `-`, and not begin with `.`");
    }
    if (!this.#folder) throw new Error(`${instead}configure a folder of secrets`);
    const path = join(this.#folder, name);
    const found = await stat(path).catch((error: NodeJS.ErrnoException) => {
      throw new Error(`${instead}write ${path} (${error.code})`);
    });
    if (!found.isFile()) throw new Error(`${path} is no regular file`);
    if (found.size > FILE_BYTES_MAX) throw new Error(`${path} has more than ${FILE_BYTES_MAX} bytes`);
    const text = decodeText(await readFile(path), path);
    // Editors have their own line ends. They and `echo` add a last one.
    const value = text.replaceAll(/\r\n?/g, "\n").replace(/\n$/, "");
    if (value === "") throw new Error(`${path} is empty`);
    return value;
  }
}

/** The names of the secrets that have a marker in a JSON text. */
export function secretsIn(json: string): string[] {
  return [...new Set(Array.from(json.matchAll(MARKER), ([, name]) => name!))];
}

/** Replaces the markers of these secrets in a JSON text. Markers of other names are plain text. */
export function insertSecrets(json: string, values: ReadonlyMap<string, string>): string {
  return json.replace(MARKER, (marker, name: string) => {
    const value = values.get(name);
    return value === undefined ? marker : JSON.stringify(value).slice(1, -1);
  });
}
