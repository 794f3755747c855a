"""The addresses of nodes, and what a connection to one needs: certificates, a key, and the id of the cluster."""

import ipaddress
import os
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

import grpc

from quorus._errors import ConfigError
from quorus._files import StrPath, read_text, why
from quorus._proto import MESSAGE_BYTES_MAX, TASK_BYTES_MAX
from quorus._version import __version__

DEFAULT_ENDPOINT = "127.0.0.1:7401"
CLUSTER_HEADER = "quorus-cluster"

CHANNEL_OPTIONS = (
    ("grpc.primary_user_agent", f"quorus-python/{__version__}"),
    ("grpc.max_receive_message_length", TASK_BYTES_MAX),
    # Pings detect a frozen node while a stream is idle.
    ("grpc.keepalive_time_ms", 3000),
    ("grpc.keepalive_timeout_ms", 3000),
    ("grpc.http2.ping_timeout_ms", 3000),
    ("grpc.http2.max_pings_without_data", 0),
    # By default, gRPC waits up to two minutes before it connects again. The minimum is its time limit for connecting.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 2000),
    ("grpc.max_reconnect_backoff_ms", 1000),
    ("grpc.dns_min_time_between_resolutions_ms", 1000),
    # A new channel must not inherit a broken connection.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_retries", 0),
    ("grpc.enable_http_proxy", 0),
)

_ENDPOINT = re.compile(r"(?:(https?)://)?((\[[0-9A-Fa-f:.]+\]|[\w.-]+):(\d{1,5}))/*")


@dataclass(frozen=True)
class Node:
    """The address of a node."""

    target: str
    host: str
    encrypted: bool

    @classmethod
    def parse(cls, text: str, *, encrypted: bool = False) -> Node:
        """Parse ``host:port``. ``encrypted`` counts if the text has no scheme."""
        found = _ENDPOINT.fullmatch(text.strip())
        if not found or int(found[4]) > 65535:
            raise ConfigError(f"{text!r} is not an endpoint: expected host:port, http://host:port or https://host:port")
        return cls(found[2], found[3].strip("[]"), found[1] == "https" if found[1] else encrypted)

    @property
    def is_local(self) -> bool:
        """True if the node is on this machine."""
        try:
            return ipaddress.ip_address(self.host).is_loopback
        except ValueError:
            return self.host.lower() == "localhost"

    def __str__(self) -> str:
        return f"{'https' if self.encrypted else 'http'}://{self.target}"


@dataclass(frozen=True, repr=False)
class Connection:
    """The arguments of a client or a worker that say how to reach the cluster. ``None`` asks the environment."""

    endpoints: str | Sequence[str] | None = None
    key: str | Callable[[], str] | None = None
    ca_file: StrPath | None = None
    cert: tuple[StrPath, StrPath] | None = None
    region: str | None = None


