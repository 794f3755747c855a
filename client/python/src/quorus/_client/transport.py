"""Makes calls, with as many tries as they need.

A frozen node accepts requests and never answers; only a comparison with the other nodes shows that. A request can't go
to two nodes at a time, so the comparison uses health checks. Each call of the API is safe to repeat if it has its
request id.
"""

import asyncio
import contextlib
import itertools
import logging
import math
import random
import time
import uuid
from collections.abc import AsyncGenerator, Awaitable, Iterator, Sequence
from typing import Any, NamedTuple

import grpc

from quorus._client import status
from quorus._client.nodes import Cluster, Node, cluster_in
from quorus._client.retry import SETTLED_AFTER, Budget, Rotation, Tries
from quorus._client.status import NoAnswer
from quorus._errors import ApiError, QuorusError
from quorus._proto import MESSAGE_BYTES_MAX, Message, Method, method, standard, v1, word

logger = logging.getLogger("quorus.client")

_TRY_TIMEOUT = 10.0
_SILENCE_MAX = 0.5
"""After this time without an answer, the health of the nodes is compared."""
_QUIET_MAX = 30.0
"""Nodes send a part of a stream in 20 s, and a proxy keeps the stream of a frozen node open."""
_HEALTH_TIMEOUT = 2.0
_OTHERS_WITHIN = 0.2
"""How long the other nodes may take once one serves. This is what a frozen endpoint costs."""
_BLOCKED_AFTER = 1.0
"""If a wait ends this much too late, the event loop was blocked."""
_LEARN_EVERY = 30.0
_LEARN_AFTER_FAILURE = 3.0
_STARTS = ("/StartRun", "/StartDryRun", "/SignalWithStartRun")


class _Try(NamedTuple):
    method: Method
    name: str
    """With it, the cluster refuses a try that arrives after a later one."""


class _Health(NamedTuple):
    serves: bool
    cluster: str


@contextlib.contextmanager
def _unless_blocked(tries: Tries, seconds: float) -> Iterator[None]:
    """Count a wait of at most ``seconds`` against the time of a call, unless the event loop was blocked in it."""
    began = time.monotonic()
    try:
        yield
    finally:
        if (spent := time.monotonic() - began) > max(seconds, 0) + _BLOCKED_AFTER:
            tries.excuse(spent)


