"""Passes messages, reports of attempts and the time to the rules of leases, and carries out their actions."""

import asyncio
import enum
import logging
import os
import secrets
import socket
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import CancelledError, Future
from dataclasses import dataclass
from typing import NoReturn

from quorus._client import background, status
from quorus._client.nodes import Cluster
from quorus._client.transport import Transport
from quorus._encryption import Cipher
from quorus._errors import ApiError, Unavailable
from quorus._proto import Message, v1
from quorus._secrets.provider import Resolver
from quorus._worker.attempt import Attempt
from quorus._worker.handler import Handler
from quorus._worker.job import Cancellation, running_future
from quorus._worker.leases import (
    MILLISECOND,
    NEVER,
    SECOND,
    Action,
    Cancel,
    Committed,
    Leases,
    LeaveNode,
    Postponed,
    Refused,
    Send,
    Start,
    Stop,
)
from quorus._worker.link import Link
from quorus._worker.runners import Runners
from quorus._worker.slots import Slots

logger = logging.getLogger("quorus.worker")

_STOP_GRACE = 5 * SECOND
"""Time that attempts have to stop when the worker stops."""
_FLUSH_GRACE = 3 * SECOND
"""Further time for nodes to acknowledge the last outcomes."""
_LATE_TASKS = 300 * MILLISECOND
"""Time for tasks that were leased before the cluster knew of the stop. They are released."""
_CLOSE_GRACE = 1.0
_PAUSE_MIN = 2 * SECOND
"""A shorter time without running never counts as a pause."""
_HOPELESS = ("INVALID_ARGUMENT", "PERMISSION_DENIED", "UNAUTHENTICATED", "UNIMPLEMENTED")


@dataclass(frozen=True)
class Settings:
    """What a worker was built with."""

    name: str | None
    queues: tuple[str, ...]
    concurrency: int
    labels: Mapping[str, str]
    handlers: Mapping[str, Handler]
    shutdown_grace: float


class _Phase(enum.Enum):
    WORKING = enum.auto()
    DRAINING = enum.auto()
    """No new tasks are taken, and running attempts may finish."""
    STOPPING = enum.auto()
    """The attempts were told to stop."""


