"""What the side of the user's function knows of an attempt, and how it reports back. That side may be a process."""

import threading
from collections.abc import Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple, Protocol

from quorus._durable.entries import Entry, Options, Suspension
from quorus._errors import Cancelled, Continued, Released, TaskError
from quorus._proto import Message
from quorus._secrets.mask import Mask
from quorus._values import Payload


@dataclass(frozen=True)
class Blocked:
    """The end of an attempt that needs other code."""

    error: TaskError


type Result = Payload | TaskError | Cancelled | Released | Suspension | Blocked | Continued
"""How a function ended. Exceptions are of exactly these classes, and their details are payloads."""


@dataclass(frozen=True)
class Cancellation:
    """A request to an attempt to stop.

    Attributes:
        reason: ``requested`` if the cluster asks, for example because the run was cancelled. ``lease_lost`` if another
            attempt may begin at any time, so that this one must have no more effects. ``shutdown`` if the worker stops.
        grace: The seconds that the attempt got to stop.
        message: What the cluster says about its request.
    """

    reason: Literal["requested", "lease_lost", "shutdown"]
    grace: float
    message: str = ""


class Job(NamedTuple):
    """A task whose values have their secrets, and are decrypted.

    Attributes:
        keys: Those for fingerprints. Empty in a worker without keys.
        options: Those that are in force.
        only_replays: True if the attempt executes no call, and ends at the first new one.
        signals: In a replay: those that the run's workflow lists, if it lists any.
    """

    task: Message
    input: Payload
    checkpoint: Payload | None
    mask: Mask
    journal: Sequence[Entry] = ()
    undo: Sequence[Entry] = ()
    keys: Sequence[bytes] = ()
    options: Options = Options()
    only_replays: bool = False
    signals: Sequence[str] = ()


class Reporter(Protocol):
    """The worker, as a function sees it. Callers mask the secrets in what they pass."""

    def cancellation(self) -> Cancellation | None:
        """Return the request to stop, if there is one."""

    def stop_event(self) -> threading.Event:
        """Return an event that is set when the attempt is told to stop."""

    def store(self, checkpoint: Payload) -> Future[None]:
        """Store a checkpoint. The future may end with ``CheckpointRefused`` or ``Cancelled``."""

    def append(self, offset: int, entries: Sequence[Entry]) -> Future[None]:
        """Append to the journal, which has ``offset`` entries. The future ends like that of :meth:`store`."""

    def poll(self, waits: Suspension) -> Future[None]:
        """Ask the cluster to end those waits that are over. The future fails if the attempt has to suspend."""

    def answer(self, offset: int) -> Future[Sequence[Entry]]:
        """Return the future of the entries that polls add to a journal of this length. It may never end."""

    def is_overdue(self) -> bool:
        """True if the attempt was told to stop, and its grace is over."""

    def private_mask(self) -> Mask:
        """Return the mask for what was encrypted in the input."""

    def now(self) -> float:
        """Return the seconds since 1970."""

    def log(self, text: str) -> None:
        """Write a line to the log of the step."""

    def progress(self) -> None:
        """Report progress."""

    def add_usage(self, unit: str, amount: float) -> None:
        """Add to the usage of the attempt."""


def running_future() -> Future[Any]:
    """Return a future that a coroutine which awaits it can't cancel."""
    future: Future[Any] = Future()
    future.set_running_or_notify_cancel()
    return future


def failed_future(error: BaseException) -> Future[Any]:
    """Return a future that has ended with an error."""
    future = running_future()
    future.set_exception(error)
    return future
