// Errors name settings, paths and statuses. They never contain text of an answer, because that may be a value.

import { get as httpGet, type IncomingMessage, type OutgoingHttpHeaders } from "node:http";
import { get as httpsGet } from "node:https";
import { text } from "node:stream/consumers";
import { type Environment, readText } from "../environment.js";
import { messageOf } from "../errors.js";
import { parseJson } from "../json.js";

/** How long an answer is used before the server is asked again. */
const KEEP_MS = 10_000;
const TIMEOUT_MS = 5000;
/** A standby server may name the active one. */
const REDIRECTS_MAX = 2;

type Fields = Readonly<Record<string, unknown>>;

/** Reads secrets from the KV engine, version 2, of Vault or OpenBao. The settings are `QUORUS_VAULT_...`. */
export class Vault {
  readonly #env: Environment;
  readonly #known = new Map<string, Promise<Fields>>();

  constructor(env: Environment) {
    this.#env = env;
  }

  async read(path: string, field: string): Promise<string> {
    const value = (await this.#fields(path))[field];
    if (["string", "number", "bigint", "boolean"].includes(typeof value) && value !== "") return String(value);
    throw new Error(`the field \`${field}\` of ${path} in Vault is missing, empty or no text`);
  }

  #fields(path: string): Promise<Fields> {
    let fields = this.#known.get(path);
    if (!fields) {
      fields = this.#ask(path);
      this.#known.set(path, fields);
      const forget = () => this.#known.delete(path);
      fields.then(() => setTimeout(forget, KEEP_MS).unref(), forget);
    }
    return fields;
  }

  async #ask(path: string): Promise<Fields> {
    const { QUORUS_VAULT_ADDR: address = "", QUORUS_VAULT_MOUNT: mount } = this.#env;
    if (!/^https?:\/\//.test(address) || !URL.canParse(address)) {
      throw new Error("it is in Vault: set QUORUS_VAULT_ADDR to a URL such as https://vault.example.org:8200");
    }
    const engine = (mount || "secret").replace(/^\/+|\/+$/g, "");
    const place = `${engine}/${path} in Vault`;
    const url = new URL(`${address.replace(/\/+$/, "")}/v1/${engine}/data/${path}`);
    const [status, body] = await this.#get(url, this.#headers());
    switch (status) {
      case 200:
        return fieldsOf(body);
      case 403:
        throw new Error(`${place} is refused: the token has ended, or no policy of it allows to read this path`);
      case 404:
        throw new Error(`${place} does not exist or is deleted: write it, or correct the path or QUORUS_VAULT_MOUNT`);
      case 503:
        throw new Error(`Vault at ${url.origin} is sealed, or in maintenance: unseal it`);
      default:
        throw new Error(`Vault at ${url.origin} answered with the status ${status}: see its log`);
    }
  }

  #headers(): OutgoingHttpHeaders {
    const { QUORUS_VAULT_TOKEN_FILE: file, QUORUS_VAULT_TOKEN: given, QUORUS_VAULT_NAMESPACE: namespace } = this.#env;
    // The file is read for each request, because agents replace it.
    const token = (file ? readText(file, "QUORUS_VAULT_TOKEN_FILE") : given)?.trim();
    if (!token) {
      throw new Error(
        "it is in Vault: set QUORUS_VAULT_TOKEN_FILE or QUORUS_VAULT_TOKEN. " +
          "For an AppRole, let Vault Agent log in and write that file",
      );
    }
    return { "x-vault-token": token, "x-vault-request": "true", ...(namespace && { "x-vault-namespace": namespace }) };
  }

  async #get(url: URL, headers: OutgoingHttpHeaders, redirects = 0): Promise<[number | undefined, string]> {
    const { QUORUS_VAULT_CA: caFile } = this.#env;
    const ca = caFile ? readText(caFile, "QUORUS_VAULT_CA") : undefined;
    const get = url.protocol === "https:" ? httpsGet : httpGet;
    let response: IncomingMessage;
    let body: string;
    try {
      response = await new Promise((resolve, reject) => {
        get(url, { headers, ca, signal: AbortSignal.timeout(TIMEOUT_MS) }, resolve).on("error", reject);
      });
      body = await text(response);
    } catch (error) {
      const remedy = "check the server, QUORUS_VAULT_ADDR and QUORUS_VAULT_CA";
      throw new Error(`Vault at ${url.origin} gave no answer (${messageOf(error)}): ${remedy}`, { cause: error });
    }
    const { statusCode, headers: answered } = response;
    if (statusCode === 307 && answered.location && redirects < REDIRECTS_MAX) {
      const next = new URL(answered.location, url);
      const losesTls = url.protocol === "https:" && next.protocol !== "https:";
      if (!losesTls) return this.#get(next, headers, redirects + 1);
    }
    return [statusCode, body];
  }
}

function fieldsOf(body: string): Fields {
  try {
    const fields = (parseJson(body) as { data?: { data?: Fields } }).data?.data;
    if (fields) return fields;
  } catch {
    // The message of the parser would repeat a part of the answer.
  }
  throw new Error("the answer of Vault is not one of KV version 2: check QUORUS_VAULT_ADDR and QUORUS_VAULT_MOUNT");
}
