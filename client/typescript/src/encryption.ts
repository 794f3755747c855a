// The format is that of `client/sdk/src/encryption`, so all libraries read each other's values.

import { createCipheriv, createDecipheriv, createHmac, randomBytes } from "node:crypto";
import { type Environment, readText, splitList } from "./environment.js";
import { ConfigurationError, EncryptionError } from "./errors.js";
import { type Json, parseJson, stringifyJson } from "./json.js";
import { Spelling } from "./misspelt.js";
import { asBuffer, type Encoded, RawValue } from "./payload.js";
import { Mask } from "./secrets/mask.js";

const MARKER = "{{quorus.encrypted:";
const MARKER_END = "}}";
/** Begins the encoding of an encrypted value that is not JSON. Its own encoding follows. */
const OPAQUE = "quorus-encrypted+";
const CIPHER = "aes-256-gcm";
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
const ENCRYPTED = /(\{\{quorus\.encrypted:[\w.-]+:[\w-]+\}\})/g;
/** Each line of a log is searched for each masked text, and shorter texts occur there by chance. */
const MASKED_MAX = 100;
const MASKED_BYTES_MIN = 4;

/** What is encrypted. Without either option, values are only decrypted. */
export interface EncryptionOptions {
  /**
   * Fields of inputs, signals and outputs: `card`, or `patient.name`. In a list, the field of each element is meant.
   * Checkpoints are encrypted as a whole.
   */
  fields?: readonly string[];
  /** Encrypts inputs, signals, outputs and checkpoints as a whole. */
  wholeValues?: boolean;
}

/** Encrypts values before they leave a client or a worker, and decrypts those that come back. Nodes have no keys. */
export class Encryption {
  readonly #keys = new Map<string, Buffer>();
  readonly #firstId: string;
  /** An empty path stands for the whole value. */
  readonly #paths: readonly (readonly string[])[];
  readonly #spelling: Spelling;

  private constructor(text: string, { fields = [], wholeValues = false }: EncryptionOptions) {
    for (const [index, line] of text.split("\n").entries()) {
      const problem = this.#addKey(line.trim());
      if (problem) throw new ConfigurationError(`the encryption keys can't be used: line ${index + 1}: ${problem}`);
    }
    const [firstId] = this.#keys.keys();
    if (!firstId) throw new ConfigurationError("the encryption keys can't be used: expected lines ID:KEY, found none");
    this.#firstId = firstId;
    this.#paths = wholeValues ? [[]] : fields.map((field) => field.split(".").filter((name) => name !== ""));
    this.#spelling = new Spelling(this.#paths.flat());
  }

  /** Reads a line `ID:KEY` for each key, which is 32 bytes in base64. The first key encrypts, and all decrypt. */
  static fromText(keys: string, options: EncryptionOptions = {}): Encryption {
    return new Encryption(keys, options);
  }

  /** Like {@link Encryption.fromText}, with the text of a file. */
  static fromFile(path: string, options: EncryptionOptions = {}): Encryption {
    return new Encryption(readText(path, "the file of encryption keys"), options);
  }

  /** @internal */
  static fromEnvironment(env: Environment): Encryption | undefined {
    const { QUORUS_ENCRYPTION_KEYS: path, QUORUS_ENCRYPT: fields = "" } = env;
    if (path?.startsWith("vault:")) {
      throw new ConfigurationError("QUORUS_ENCRYPTION_KEYS must name a file: this library reads no keys from Vault");
    }
    if (path) return Encryption.fromFile(path, { fields: splitList(fields) });
    if (fields) throw new ConfigurationError("QUORUS_ENCRYPT is set, but QUORUS_ENCRYPTION_KEYS is not");
    return undefined;
  }