class Driver:
    """A worker from its start to its end. Its own thread keeps the time, and another one reads the stream.

    Attributes:
        ready: Set when a node has accepted the worker, or when it has ended.
        done: Ends with the worker, and has its error.
    """

    def __init__(
        self,
        settings: Settings,
        cluster: Cluster,
        resolver: Resolver,
        cipher: Cipher | None,
        loop: asyncio.AbstractEventLoop | None,
    ) -> None:
        self.name = settings.name
        self.lock = threading.Lock()
        self.leases = Leases()
        self.resolver = resolver
        self.cipher = cipher
        self.ready = threading.Event()
        self.done = running_future()
        self._settings = settings
        self._cluster = cluster
        self._transport = Transport(cluster, timeout=5.0)
        self._link = Link(cluster, self)
        self._runners = Runners(loop)
        self._slots = Slots(settings.concurrency, self._runners)
        self._offered = settings.concurrency
        # Whoever knows it can take the worker's tasks.
        self._incarnation = secrets.token_urlsafe(12)
        self._session = 0
        self._running: dict[bytes, Attempt] = {}
        self._phase, self._phase_ends = _Phase.WORKING, NEVER
        self._tasks_until = NEVER
        self._alarm = threading.Condition(self.lock)
        self._alarm_at = 0
        self._awake_at, self._pause_max = time.monotonic_ns(), NEVER
        self._preparing: Future[None] | None = None
        self._error: BaseException | None = None
        self._told: str | None = None
        self._distrusted = 0

    @property
    def is_working(self) -> bool:
        """See ``Owner``."""
        return self._phase is _Phase.WORKING

    def start(self) -> None:
        """Begin to work."""
        self._preparing = background.submit(self._prepare())
        threading.Thread(target=self._keep_time, name="quorus-worker", daemon=True).start()

    def stop(self, grace: float) -> None:
        """Take no more tasks, and stop the attempts that have not ended after ``grace`` seconds."""
        with self.lock:
            if self._phase is _Phase.WORKING and not self.done.done():
                logger.info("the worker takes no more tasks; running ones (%d) have %g s", len(self._running), grace)
                self._phase = _Phase.DRAINING
                self._tasks_until = time.monotonic_ns() + _LATE_TASKS * self.ready.is_set()
            if self._phase is _Phase.DRAINING:
                self._phase_ends = min(self._phase_ends, time.monotonic_ns() + int(min(grace * SECOND, NEVER)))
            self._offer_slots()
            self._alarm.notify()

    def _keep_time(self) -> None:
        reader = threading.Thread(target=self._guarded, args=(self._read,), name="quorus-stream", daemon=True)
        reader.start()
        self._guarded(self._tick_until_finished)
        if self._preparing:
            self._preparing.cancel()
        with self.lock:
            self._link.close()
            self._slots.stop_all()
        reader.join(_CLOSE_GRACE)
        with self.lock:
            self._link.leave()
            self._runners.close()
        reader.join(_CLOSE_GRACE)
        background.run(self._transport.close())
        if self._error:
            logger.error("the worker has ended: %s", self._error)
            self.done.set_exception(self._error)
        else:
            logger.info("the worker has stopped")
            self.done.set_result(None)
        self.ready.set()

    def _guarded(self, work: Callable[[], None]) -> None:
        """End the worker if one of its threads fails. It must not go on executing without them."""
        try:
            work()
        except Exception as error:  # noqa: BLE001
            with self.lock:
                self._error = self._error or error
                self._alarm.notify()

    def _read(self) -> None:
        assert self._preparing is not None
        try:
            self._preparing.result()
        except CancelledError:
            return
        learning = background.submit(self._keep_learning()) if self._cluster.region else None
        try:
            self._link.run()
        finally:
            if learning:
                learning.cancel()

    async def _prepare(self) -> None:
        """Check the endpoints, and find a name that the key allows."""
        await self._transport.prepare()
        prefix = ""
        while self.name is None and self._cluster.key:
            try:
                prefix = (await self._transport.call("AccessService/WhoAmI", v1.WhoAmIRequest())).name_prefix
                break
            except Unavailable as error:
                if isinstance(error.__cause__, status.NoAnswer) and error.__cause__.is_lasting:
                    raise
                self._tell("outage", "no connection, trying again: %s", error)
        self.name = self.name or "-".join(filter(None, [prefix, socket.gethostname()[:64], str(os.getpid())]))

    async def _keep_learning(self) -> NoReturn:
        while True:
            await asyncio.sleep(1)
            await self._transport.prepare()

    def _tick_until_finished(self) -> None:
        with self.lock:
            while self._error is None:
                now = time.monotonic_ns()
                self._leave_if_paused(now)
                self.carry_out(self.leases.tick(now))
                self._slots.tick(now)
                self._offer_slots()
                if self._link.is_silent(now):
                    self._link.leave()
                    self.closed(status.silence(self._link.node))
                elif self._link.has_nearer_node():
                    self._leave("nearer", "a node of the worker's region serves, connecting to it", logging.INFO)
                if now >= self._phase_ends and self._phase is _Phase.DRAINING:
                    self._phase, self._phase_ends = _Phase.STOPPING, now + _STOP_GRACE + _FLUSH_GRACE
                    for attempt in list(self._running.values()):
                        self._cancel(attempt, Cancellation("shutdown", _STOP_GRACE / SECOND))
                if now >= self._phase_ends or self._is_drained():
                    return
                # At least once a second. So the usual task, whose first heartbeat is later, need not wake this thread,
                # and a longer time without it is a pause.
                due = (self.leases.next_tick(), self._slots.next_tick(), self._link.look_at, self._phase_ends)
                self._alarm_at = min(now + SECOND, *due, self._tasks_until if now < self._tasks_until else NEVER)
                self._alarm.wait((self._alarm_at - now) / SECOND)

    def _leave_if_paused(self, now: int) -> bool:
        """Give up the stream after a pause of the process, because tasks may have waited in it beyond their leases.

        The next stream brings those again that are still valid.
        """
        pause, self._awake_at = now - self._awake_at, now
        if pause <= self._pause_max:
            return False
        self._leave("paused", f"the worker was paused for {pause // SECOND} s, or could not get the interpreter's lock")
        return True

    def _is_drained(self) -> bool:
        return not self.leases and self._slots.is_idle and time.monotonic_ns() >= self._tasks_until

    # The link and the attempts call these, with the lock.

    def registration(self) -> Message:
        """See ``Listener``."""
        self._session += 1
        settings = self._settings
        register = v1.RegisterWorker(
            name=self.name,
            incarnation=self._incarnation,
            session=self._session,
            queues=settings.queues,
            # A worker that is stopping can say 0 only after `registered`. Until then, a held lease takes this slot.
            capacity=settings.concurrency if self._phase is _Phase.WORKING else 1,
            labels={"region": self._cluster.region, **settings.labels} if self._cluster.region else settings.labels,
            held=self.leases.inventory(),
            task_types=sorted(settings.handlers),
            batches=True,
            watches_node=True,
            reads_journals=True,
        )
        return v1.WorkRequest(register=register)

    def received(self, response: Message) -> None:
        """See ``Listener``."""
        leases, now = self.leases, time.monotonic_ns()
        if self._leave_if_paused(now):
            return
        # The time comes first, or a flood of messages could delay the stop of an attempt whose lease ends.
        if now >= leases.earliest_stop:
            self.carry_out(leases.tick(now))
        match response.WhichOneof("message"):
            case "task":
                self._told = None
                self.carry_out(leases.task(now, response.task))
            case "outcome_ack":
                ack = response.outcome_ack
                if not ack.accepted:
                    logger.warning("an outcome was refused: %s: %s", ack.reason, ack.message)
                leases.outcome_ack(ack.lease)
                self.carry_out([])
            case "heartbeat_ack":
                self._told = None
                self.carry_out(leases.heartbeat_ack(now, response.heartbeat_ack))
            case "cancel":
                self.carry_out(leases.cancel(now, response.cancel))
            case "checkpoint_refused":
                refused = response.checkpoint_refused
                if not refused.heartbeat_id:
                    logger.warning("the checkpoint of a released task was refused: %s", refused.message)
                self.carry_out(leases.checkpoint_refused(refused))
            case "journal" if response.journal.lease in self._running:
                self._running[response.journal.lease].answered(response.journal)
            case "registered":
                self._registered(now, response.registered)
            case "drain":
                self._leave("drain", "the node stops or is cut off, connecting to another one", logging.INFO)

    def _registered(self, now: int, registered: Message) -> None:
        if self._told != "silent" or not self.leases:
            queues = ", ".join(self._settings.queues)
            logger.info("worker %s takes the tasks of %s from %s", self.name, queues, self._link.node)
            self._told = None
        self._offered = self._settings.concurrency
        self._offer_slots()
        lease, interval = registered.lease_ms * MILLISECOND, registered.heartbeat_interval_ms * MILLISECOND
        # The first deadline of a lease assumes that its task arrived within this time.
        self._pause_max = max(lease // 4, _PAUSE_MIN)
        self.carry_out(self.leases.registered(now, lease, interval))
        self.ready.set()

    def found_next_node(self) -> None:
        """Leave the node that has not answered heartbeats."""
        self._leave("silent", "heartbeats are not answered: the node hangs, or a shard has no leader")

    def closed(self, error: ApiError) -> None:
        """See ``Listener``."""
        self.leases.disconnected()
        self._transport.note_failure()
        is_new = not self.ready.is_set()
        is_lasting = isinstance(error, status.NoAnswer) and error.is_lasting
        self._distrusted = self._distrusted + 1 if is_lasting else 0
        # Settings that a node has accepted once are valid, but a key that was revoked does not come back.
        if error.code == "UNAUTHENTICATED" or (is_new and error.code in _HOPELESS):
            self._error = error
        elif is_new and self._distrusted >= len(self._cluster.nodes):
            self._error = Unavailable(error.message)
        elif is_lasting or error.code in _HOPELESS or status.PROXY_ANSWERED in error.message:
            self._tell("refusal", "no connection, trying the next node: %s", error.message)
        elif self._told not in ("silent", "refusal"):
            self._tell("outage", "no connection, trying the next node: %s", error.message)
        self._alarm.notify()

    def ended(self, attempt: Attempt, outcome: Message) -> None:
        """See ``Owner``."""
        self._running.pop(attempt.lease, None)
        actions = self.leases.ended(attempt.lease, outcome)
        self._slots.remove(attempt)
        self._offer_slots()
        self.carry_out(actions)

    def carry_out(self, actions: list[Action]) -> None:
        """See ``Owner``."""
        for action in actions:
            match action:
                case Send():
                    self._link.send(action.request)
                case Start():
                    self._start(action.task)
                case Cancel(lease, reason, grace) if lease in self._running:
                    self._cancel(self._running[lease], Cancellation("requested", grace / SECOND, reason))
                case Stop(lease, grace, why) if lease in self._running:
                    attempt = self._running.pop(lease)
                    cause = "its lease has ended" if why == "lost" else "no node has renewed its lease in time"
                    logger.warning("stopping %s: %s", attempt, cause)
                    self._cancel(attempt, Cancellation("lease_lost", grace / SECOND))
                case Committed(lease, number) if lease in self._running:
                    self._running[lease].settle(number, None)
                case Refused(lease, number, refusal) if lease in self._running:
                    self._running[lease].settle(number, refusal)
                case Postponed(size):
                    logger.warning(
                        "a checkpoint or an outcome of %d bytes was lost with two streams, so a proxy may refuse it. "
                        "It is tried again between other tasks. "
                        "Raise the limit of the proxy; in nginx, set `client_max_body_size 0`",
                        size,
                    )
                case LeaveNode():
                    self._link.move_on(self._transport)
        if self.leases.next_tick() < self._alarm_at or self._is_drained():
            self._alarm.notify()

    def _start(self, task: Message) -> None:
        handlers = self._settings.handlers
        if self._phase is not _Phase.WORKING:
            result = {"released": {"checkpoint": task.checkpoint} if task.HasField("checkpoint") else {}}
        elif task.type not in handlers:
            message = f"this worker executes {', '.join(sorted(handlers))}, not `{task.type}`"
            logger.warning("step %s of run %s failed: %s", task.step, task.run_id, message)
            result = {"failed": {"type": "UnknownTaskType", "message": message, "nothing_done": True}}
        else:
            slots = min(task.slots or 1, self._settings.concurrency)
            attempt = self._running[task.lease] = Attempt(task, handlers[task.type], slots, self)
            self._slots.add(attempt)
            return
        self.carry_out(self.leases.ended(task.lease, v1.WorkRequest(outcome={"lease": task.lease, **result})))

    def _cancel(self, attempt: Attempt, cancellation: Cancellation) -> None:
        if attempt.cancel(cancellation):
            self._slots.stop(attempt, time.monotonic_ns() + int(cancellation.grace * SECOND))
            self._alarm.notify()

    def _offer_slots(self) -> None:
        capacity = self._slots.capacity if self._phase is _Phase.WORKING else 0
        if capacity != self._offered:
            self._offered = capacity
            self._link.send(v1.WorkRequest(capacity={"capacity": capacity}))

    def _leave(self, topic: str, message: str, level: int = logging.WARNING) -> None:
        self._tell(topic, "leaving %s: %s", self._link.node, message, level=level)
        self.leases.disconnected()
        self._link.leave()

    def _tell(self, topic: str, message: str, *arguments: object, level: int = logging.WARNING) -> None:
        """Log a problem once, and not for each node that has it."""
        logger.log(logging.DEBUG if topic == self._told else level, message, *arguments)
        self._told = topic
