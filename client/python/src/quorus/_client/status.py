"""Decodes the errors of gRPC, and tells the answer of a node from the lack of one."""

import re
from typing import Any

from quorus._client.nodes import Node, cluster_in
from quorus._errors import ApiError, Violation
from quorus._proto import standard

# gRPC does not say whether it has made a status itself. These are the texts of those that it makes.
_NOT_TRUSTED = re.compile("CERTIFICATE_VERIFY_FAILED|not in peer certificate|verification check failed", re.IGNORECASE)
_NOT_GRPC = re.compile(r"http1\.x server|Received http2 header with status|NO_APPLICATION_PROTOCOL")
PROXY_ANSWERED = "a proxy has answered with HTTP"
_OF_PROXY = re.compile(r"Received http2 header with status: (408|413|429|5\d\d)")
_BROKEN = re.compile("Stream removed|RST_STREAM|Socket closed|GOAWAY", re.IGNORECASE)


class NoAnswer(ApiError):
    """A try that no node has answered."""

    is_unsent = False
    """True if the request certainly reached no node."""

    @property
    def is_lasting(self) -> bool:
        """True if this address fails in the same way until a person changes something."""
        return bool(self.reason)


def silence(node: Node) -> NoAnswer:
    """Return the error of a try that took too long."""
    return NoAnswer("DEADLINE_EXCEEDED", f"{node} did not answer in time")


def decode(error: Any, node: Node) -> ApiError:
    """Convert a ``grpc.RpcError`` of a blocking or an asynchronous call."""
    code, message = error.code().name, error.details() or ""
    trailers = tuple(error.trailing_metadata() or ())
    details = next((value for name, value in trailers if name == "grpc-status-details-bin"), None)
    if details is not None:
        return _with_details(ApiError(code, message), details)
    if code == "DEADLINE_EXCEEDED" or (code, message) == ("CANCELLED", "Timeout expired"):
        return silence(node)
    if cluster_in(trailers):
        return ApiError(code, message)
    cause = message.rpartition("last error: ")[2]
    if _NOT_TRUSTED.search(message):
        text = f"the certificate of {node} is not trusted; check QUORUS_CA_FILE, and that it names this host: {cause}"
        return NoAnswer("UNAVAILABLE", text, reason="NOT_TRUSTED")
    if of_proxy := _OF_PROXY.search(message):
        if of_proxy[1] != "413":
            return NoAnswer("UNAVAILABLE", f"{node}: {PROXY_ANSWERED} {of_proxy[1]}")
        text = "a proxy has refused the request as too large (HTTP 413); raise its limit"
        return ApiError("INVALID_ARGUMENT", f"{text}, in nginx `client_max_body_size`", reason="PAYLOAD_TOO_LARGE")
    if _NOT_GRPC.search(message):
        text = f"{node} is the HTTP port of a node, or no node at all: it does not speak gRPC"
        return NoAnswer("UNAVAILABLE", text, reason="NOT_GRPC")
    if code in ("UNAVAILABLE", "CANCELLED") or _BROKEN.search(message):
        unanswered = NoAnswer("UNAVAILABLE", f"{node}: {cause}")
        unanswered.is_unsent = message.startswith("failed to connect to all addresses")
        return unanswered
    return ApiError(code, message)


def _with_details(error: ApiError, status: bytes) -> ApiError:
    for detail in standard.Status.FromString(status).details:
        match detail.type_url.rpartition("/")[2]:
            case "google.rpc.ErrorInfo":
                info = standard.ErrorInfo.FromString(detail.value)
                error.reason, error.metadata = info.reason, dict(info.metadata)
            case "google.rpc.RetryInfo":
                delay = standard.RetryInfo.FromString(detail.value).retry_delay
                error.retry_after = delay.seconds + delay.nanos / 1e9
            case "google.rpc.BadRequest":
                listed = standard.BadRequest.FromString(detail.value).field_violations
                error.violations = [Violation(one.field, one.description, one.reason) for one in listed]
    return error