  /** @internal The same salt and value give the same result, so a repeated request is the same request. */
  encrypt(value: Encoded, salt: Uint8Array = randomBytes(16), paths = this.#paths): Encoded {
    if (paths.length === 0) return value;
    if (typeof value === "string") {
      const plain = parseQuietly(value, "the value can't be encrypted: it is not JSON");
      return stringifyJson(paths.reduce((json, path) => this.#encryptAt(json, path, salt), plain));
    }
    if (value.encoding.startsWith(OPAQUE) || paths.every((path) => path.length > 0)) return value;
    return new RawValue(Buffer.from(this.#seal(value.data, salt)), OPAQUE + value.encoding);
  }

  /** @internal */
  encryptCheckpoint(value: Encoded): Encoded {
    return this.#paths.length === 0 ? value : this.encrypt(value, undefined, [[]]);
  }

  /** @internal */
  decrypt(value: Encoded): Encoded {
    if (typeof value === "string") {
      return value.includes(MARKER) ? stringifyJson(this.#decryptAll(parseJson(value))) : value;
    }
    if (!value.encoding.startsWith(OPAQUE)) return value;
    const text = asBuffer(value.data).toString();
    if (!text.startsWith(MARKER) || !text.endsWith(MARKER_END)) throw damaged();
    return new RawValue(this.#open(text.slice(MARKER.length, -MARKER_END.length)), value.encoding.slice(OPAQUE.length));
  }

  /** @internal A mask for the first texts and numbers that are encrypted in a value, the outer ones first. */
  maskOf(encoded: Encoded): Mask {
    const whole = typeof encoded === "string" ? encoded : asBuffer(encoded.data).toString();
    const values = (whole.match(ENCRYPTED) ?? []).map((encrypted): Json => {
      try {
        return this.#decryptText(encrypted);
      } catch {
        return null;
      }
    });
    const texts: string[] = [];
    // The loop also visits the values that it adds.
    for (const value of values) {
      if (value === null || typeof value === "boolean") continue;
      if (typeof value === "object") {
        for (const member of Object.values(value)) values.push(member);
        continue;
      }
      // A log has single lines.
      for (const line of String(value).split("\n")) {
        if (Buffer.byteLength(line.trim()) >= MASKED_BYTES_MIN) texts.push(line.trim());
        if (texts.length === MASKED_MAX) return new DecryptedMask(texts);
      }
    }
    return new DecryptedMask(texts);
  }

  /** Returns the problem of the line, which repeats nothing of it. */
  #addKey(line: string): string | undefined {
    if (line === "" || line.startsWith("#")) return undefined;
    const [id, key] = splitOnce(line, ":");
    if (key === undefined) return "expected ID:KEY";
    if (!/^[\w.-]{1,64}$/.test(id)) return "the id must have 1 to 64 letters, digits, `.`, `_` and `-`";
    const bytes = Buffer.from(key, "base64");
    if (bytes.length !== 32 || bytes.toString("base64") !== key.trim()) return "the key must be 32 bytes in base64";
    if (this.#keys.has(id)) return "another key has the same id";
    this.#keys.set(id, bytes);
    return undefined;
  }

  #encryptAt(value: Json, path: readonly string[], salt: Uint8Array): Json {
    const [name, ...rest] = path;
    if (name === undefined) {
      const isEncrypted = typeof value === "string" && value.startsWith(MARKER);
      return isEncrypted ? value : this.#seal(Buffer.from(stringifyJson(value)), salt);
    }
    if (Array.isArray(value)) return value.map((element) => this.#encryptAt(element, path, salt));
    if (typeof value === "object" && value !== null) this.#spelling.check(name, Object.keys(value));
    return mapMembers(value, (member, key) => (key === name ? this.#encryptAt(member, rest, salt) : member));
  }

  #decryptAll(value: Json): Json {
    if (typeof value === "string") return this.#decryptText(value);
    if (Array.isArray(value)) return value.map((element) => this.#decryptAll(element));
    return mapMembers(value, (member) => this.#decryptAll(member));
  }

  /** A text that is one encrypted value becomes this value. In a longer text, values are inserted as by `${...}`. */
  #decryptText(text: string): Json {
    const [start = "", ...parts] = text.split(MARKER);
    let plain = start;
    for (const part of parts) {
      const [inner, after] = splitOnce(part, MARKER_END);
      if (after === undefined) throw damaged();
      const json = this.#open(inner).toString();
      const value = parseQuietly(json, "an encrypted value is not JSON");
      if (parts.length === 1 && start === "" && after === "") return value;
      plain += (typeof value === "string" ? value : json) + after;
    }
    return plain;
  }

  #seal(plain: Uint8Array, salt: Uint8Array): string {
    const id = this.#firstId;
    const key = this.#key(id);
    const saltLength = Buffer.alloc(8);
    saltLength.writeUInt32BE(salt.length, 4);
    const nonceKey = createHmac("sha256", key).update("quorus nonces").digest();
    const digest = createHmac("sha256", nonceKey).update(saltLength).update(salt).update(plain).digest();
    const nonce = digest.subarray(0, NONCE_BYTES);
    const cipher = createCipheriv(CIPHER, key, nonce).setAAD(Buffer.from(MARKER + id));
    const data = Buffer.concat([nonce, cipher.update(plain), cipher.final(), cipher.getAuthTag()]);
    return `${MARKER}${id}:${data.toString("base64url")}${MARKER_END}`;
  }

  #open(inner: string): Buffer {
    const [id, base64] = splitOnce(inner, ":");
    if (base64 === undefined) throw damaged();
    const key = this.#key(id);
    const data = Buffer.from(base64, "base64url");
    // The decoder skips characters that don't belong to base64.
    if (data.length < NONCE_BYTES + TAG_BYTES || data.toString("base64url") !== base64) throw damaged();
    const decipher = createDecipheriv(CIPHER, key, data.subarray(0, NONCE_BYTES), { authTagLength: TAG_BYTES });
    decipher.setAAD(Buffer.from(MARKER + id)).setAuthTag(data.subarray(-TAG_BYTES));
    try {
      return Buffer.concat([decipher.update(data.subarray(NONCE_BYTES, -TAG_BYTES)), decipher.final()]);
    } catch {
      throw damaged();
    }
  }

  #key(id: string): Buffer {
    const key = this.#keys.get(id);
    if (key) return key;
    const shown = id.replace(/\p{Cc}/gu, "").slice(0, 64);
    throw new EncryptionError(`the value is encrypted with the key \`${shown}\`, which is not among the keys; add it`);
  }
}

/** Spares encrypted values: they may contain a short text by chance, and could not be decrypted if it is masked. */
class DecryptedMask extends Mask {
  override text(text: string): string {
    const parts = text.split(ENCRYPTED);
    return parts.map((part, index) => (index % 2 === 0 ? super.text(part) : part)).join("");
  }

  override value(value: Encoded): Encoded {
    return typeof value !== "string" && value.encoding.startsWith(OPAQUE) ? value : super.value(value);
  }
}

/** The message of the parser would repeat a part of the value. */
function parseQuietly(json: string, problem: string): Json {
  try {
    return parseJson(json);
  } catch {
    throw new EncryptionError(problem);
  }
}

function mapMembers(value: Json, map: (member: Json, key: string) => Json): Json {
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([key, member]) => [key, map(member, key)]));
}

function splitOnce(text: string, separator: string): [string, string?] {
  const at = text.indexOf(separator);
  return at < 0 ? [text] : [text.slice(0, at), text.slice(at + separator.length)];
}

function damaged(): EncryptionError {
  return new EncryptionError("an encrypted value can't be decrypted: it was changed, or two keys have the same id");
}
