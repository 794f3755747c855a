import { type Environment, readText, splitList } from "../environment.js";
import { ConfigurationError } from "../errors.js";

const DEFAULT_ENDPOINT = "http://127.0.0.1:7401";

/** How a client or a worker reaches its cluster. */
export interface ConnectionOptions {
  /**
   * Addresses of nodes: `https://host:port`, `http://host:port` or `host:port`. Several allow failover.
   * Default: `QUORUS_ENDPOINTS`, else `http://127.0.0.1:7401`.
   */
  endpoints?: string | readonly string[];
  /** The key or token that proves who calls. Default: `QUORUS_KEY`. */
  key?: string;
  /** A file with the key. It is read for each call, so it can be replaced at any time. Default: `QUORUS_KEY_FILE`. */
  keyFile?: string;
  /** A file with the certificate of the cluster, for `https://`. Default: `QUORUS_CA_FILE`. */
  caFile?: string;
  /** The hash of the root's key, in place of `caFile`. Default: `QUORUS_CA_HASH`. */
  caHash?: string;
  /** A file with the certificate of this program. Most need none. Default: `QUORUS_CERT_FILE`. */
  certFile?: string;
  /** A file with the private key of that certificate. Default: `QUORUS_CERT_KEY_FILE`. */
  certKeyFile?: string;
  /** Prefers the nodes whose label `region` has this value, and learns them from the cluster. Default: `QUORUS_REGION`. */
  region?: string;
  /** The variables from which all defaults are taken. Default: `process.env`. */
  env?: Environment;
}

/** The checked options. Plain data, so that they can be posted to another thread. */
export interface Settings {
  readonly endpoints: readonly string[];
  readonly key: string | undefined;
  readonly keyFile: string | undefined;
  readonly region: string | undefined;
  readonly tls: TlsSettings;
}

export interface TlsSettings {
  readonly ca?: string;
  readonly caHash?: string;
  readonly cert?: string;
  readonly key?: string;
}

export function resolveSettings(options: ConnectionOptions): Settings {
  const { env = process.env } = options;
  const given = options.endpoints ?? env.QUORUS_ENDPOINTS ?? [];
  const listed = typeof given === "string" ? splitList(given) : given;
  const endpoints = listed.length > 0 ? [...new Set(listed.map((text) => parseEndpoint(text)))] : [DEFAULT_ENDPOINT];
  const key = options.key ?? (options.keyFile ? undefined : env.QUORUS_KEY);
  return {
    endpoints,
    key: key?.trim() ? checkKey(key, "the option `key` or QUORUS_KEY") : undefined,
    keyFile: options.keyFile ?? env.QUORUS_KEY_FILE,
    region: options.region ?? env.QUORUS_REGION,
    tls: endpoints.some((endpoint) => endpoint.startsWith("https:")) ? resolveTls(options, env) : {},
  };
}

/** Returns the address as `scheme://host:port`. */
export function parseEndpoint(text: string, defaultScheme = "http"): string {
  const [, scheme = defaultScheme, host] = /^(?:(https?):\/\/)?([^/@?#\s]+:\d+)\/?$/.exec(text.trim()) ?? [];
  if (host && URL.canParse(`${scheme}://${host}`)) return `${scheme}://${host}`;
  throw new ConfigurationError(
    `\`${text}\` is not an endpoint: expected host:port, after http:// or https:// or alone`,
  );
}

/** The key for the next call. */
export function currentKey({ key, keyFile }: Settings): string | undefined {
  return key ?? (keyFile ? checkKey(readText(keyFile, "the file of the key"), keyFile) : undefined);
}

function checkKey(text: string, place: string): string {
  const key = text.trim();
  if (/^[!-~]+$/.test(key)) return key;
  throw new ConfigurationError(`${place} has no key: a key is one line without spaces`);
}

function resolveTls(options: ConnectionOptions, env: Environment): TlsSettings {
  const {
    caFile = options.caHash ? undefined : env.QUORUS_CA_FILE,
    caHash = env.QUORUS_CA_HASH,
    certFile = env.QUORUS_CERT_FILE,
    certKeyFile = env.QUORUS_CERT_KEY_FILE,
  } = options;
  if (!certFile !== !certKeyFile) {
    throw new ConfigurationError("QUORUS_CERT_FILE and QUORUS_CERT_KEY_FILE belong together");
  }
  const identity =
    certFile && certKeyFile
      ? { cert: readPem(certFile, "CERTIFICATE"), key: readPem(certKeyFile, "PRIVATE KEY") }
      : undefined;
  if (caFile) return { ca: readPem(caFile, "CERTIFICATE"), ...identity };
  if (!caHash) {
    throw new ConfigurationError("name the cluster's certificate with QUORUS_CA_FILE, or its hash with QUORUS_CA_HASH");
  }
  if (!/^[0-9a-f]{64}$/i.test(caHash.trim())) {
    throw new ConfigurationError("QUORUS_CA_HASH must have 64 hexadecimal digits");
  }
  return { caHash: caHash.trim().toLowerCase(), ...identity };
}

function readPem(path: string, section: string): string {
  const what = section.toLowerCase();
  const pem = readText(path, `the file of the ${what}`);
  if (!pem.includes(`${section}-----`)) throw new ConfigurationError(`${path} has no ${what} in PEM format`);
  return pem;
}
