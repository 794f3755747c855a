"""Keeps one stream to one node at a time, and goes to the next node when it breaks.

It pauses for at most a second after a round over all nodes, so that several rounds fit into a lease.

grpcio passes each message between several threads, which costs more than a short task. So messages travel in batches.
"""

import queue
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future
from typing import Any, Protocol

import grpc

from quorus._client import background, status
from quorus._client.nodes import Cluster, Node
from quorus._client.retry import SETTLED_AFTER, Rotation
from quorus._client.status import NoAnswer
from quorus._client.transport import Transport
from quorus._errors import ApiError
from quorus._proto import Message, v1
from quorus._worker.leases import MILLISECOND, NEVER, SECOND

_REGISTER_TIMEOUT = 5 * SECOND
_BATCH_BYTES_MAX = 64 * 1024
_LOOKS = 6
"""A node is silent after this many looks without a message. There are two in each interval of its signs of life."""
_DOUBLINGS_MAX = 5


class Listener(Protocol):
    """The driver, as the link sees it. The link holds the lock when it calls."""

    lock: threading.Lock

    def registration(self) -> Message:
        """Return the first message of a new stream."""

    def received(self, response: Message) -> None:
        """Take a message of the current stream."""

    def closed(self, error: ApiError) -> None:
        """Take the reason why the current stream has broken, or could not be opened."""

    def found_next_node(self) -> None:
        """Leave the current stream, as :meth:`Link.move_on` has asked for."""


class Outbox:
    """The messages that wait to be sent on a stream. Those that wait together leave together; none waits for others.

    Attributes:
        may_batch: False until the node has accepted the registration, which must come alone.
    """

    def __init__(self) -> None:
        self.may_batch = False
        self._waiting: queue.SimpleQueue[Message | None] = queue.SimpleQueue()

    def put(self, request: Message) -> None:
        """Add a message. It must not be changed afterwards."""
        self._waiting.put(request)

    def close(self) -> None:
        """End the iteration after the messages that wait."""
        self._waiting.put(None)

    def __iter__(self) -> Iterator[Message]:
        batch: list[Message] = []
        size = 0
        while (request := self._waiting.get()) is not None:
            length = request.ByteSize()
            if batch and size + length > _BATCH_BYTES_MAX:
                yield _packed(batch)
                batch, size = [], 0
            batch.append(request)
            size += length
            if not self.may_batch or self._waiting.empty():
                yield _packed(batch)
                batch, size = [], 0
        if batch:
            yield _packed(batch)


def _packed(requests: list[Message]) -> Message:
    return requests[0] if len(requests) == 1 else v1.WorkRequest(batch={"requests": requests})


class _Stream:
    def __init__(self, channel: grpc.Channel, headers: dict[str, str], first: Message) -> None:
        self.outbox = Outbox()
        self.outbox.put(first)
        method = "/quorus.v1.WorkerService/Work"
        work: Any = channel.stream_stream(method, v1.WorkRequest.SerializeToString, v1.WorkResponse.FromString)
        self.call = work(iter(self.outbox), metadata=tuple(headers.items()))
        self.registered_at: float | None = None
        self.heard_at = 0.0
        self.look_every = 0
        self.empty_looks = 0
        self.search: Future[None] | None = None

    def __iter__(self) -> Iterator[Message]:
        for response in self.call:
            if response.HasField("batch"):
                yield from response.batch.responses
            else:
                yield response


