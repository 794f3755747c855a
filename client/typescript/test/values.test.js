import assert from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { once } from "node:events";
import { join } from "node:path";
import { test } from "node:test";
import { Client, InvalidValueError, parseJson, stringifyJson, VERSION, Worker } from "quorus-sdk";
import { readText } from "../dist/environment.js";
import { Secrets } from "../dist/secrets/secrets.js";
import { UnsentLines } from "../dist/worker/thread/lines.js";
import { library, repository, temporaryFolder, vectors } from "./helpers.js";

test("large integers stay exact, and other values stay as they are", () => {
  const json =
    '[9007199254740991,9007199254740993,-9223372036854775808,18446744073709551615,"\\"9007199254740993",0.1]';
  const value = [2 ** 53 - 1, 2n ** 53n + 1n, -(2n ** 63n), 2n ** 64n - 1n, '"9007199254740993', 0.1];
  assert.deepEqual(parseJson(json), value);
  assert.equal(stringifyJson(value), json);
  assert.deepEqual(
    parseJson("[0.12345678901234568, 12345678901234567890e3]"),
    [0.12345678901234568, 1.2345678901234568e22],
  );
  assert.deepEqual(parseJson(stringifyJson([1e20, -(2 ** 60)])), [1e20, -(2 ** 60)], "large doubles stay doubles");
  const quotes = '"'.repeat(1_000_000);
  assert.deepEqual(parseJson(stringifyJson([quotes, 2n ** 60n])), [quotes, 2n ** 60n]);
});

test("what JSON would lose is refused", () => {
  const cycle = [];
  cycle.push(cycle);
  const lost = [NaN, Infinity, 2n ** 64n, new Map(), new Set(), Promise.resolve(), () => {}, new Date(NaN), cycle];
  for (const field of lost) assert.throws(() => stringifyJson({ field }), InvalidValueError);
  assert.equal(stringifyJson({ at: new Date(0), absent: undefined }), '{"at":"1970-01-01T00:00:00.000Z"}');
});

test("of too many log lines the first and the last are kept, with their numbers", () => {
  const unsent = new UnsentLines();
  for (let number = 1; number <= 20_000; number++) unsent.push(0, String(number));
  const lines = unsent.take();
  assert.ok(lines.every(({ text, number }) => text === String(number)));
  assert.deepEqual([lines[0].number, lines.at(-1).number], [1, 20_000]);
  assert.equal(lines.filter(({ number }, index) => index > 0 && number !== lines[index - 1].number + 1).length, 1);
});

const read = async (secrets, name, place) => (await secrets.resolve([name], place ? [{ name, place }] : [])).get(name);

test("text files are read as in the vectors", async () => {
  const folder = temporaryFolder();
  const file = join(folder, "db");
  for (const { name, hex, text, secret } of vectors("text").read) {
    writeFileSync(file, hex, "hex");
    assert.deepEqual([readText(file, "it"), await read(new Secrets({ folder }, {}), "db")], [text, secret], name);
  }
  const isRefusal = ({ message }) =>
    message.includes(file) && /(not valid UTF-|NUL characters).*; save it as UTF-8$/.test(message);
  for (const { name, hex } of vectors("text").refused) {
    writeFileSync(file, hex, "hex");
    assert.throws(() => readText(file, "it"), isRefusal, name);
    await assert.rejects(read(new Secrets({ folder }, {}), "db"), isRefusal, name);
  }
  assert.equal(await read(new Secrets({ folder }, { QUORUS_SECRET_DB: "first" }), "db"), "first");
});

test("a definition can name only secrets", async () => {
  const root = temporaryFolder();
  mkdirSync(join(root, "secrets"));
  writeFileSync(join(root, "other"), "no secret");
  const secrets = new Secrets({ folder: join(root, "secrets") }, { OTHER: "no secret" });
  await assert.rejects(read(secrets, "a", { case: "env", value: "OTHER" }), /must begin with `QUORUS_SECRET_`/);
  await assert.rejects(read(secrets, "a", { case: "file", value: "../other" }), /name of its file/);
  await assert.rejects(read(secrets, "a", { case: "vault", value: "../sys/raw" }), /must be `path#field`/);
  await assert.rejects(read(secrets, "api-key"), /set QUORUS_SECRET_API_KEY, or write/);
});

test("secrets are read from Vault, and its answers are not repeated in errors", async (t) => {
  const asked = [];
  const server = createServer(({ url, headers }, response) => {
    asked.push(url);
    response.statusCode = headers["x-vault-token"] === "good" ? 200 : 403;
    response.end(url.endsWith("/db") ? '{"data": {"data": {"password": "hunter22"}}}' : "hunter22");
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const env = { QUORUS_VAULT_ADDR: `http://127.0.0.1:${server.address().port}`, QUORUS_VAULT_TOKEN: "good" };
  const secrets = new Secrets({}, env);
  const at = (value, from = secrets) => read(from, "db", { case: "vault", value });
  assert.deepEqual([await at("shop/db#password"), await at("shop/db#password")], ["hunter22", "hunter22"]);
  assert.deepEqual(asked, ["/v1/secret/data/shop/db"]);
  await assert.rejects(at("shop/db"), /the field `value`/);
  await assert.rejects(at("other"), ({ message }) => /KV version 2/.test(message) && !/hunter/.test(message));
  await assert.rejects(at("shop/db", new Secrets({}, { ...env, QUORUS_VAULT_TOKEN: "bad" })), /is refused/);
});

test("wrong options are refused with their remedy", async () => {
  const cases = [
    [{ endpoints: "node-1" }, /expected host:port/],
    [{ endpoints: "https://127.0.0.1:1" }, /QUORUS_CA_FILE/],
    [{ endpoints: "https://127.0.0.1:1", caHash: "ab" }, /64 hexadecimal digits/],
    [{ key: "key ab of ada:\nquorus_ab" }, /one line without spaces/],
    [{ env: { QUORUS_ENCRYPT: "card" } }, /QUORUS_ENCRYPTION_KEYS is not/],
  ];
  for (const [options, message] of cases) {
    assert.throws(() => new Client({ env: {}, ...options }), { name: "ConfigurationError", message });
  }
  assert.throws(() => new Worker({ env: {}, concurrency: 0 }), /expected 1 to/);
  await assert.rejects(new Worker({ env: {} }).run(), /has no tasks/);
});

test("the library has the version of Quorus", () => {
  const [, version] = /^version = "(.*)"$/m.exec(readFileSync(join(repository, "Cargo.toml"), "utf8"));
  assert.deepEqual(
    [VERSION, JSON.parse(readFileSync(join(library, "package.json"), "utf8")).version],
    [version, version],
  );
});
