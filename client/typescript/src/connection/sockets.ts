// Opens connections. grpc-js has no time limit for that: a host that is gone, or a frozen node, would keep a socket and with
// it the process alive for minutes.

import { createHash, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { connect as connectTcp, isIP, type Socket } from "node:net";
import {
  checkServerIdentity,
  type ConnectionOptions,
  connect as connectTls,
  createSecureContext,
  type DetailedPeerCertificate,
  type SecureContext,
} from "node:tls";
import { CallCredentials, ChannelCredentials, type experimental } from "@grpc/grpc-js";
import { ConfigurationError, messageOf } from "../errors.js";
import type { TlsSettings } from "./settings.js";
import { notTrusted, TransportError } from "./status.js";

const NODE_NAME = /(?:^|, )URI:spiffe:\/\/[^/,\s"]+\/node\/\d+(?:, |$)/;
const CONNECT_MS = 2000;

/** Checks that the host accepts connections, and returns the credentials for a channel to it. */
export async function reach(host: string, port: number, tls: TlsSettings | undefined): Promise<ChannelCredentials> {
  if (tls && !tls.ca) return new NodeCredentials(host, { ...tls, ca: await pinnedAuthority(host, port, tls.caHash) });
  await probe(connectTcp(port, host), "connect", `${host}:${port}`, () => {});
  return tls ? new NodeCredentials(host, tls) : ChannelCredentials.createInsecure();
}

/** Accepts a certificate that the authority has signed, if it names any node, or the host that was dialled. */
class NodeCredentials extends ChannelCredentials {
  readonly #options: ConnectionOptions;

  constructor(host: string, tls: TlsSettings) {
    super();
    this.#options = {
      ...optionsFor(host),
      secureContext: contextOf(tls),
      rejectUnauthorized: true,
      checkServerIdentity: (_, certificate) =>
        NODE_NAME.test(certificate.subjectaltname ?? "") ? undefined : checkServerIdentity(host, certificate),
    };
  }

  override _isSecure(): boolean {
    return true;
  }

  override _equals(other: ChannelCredentials): boolean {
    return other === this;
  }

  override _createSecureConnector(): experimental.SecureConnector {
    return {
      connect: async (tcp) => {
        // Calls that wait for the connection keep the process alive themselves.
        const socket = connectTls({ ...this.#options, socket: tcp }).unref();
        await opened(socket, "secureConnect");
        return { socket, secure: true };
      },
      waitForReady: async () => {},
      getCallCredentials: () => CallCredentials.createEmpty(),
      destroy: () => {},
    };
  }
}

function optionsFor(host: string): ConnectionOptions {
  // TLS allows no IP address as the name of the server.
  return { host, servername: isIP(host) ? undefined : host, ALPNProtocols: ["h2"] };
}

function contextOf({ ca, cert, key }: TlsSettings): SecureContext {
  try {
    return createSecureContext({ ca, cert, key, minVersion: "TLSv1.3" });
  } catch (error) {
    throw new ConfigurationError(`the certificate or its key can't be used: ${messageOf(error)}`, { cause: error });
  }
}

/**
 * Finds the authority with this hash among the certificates that a node sends. This connection is not verified, and
 * carries no data. The connections for calls are then verified with the authority.
 */
async function pinnedAuthority(host: string, port: number, hash: string | undefined): Promise<string> {
  const socket = connectTls({ ...optionsFor(host), port, rejectUnauthorized: false });
  const chain = new Set<DetailedPeerCertificate>();
  await probe(socket, "secureConnect", `${host}:${port}`, () => {
    // A root is its own issuer.
    for (let sent = socket.getPeerCertificate(true); sent?.raw && !chain.has(sent); sent = sent.issuerCertificate) {
      chain.add(sent);
    }
  });
  const authority = [...chain].map(({ raw }) => new X509Certificate(raw)).find((sent) => keyHash(sent) === hash);
  if (!authority) throw notTrusted(`${host}:${port}`, `it is of another cluster, no authority has the key ${hash}`);
  return authority.toString();
}

function keyHash({ publicKey }: X509Certificate): string {
  return createHash("sha256")
    .update(publicKey.export({ type: "spki", format: "der" }))
    .digest("hex");
}

/** Waits until the socket is open, calls `look`, and closes it. */
async function probe(socket: Socket, event: string, address: string, look: () => void): Promise<void> {
  try {
    await opened(socket, event);
    look();
  } catch (error) {
    // For a name with several addresses, the error has only a code.
    const why = messageOf(error) || (error as NodeJS.ErrnoException).code;
    throw new TransportError(`${address}: ${why}`, { maybeSent: false });
  } finally {
    socket.destroy();
  }
}

async function opened(socket: Socket, event: string): Promise<void> {
  // Later errors are those of the HTTP/2 session, which reports them.
  socket.on("error", () => {});
  const timer = setTimeout(
    () => socket.destroy(new Error(`no connection within ${CONNECT_MS} ms`)),
    CONNECT_MS,
  ).unref();
  await once(socket, event).finally(() => clearTimeout(timer));
}