class Cluster:
    """The nodes that a client or a worker can ask.

    Attributes:
        endpoints: The configured nodes.
        nodes: All known nodes, in the order of preference. The endpoints are always among them.
        near: Those of the caller's region that serve.
    """

    def __init__(self, connection: Connection) -> None:
        given = os.environ.get("QUORUS_ENDPOINTS", "") if connection.endpoints is None else connection.endpoints
        texts = [text for text in given.split(",") if text.strip()] if isinstance(given, str) else given
        self.endpoints = tuple(dict.fromkeys(Node.parse(text) for text in texts or [DEFAULT_ENDPOINT]))
        self.nodes = self.endpoints
        self.near: tuple[Node, ...] = ()
        self.region = os.environ.get("QUORUS_REGION", "") if connection.region is None else connection.region
        self.key = _key_source(connection.key)
        self._id = ""
        self._tls = _tls(connection) if any(node.encrypted for node in self.endpoints) else None
        exposed = [node for node in self.endpoints if not node.encrypted and not node.is_local]
        if self.key and exposed:
            raise ConfigError(
                f"your key is not sent to {exposed[0]}, because others could read it on the way. Name the endpoint "
                "with https://; only connections to this machine may lack encryption"
            )

    def neighbour(self, address: str) -> Node | None:
        """Return a node that the cluster has named, unless the key would be exposed on the way to it."""
        node = Node.parse(address, encrypted=self._tls is not None)
        return None if self.key and not node.encrypted and not node.is_local else node

    def is_nearest(self, node: Node) -> bool:
        """True if no known node is nearer than this one."""
        return not self.near or node in self.near

    def channel(self, node: Node) -> grpc.Channel:
        """Open a blocking channel."""
        if node.encrypted and self._tls:
            return grpc.secure_channel(node.target, self._tls, CHANNEL_OPTIONS)
        return grpc.insecure_channel(node.target, CHANNEL_OPTIONS)

    def async_channel(self, node: Node) -> grpc.aio.Channel:
        """Open a channel for the running event loop."""
        if node.encrypted and self._tls:
            return grpc.aio.secure_channel(node.target, self._tls, CHANNEL_OPTIONS)
        return grpc.aio.insecure_channel(node.target, CHANNEL_OPTIONS)

    def headers(self, *, with_key: bool = True) -> dict[str, str]:
        """Return the metadata of a request. With the id of the cluster, a node of another cluster refuses it."""
        headers = {"max_message_bytes": str(MESSAGE_BYTES_MAX)}
        if self._id:
            headers[CLUSTER_HEADER] = self._id
        if with_key and self.key:
            headers["authorization"] = f"Bearer {self.key()}"
        return headers

    def note_answer(self, headers: Iterable[Any] | None) -> None:
        """Learn the id of the cluster from the first answer."""
        self._id = self._id or cluster_in(headers)


def cluster_in(headers: Iterable[Any] | None) -> str:
    """Return the id of the cluster that the metadata of an answer names, or an empty text."""
    return next((str(value) for name, value in headers or () if name == CLUSTER_HEADER), "")


def _key_source(given: str | Callable[[], str] | None) -> Callable[[], str] | None:
    if callable(given):
        return lambda: _checked(given(), "the result of the function `key`")
    text = os.environ.get("QUORUS_KEY", "") if given is None else given
    if text.strip():
        key = _checked(text, "QUORUS_KEY" if given is None else "the argument `key`")
        return lambda: key
    file = os.environ.get("QUORUS_KEY_FILE") if given is None else None
    return _KeyFile(file) if file else None


class _KeyFile:
    """Reads a key for each request, so that it can be replaced at any time."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._key = ""
        self()

    def __call__(self) -> str:
        try:
            self._key = _checked(read_text(self._path), self._path)
        except (OSError, ConfigError) as error:
            # While the file is being replaced, the last key is the best guess.
            if not self._key:
                cause = why(error) if isinstance(error, OSError) else error
                raise ConfigError(f"QUORUS_KEY_FILE names {self._path}, which can't be used: {cause}") from None
        return self._key


def _checked(text: str, place: str) -> str:
    key = text.lstrip("\ufeff").strip()
    if not re.fullmatch("[!-~]+", key):
        raise ConfigError(f"{place} has no key: a key is one line without spaces")
    return key


def _tls(connection: Connection) -> grpc.ChannelCredentials:
    authorities = connection.ca_file or os.environ.get("QUORUS_CA_FILE")
    if not authorities:
        raise ConfigError("an endpoint with https:// needs the cluster's certificate: set QUORUS_CA_FILE or `ca_file`")
    chain, key = connection.cert or (os.environ.get("QUORUS_CERT_FILE"), os.environ.get("QUORUS_CERT_KEY_FILE"))
    if chain and key:
        return grpc.ssl_channel_credentials(_pem(authorities), _pem(key), _pem(chain))
    if chain or key:
        raise ConfigError("QUORUS_CERT_FILE and QUORUS_CERT_KEY_FILE belong together")
    return grpc.ssl_channel_credentials(_pem(authorities))


def _pem(path: StrPath) -> bytes:
    try:
        text = read_text(path)
    except OSError as error:
        raise ConfigError(f"can't read {path}: {why(error)}") from None
    if "-----BEGIN " not in text:
        raise ConfigError(f"can't use {path}: it is not in PEM format")
    return text.encode()