class Transport:
    """The connections of a client. They belong to the event loop that used them last."""

    def __init__(self, cluster: Cluster, timeout: float) -> None:
        self._cluster = cluster
        self._timeout = timeout
        self._current = cluster.nodes[0]
        self._is_checked = len(cluster.endpoints) == 1
        self._learned_at = -math.inf
        self._has_failed = False
        self._loop: asyncio.AbstractEventLoop | None = None
        self._channels: dict[Node, grpc.aio.Channel] = {}
        self._checking = asyncio.Lock()
        self._learning: asyncio.Task[None] | None = None
        self._comparisons: dict[Node, asyncio.Task[bool]] = {}
        self._answered_at: dict[Node, float] = {}
        self._budget = Budget()

    async def close(self) -> None:
        """Close all connections. A later call opens new ones."""
        channels, self._channels = self._channels, {}
        if self._loop is asyncio.get_running_loop():
            if self._learning:
                self._learning.cancel()
            for comparison in self._comparisons.values():
                comparison.cancel()
            for channel in channels.values():
                await channel.close(None)

    async def prepare(self) -> None:
        """Check that the endpoints belong to one cluster, and find the nodes to prefer."""
        if self._loop is not (loop := asyncio.get_running_loop()):
            self._loop, self._channels, self._checking, self._comparisons = loop, {}, asyncio.Lock(), {}
        if not self._is_checked:
            async with self._checking:
                if not self._is_checked:
                    await self._check_endpoints()
        pause = _LEARN_AFTER_FAILURE if self._has_failed else _LEARN_EVERY
        if self._cluster.region and time.monotonic() >= self._learned_at + pause:
            is_first = self._learning is None
            self._learned_at, self._has_failed = time.monotonic(), False
            self._learning = asyncio.create_task(self._learn())
            if is_first:
                await asyncio.wait([self._learning], timeout=_HEALTH_TIMEOUT)

    def note_failure(self) -> None:
        """Learn the nodes of the region again soon."""
        self._has_failed = True

    async def call(self, name: str, request: Message) -> Message:
        """Call a method that has one answer."""
        if (size := request.ByteSize()) > MESSAGE_BYTES_MAX:
            message = (
                f"the request has {size} bytes, and was not sent: a request may have 8 MiB, and each value in it "
                "2 MiB; store the data elsewhere, and pass a reference to it"
            )
            raise ApiError("INVALID_ARGUMENT", message, reason="PAYLOAD_TOO_LARGE")
        began = time.monotonic()
        await self.prepare()
        spent = time.monotonic() - began
        is_blocked = spent > 2 * _HEALTH_TIMEOUT + _BLOCKED_AFTER
        return await self._repeat(method(name), request, self._timeout - (0 if is_blocked else spent))

    async def stream(self, name: str, request: Message) -> AsyncGenerator[Message]:
        """Yield the answers of a stream, and open it again whenever it ends.

        The caller changes ``request`` to say where to continue, and closes the generator when it has all.
        """
        await self.prepare()
        rotation = self._rotation()
        tries: Tries | None = None
        while True:
            tries = tries or Tries(rotation, self._timeout)
            node, headers, opened_at = rotation.node, self._cluster.headers(), math.inf
            call = self._open(node, method(name), request, headers)
            try:
                within = min(_TRY_TIMEOUT, tries.time_left)
                with _unless_blocked(tries, within):
                    self._cluster.note_answer(await self._unless_silent(rotation, call.initial_metadata(), within))
                opened_at = time.monotonic()
                # The first answer may be large, and has no time limit.
                quiet_max = None
                while (answer := await _read(call, node, quiet_max)) is not grpc.aio.EOF:
                    self._current, tries, quiet_max = node, None, _QUIET_MAX
                    yield answer
                error: ApiError = NoAnswer("UNAVAILABLE", f"{node} ended the stream early")
            except grpc.RpcError as failure:
                error = status.decode(failure, node)
            except NoAnswer as failure:
                error = failure
            finally:
                call.cancel()
            if time.monotonic() >= opened_at + SETTLED_AFTER:
                rotation.succeeded()
                tries = None
            has_new_key = self._cluster.headers().get("authorization") != headers.get("authorization")
            if error.code != "UNAUTHENTICATED" or not has_new_key:
                tries = tries or Tries(rotation, self._timeout)
                await self._pause(tries, error)

    async def _repeat(self, called: Method, request: Message, timeout: float) -> Message:
        rotation = self._rotation()
        tries = Tries(rotation, timeout, starts=called.path.endswith(_STARTS))
        call, numbers = uuid.uuid4().hex, itertools.count()
        while True:
            node, within = rotation.node, min(_TRY_TIMEOUT, tries.time_left)
            try:
                with _unless_blocked(tries, within):
                    once = self._try(node, _Try(called, f"{call}.{next(numbers)}"), request, within)
                    answer = await self._unless_silent(rotation, once, within)
            except ApiError as error:
                if error.code == "RESOURCE_EXHAUSTED":
                    self._answered_at[node] = time.monotonic()
                await self._pause(tries, error)
            else:
                self._current, self._answered_at[node] = node, time.monotonic()
                self._budget.succeeded(had_token=tries.needs_token)
                return answer

    async def _pause(self, tries: Tries, error: ApiError) -> None:
        pause = tries.failed(error)
        self.note_failure()
        logger.debug("the call failed, trying again: %s", error)
        with _unless_blocked(tries, pause):
            await asyncio.sleep(pause)
        while tries.needs_token and not self._budget.take():
            await asyncio.sleep(tries.postponed(max(pause, 0.05)))

    def _rotation(self) -> Rotation:
        nodes = self._cluster.nodes
        return Rotation(nodes, self._current if self._cluster.is_nearest(self._current) else nodes[0])

    def _channel(self, node: Node) -> Any:
        if node not in self._channels:
            self._channels[node] = self._cluster.async_channel(node)
        return self._channels[node]

    def _open(self, node: Node, called: Method, request: Message, headers: dict[str, str], **options: float) -> Any:
        make = self._channel(node).unary_stream if called.streams else self._channel(node).unary_unary
        stub = make(called.path, response_deserializer=called.response.FromString)
        return stub(request.SerializeToString(), metadata=tuple(headers.items()), **options)

    async def _try(self, node: Node, one: _Try, request: Message, timeout: float) -> Message:
        headers = {**self._cluster.headers(), "quorus-try": one.name}
        call = self._open(node, one.method, request, headers, timeout=timeout)
        try:
            answer = await call
        except grpc.RpcError as error:
            raise status.decode(error, node) from None
        self._cluster.note_answer(await call.initial_metadata())
        return answer

    async def _unless_silent[T](self, rotation: Rotation, answer: Awaitable[T], timeout: float) -> T:
        """Wait for the answer of the current node. Give up early if it ignores health checks, and another serves."""
        node = rotation.node
        waiting = asyncio.ensure_future(answer)
        rival = asyncio.create_task(self._until_outdone(node, [other for other in rotation.nodes if other != node]))
        try:
            await asyncio.wait([waiting, rival], timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
            if not waiting.done():
                raise status.silence(node)
            return waiting.result()
        finally:
            waiting.cancel()
            rival.cancel()

    async def _until_outdone(self, node: Node, others: Sequence[Node]) -> None:
        while True:
            await asyncio.sleep(_SILENCE_MAX)
            if not others:
                continue
            # Calls share a comparison. Each of thousands of waiting calls would make its own otherwise.
            if node not in self._comparisons or self._comparisons[node].done():
                self._comparisons[node] = asyncio.create_task(self._is_outdone(node, others))
            if await asyncio.shield(self._comparisons[node]):
                return

    async def _is_outdone(self, node: Node, others: Sequence[Node]) -> bool:
        began = time.monotonic()
        own = await self._health(node, _SILENCE_MAX)
        # A node that answers other calls is only busy, and any other one would forward the call to it.
        if own.serves if own else self._answered_at.get(node, began) > began:
            return False
        return any(one.serves for one in (await self._survey(others)).values())

    async def next_that_answers(self, current: Node) -> Node:
        """Return the first node after ``current`` that answers. Without one, return ``current``: it may be a proxy."""
        nodes = self._cluster.nodes
        at = nodes.index(current) if current in nodes else -1
        for node in (*nodes[at + 1 :], *nodes[: max(at, 0)]):
            if await self._health(node):
                return node
        return current

    async def _health(self, node: Node, timeout: float = _HEALTH_TIMEOUT) -> _Health | None:
        """Check the health of a node. ``None`` if it can't be reached."""
        check = self._channel(node).unary_unary("/grpc.health.v1.Health/Check")
        # Until the endpoints are compared, a node of any cluster has to answer.
        headers = self._cluster.headers(with_key=False) if self._is_checked else {}
        call = check(b"", metadata=tuple(headers.items()), timeout=timeout)
        try:
            serves = standard.Health.FromString(await call).status == 1
        except grpc.aio.AioRpcError as failure:
            error = status.decode(failure, node)
            if isinstance(error, NoAnswer):
                return None
            # A proxy may pass on all services but this one.
            return _Health(error.code == "UNIMPLEMENTED", cluster_in(failure.trailing_metadata()))
        return _Health(serves, cluster_in(await call.initial_metadata()))

    async def _survey(self, nodes: Sequence[Node]) -> dict[Node, _Health]:
        """Check the health of several nodes. The result has those that answered in time, in the given order."""
        checks = {node: asyncio.create_task(self._health(node)) for node in nodes}
        try:
            pending = set(checks.values())
            while pending:
                done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                if pending and any((health := check.result()) and health.serves for check in done):
                    await asyncio.wait(pending, timeout=_OTHERS_WITHIN)
                    break
            return {node: health for node, check in checks.items() if check.done() and (health := check.result())}
        finally:
            for check in checks.values():
                check.cancel()

    async def _check_endpoints(self) -> None:
        answers = await self._survey(self._cluster.endpoints)
        clusters = {node: health.cluster for node, health in answers.items() if health.cluster}
        if len(set(clusters.values())) > 1:
            which = "; ".join(f"{node} to cluster {cluster}" for node, cluster in clusters.items())
            message = (
                f"the endpoints belong to different clusters, so nothing was sent: {which}. Correct the endpoints. If "
                "a node was started on an empty data folder without --join, it has made a cluster of its own: stop it"
            )
            raise ApiError("FAILED_PRECONDITION", message, reason="TWO_CLUSTERS")
        if answers:
            self._is_checked = True
            self._current = max(answers, key=lambda node: answers[node].serves)

    async def _learn(self) -> None:
        """Put the nodes of the region first, then the endpoints, then the other nodes of the cluster."""
        cluster = self._cluster
        try:
            listing = await self._repeat(method("ClusterService/ListNodes"), v1.ListNodesRequest(), _TRY_TIMEOUT)
            listed = {node: one for one in listing.nodes if (node := cluster.neighbour(one.address))}
        except QuorusError as error:
            logger.debug("the nodes of the region are not known: %s", error)
            return
        own = [
            node
            for node, one in listed.items()
            if one.labels.get("region") == cluster.region and word(one, "state") not in ("drained", "removing")
        ]
        near = [node for node, health in (await self._survey(own)).items() if health.serves]
        if set(near) != set(cluster.near):
            # In random order, so that the clients of a region spread over its nodes.
            cluster.near = tuple(random.sample(near, len(near)))
        cluster.nodes = tuple(dict.fromkeys([*cluster.near, *cluster.endpoints, *listed]))
        self._has_failed |= len(near) < len(own)


async def _read(call: Any, node: Node, timeout: float | None) -> Any:
    try:
        return await asyncio.wait_for(call.read(), timeout)
    except TimeoutError:
        raise status.silence(node) from None