class Link:
    """The connection of a worker. All methods but :meth:`run` need the driver's lock.

    Attributes:
        look_at: When :meth:`is_silent` has to be called next.
    """

    def __init__(self, cluster: Cluster, listener: Listener) -> None:
        self.look_at = NEVER
        self._silent_streams = 0
        self._cluster = cluster
        self._listener = listener
        self._rotation = Rotation(cluster.nodes, cluster.nodes[0])
        self._stream: _Stream | None = None
        self._next: Node | None = None
        self._closing = threading.Event()

    @property
    def node(self) -> Node:
        """The current node."""
        return self._rotation.node

    def run(self) -> None:
        """Open streams and read them, until the link is closed."""
        cluster, pause = self._cluster, 0.0
        # Workers that start together spread over the nodes.
        self._rotation = Rotation(cluster.nodes, random.choice(cluster.near or cluster.endpoints))
        near = cluster.near
        while not self._closing.wait(pause):
            with cluster.channel(self.node) as channel:
                registered_at = self._work(channel)
            if registered_at is not None and time.monotonic() >= registered_at + SETTLED_AFTER:
                self._rotation.succeeded()
            was_far = registered_at is not None and not cluster.is_nearest(self.node)
            pause = self._rotation.failed()
            if self._next and self._next in self._rotation.nodes:
                self._rotation.node = self._next
            self._next = None
            if was_far or (cluster.nodes, cluster.near) != (self._rotation.nodes, near):
                first = self.node if cluster.is_nearest(self.node) else cluster.near[0]
                self._rotation, near = Rotation(cluster.nodes, first), cluster.near

    def _work(self, channel: grpc.Channel) -> float | None:
        listener, node, headers = self._listener, self.node, self._cluster.headers()
        with listener.lock:
            if self._closing.is_set():
                return None
            stream = self._stream = _Stream(channel, headers, listener.registration())
            self.look_at = time.monotonic_ns() + _REGISTER_TIMEOUT
        error: ApiError = NoAnswer("UNAVAILABLE", f"{node} closed the stream")
        try:
            for response in stream:
                with listener.lock:
                    if self._stream is not stream:
                        break
                    stream.heard_at, stream.empty_looks = time.monotonic(), 0
                    if stream.registered_at is None:
                        stream.registered_at = stream.heard_at
                        stream.look_every = response.registered.alive_interval_ms * MILLISECOND // 2
                        self.look_at = time.monotonic_ns() + stream.look_every if stream.look_every else NEVER
                        stream.outbox.may_batch = True
                        self._cluster.note_answer(stream.call.initial_metadata())
                    listener.received(response)
        except grpc.RpcError as failure:
            error = status.decode(failure, node)
        has_new_key = self._cluster.headers().get("authorization") != headers.get("authorization")
        if error.code == "UNAUTHENTICATED" and has_new_key:
            error = NoAnswer("UNAVAILABLE", "the key of the stream has ended, and the worker has a new one")
        with listener.lock:
            if self._stream is stream:
                self.leave()
                if not self._closing.is_set():
                    listener.closed(error)
        return stream.registered_at

    def is_silent(self, now: int) -> bool:
        """True if the node has not answered ``register`` in time, or has stopped sending its signs of life.

        Looks are counted, not time. So a worker that was blocked itself reads its stream before it blames the node.
        """
        stream = self._stream
        if stream is None or now < self.look_at:
            return False
        if stream.registered_at is None:
            return True
        if stream.heard_at >= stream.registered_at + SETTLED_AFTER:
            self._silent_streams = 0
        self.look_at, stream.empty_looks = now + stream.look_every, stream.empty_looks + 1
        if stream.empty_looks <= _LOOKS << min(self._silent_streams, _DOUBLINGS_MAX):
            return False
        # One large task on a slow link looks like this, too. So each young stream that ends here doubles the patience.
        self._silent_streams += stream.heard_at < stream.registered_at + SETTLED_AFTER
        return True

    def has_nearer_node(self) -> bool:
        """True if the stream has been with another region for a while, although a node of the worker's own serves."""
        since = self._stream.registered_at if self._stream else None
        is_settled = since is not None and time.monotonic() >= since + SETTLED_AFTER
        return is_settled and not self._cluster.is_nearest(self.node)

    def move_on(self, transport: Transport) -> None:
        """Begin to look for the next node that answers. The stream stays until then.

        Perhaps only one shard has no leader, and the leases of the others are still renewed here.
        """
        if self._stream and not self._stream.search:
            self._stream.search = background.submit(self._search(transport, self._stream))

    async def _search(self, transport: Transport, stream: _Stream) -> None:
        node = await transport.next_that_answers(self.node)
        with self._listener.lock:
            if self._stream is stream and not self._closing.is_set():
                self._next = node
                self._listener.found_next_node()

    def send(self, request: Message) -> None:
        """Send a message. Without a stream it is dropped: all that matters is sent again on the next one."""
        if self._stream and self._stream.registered_at is not None:
            self._stream.outbox.put(request)

    def leave(self) -> None:
        """Break off the stream. The next one goes to the next node."""
        stream, self._stream, self.look_at = self._stream, None, NEVER
        if stream:
            stream.call.cancel()
            stream.outbox.close()
            if stream.search:
                stream.search.cancel()

    def close(self) -> None:
        """End the sending side of the stream, and open no other. :meth:`run` returns when the node ends its side."""
        self._closing.set()
        if self._stream:
            self._stream.outbox.close()
