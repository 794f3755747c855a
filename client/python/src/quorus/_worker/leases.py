"""The worker's side of leases, as docs/design/leases.md describes it: messages and times come in, actions go out.

Times are whole nanoseconds of a monotonic clock. The conformance vectors test this module.
"""

from collections import OrderedDict
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from quorus._proto import Message, v1
from quorus._worker.lines import UnsentLines

MILLISECOND = 1_000_000
SECOND = 1000 * MILLISECOND
NEVER = 2**63

_ENDED_MAX = 16 * 1024
"""How many ended leases are remembered, so that a late copy of their task is not executed."""
_HEARTBEAT_BYTES_MAX = 4 * 1024 * 1024
_LOG_DELAY = SECOND
_LARGE_OUTCOME_BYTES = 64 * 1024
"""An outcome or checkpoint of this size may be what breaks streams. It is postponed after ``_STREAMS_MAX`` of them."""
_STREAMS_MAX = 2


class Start(NamedTuple):
    """Execute this attempt."""

    task: Message


class Send(NamedTuple):
    """Send this ``WorkRequest``."""

    request: Message


class Cancel(NamedTuple):
    """Ask the attempt to stop. Its outcome counts."""

    lease: bytes
    reason: str
    grace: int


class Stop(NamedTuple):
    """Stop the attempt, because its lease has ended or ends within ``grace``. Its outcome does not count."""

    lease: bytes
    grace: int
    why: Literal["lost", "deadline"]


class Committed(NamedTuple):
    """The checkpoint with this number is stored, or a later one."""

    lease: bytes
    number: int


class Refused(NamedTuple):
    """The checkpoint with this number can't be stored."""

    lease: bytes
    number: int
    why: str


class LeaveNode(NamedTuple):
    """Connect to another node, because this one does not answer heartbeats."""


class Postponed(NamedTuple):
    """Tell the user that an outcome or a checkpoint of this size was lost with two streams. A proxy may refuse it."""

    size: int


type Action = Start | Send | Cancel | Stop | Committed | Refused | LeaveNode | Postponed


@dataclass(slots=True)
class _Held:
    deadline: int
    heartbeat_timeout: int
    progress_sent_at: int
    progressed: bool = False
    outcome: Message | None = None
    streams: int = 0
    """On how many streams the outcome was sent, or else with how many the checkpoint was lost."""
    checkpoint: Message | None = None
    """The newest checkpoint or append to the journal, until it is known to be stored."""
    checkpoint_number: int = 0
    checkpoint_sent: bool = False
    usage: dict[str, float] | None = None
    lines: UnsentLines | None = None


@dataclass(slots=True)
class _Beat:
    sent_at: int
    undecided: set[bytes]
    awaited: bool = True
    """False once the node has answered this heartbeat or a newer one, or was reported as silent."""
    checkpoints: dict[bytes, int] = field(default_factory=dict)


class Leases:
    """All leases of a worker, and the heartbeats for them.

    Attributes:
        earliest_stop: No running attempt has to be stopped before this time.
    """

    def __init__(self) -> None:
        self.earliest_stop = NEVER
        self._lease = 30 * SECOND
        self._interval = self._lease // 3
        self._connected = False
        self._held: dict[bytes, _Held] = {}
        self._ended: OrderedDict[bytes, None] = OrderedDict()
        self._urgent: set[bytes] = set()
        self._beats: dict[int, _Beat] = {}
        self._last_beat = 0
        self._postponed: list[tuple[int, bytes]] = []
        self._postponed_until = 0
        self._regular_at = self._soon_at = NEVER

    def __len__(self) -> int:
        return len(self._held)

    def inventory(self) -> list[bytes]:
        """Return the leases to name when the worker registers."""
        return sorted(self._held)

    def registered(self, now: int, lease: int, interval: int) -> list[Action]:
        """Begin a stream: send the outcomes again, and a heartbeat. Large ones that were lost twice follow later."""
        self._lease = lease or self._lease
        self._interval = min(interval, self._lease // 2) if interval else self._lease // 3
        self._connected = True
        actions: list[Action] = []
        self._postponed, self._postponed_until = [], now + self._interval
        for name, held in sorted(self._held.items()):
            pending = held.checkpoint if held.outcome is None else held.outcome
            if pending is None:
                continue
            if held.streams < _STREAMS_MAX or (size := pending.ByteSize()) < _LARGE_OUTCOME_BYTES:
                if held.outcome is not None:
                    actions += self._report(name, held)
                continue
            held.checkpoint_sent = True
            if held.streams == _STREAMS_MAX:
                actions.append(Postponed(size))
            self._postponed.append((size, name))
        self._postponed.sort()
        if self._held:
            self._regular_at = now
            # The new times may have a wider margin.
            self._find_earliest_stop()
        return actions + self._heartbeat_if_due(now)

    def disconnected(self) -> None:
        """End a stream. Nothing is sent until the next one, but the deadlines stay in force."""
        self._connected = False
        self._beats.clear()
        self._regular_at = self._soon_at = NEVER
        for lost in (held for held in self._held.values() if held.checkpoint is not None and held.checkpoint_sent):
            lost.streams += 1
        for held in self._held.values():
            held.checkpoint_sent = False
            if held.lines is not None:
                held.lines.stream_closed()

    def task(self, now: int, task: Message) -> list[Action]:
        """Take a task. One whose lease is known is not executed again."""
        lease = task.lease
        if held := self._held.get(lease):
            return [] if held.outcome is None else [Send(held.outcome)]
        if lease in self._ended:
            return []
        self._hold(now, lease, task.heartbeat_timeout_ms * MILLISECOND)
        return [Start(task)]

    def cancel(self, now: int, cancel: Message) -> list[Action]:
        """Take a request to stop. A task that never came is released, and not executed if it comes later."""
        lease = cancel.lease
        if held := self._held.get(lease):
            running = held.outcome is None
            return [Cancel(lease, cancel.reason, cancel.grace_ms * MILLISECOND) if running else Send(held.outcome)]
        if lease in self._ended:
            return []
        self._hold(now, lease, 0)
        return self.ended(lease, v1.WorkRequest(outcome={"lease": lease, "released": {}}))

    def ended(self, lease: bytes, outcome: Message) -> list[Action]:
        """Take the ``WorkRequest`` with the outcome of an attempt. It is dropped if the lease is over."""
        held = self._held.get(lease)
        if held is None:
            return []
        held.outcome, held.checkpoint, held.progressed, held.streams = outcome, None, False, 0
        self._urgent.discard(lease)
        return self._report(lease, held) if self._connected else []

    def outcome_ack(self, lease: bytes) -> None:
        """Forget a lease whose outcome a node has recorded, or refused for good."""
        # Only a faulty node acknowledges an attempt that still runs, which must not be left without control.
        if (held := self._held.get(lease)) and held.outcome is not None:
            self._forget(lease)

    def log(self, now: int, lease: bytes, line: Message) -> list[Action]:
        """Take a log line. It waits a moment, so that one heartbeat carries several."""
        if not (held := self._running(lease)):
            return []
        if held.lines is None:
            held.lines = UnsentLines()
        held.lines.push(line)
        self._heartbeat_by(lease, now + _LOG_DELAY)
        return self._heartbeat_if_due(now)

    def usage(self, now: int, lease: bytes, usage: dict[str, float]) -> list[Action]:
        """Take the total usage of an attempt."""
        if not (held := self._running(lease)):
            return []
        held.usage = usage
        self._heartbeat_by(lease, now + _LOG_DELAY)
        return self._heartbeat_if_due(now)

    def checkpoint(self, now: int, lease: bytes, number: int, payload: Message) -> list[Action]:
        """Take a checkpoint or a ``JournalAppend``. It replaces an earlier one that was not sent yet."""
        if not (held := self._running(lease)):
            return []
        held.checkpoint, held.checkpoint_number, held.checkpoint_sent, held.streams = payload, number, False, 0
        self._heartbeat_by(lease, now)
        return self._heartbeat_if_due(now)

    def progress(self, now: int, lease: bytes) -> list[Action]:
        """Take a sign of progress. It is sent early only if the step has a heartbeat timeout."""
        if not (held := self._running(lease)):
            return []
        held.progressed = True
        if held.heartbeat_timeout:
            self._heartbeat_by(lease, max(now, held.progress_sent_at + held.heartbeat_timeout // 3))
        return self._heartbeat_if_due(now)

    def heartbeat_ack(self, now: int, ack: Message) -> list[Action]:
        """Take the decision about the leases of a heartbeat, or about some of them."""
        actions = [action for lease in ack.lost for action in self._stop(lease, 0, "lost")]
        beat = self._beats.get(ack.id)
        if beat is None:
            return actions
        beat.awaited = False
        # The node is not silent, even if it never answers older heartbeats. One with a checkpoint is kept: its answer
        # waits for a commit, and may come after that to a newer one.
        for number, older in list(self._beats.items()):
            if number < ack.id and older.awaited:
                older.awaited = False
                if not older.checkpoints:
                    del self._beats[number]
        for lease in ack.renewed:
            actions += self._renew(lease, beat)
        beat.undecided.intersection_update(self._held)
        if not beat.undecided:
            del self._beats[ack.id]
        for lease in beat.undecided:
            self._held[lease].checkpoint_sent = False
            self._heartbeat_by(lease, now + self._ask_again_after)
        if not self._urgent:
            self._soon_at = NEVER
        return actions

    def checkpoint_refused(self, refused: Message) -> list[Action]:
        """Take the refusal of a checkpoint. A later answer to its heartbeat does not concern it."""
        beat = self._beats.get(refused.heartbeat_id)
        number = beat.checkpoints.pop(refused.lease, None) if beat else None
        if number is None:
            return []
        if (held := self._held.get(refused.lease)) and held.checkpoint_number == number:
            held.checkpoint = None
        return [Refused(refused.lease, number, refused.message)]

    def tick(self, now: int) -> list[Action]:
        """Let time pass: stop attempts whose lease ends soon, send due heartbeats, and report a silent node."""
        actions = self._stop_expired(now) + self._heartbeat_if_due(now)
        if self._postponed and self._connected and self._postponed_until <= now:
            (_, name), self._postponed_until = self._postponed.pop(0), now + self._interval
            if (held := self._held.get(name)) and held.outcome is not None:
                actions.extend(self._report(name, held))
            elif held:
                held.checkpoint_sent = False
                self._heartbeat_by(name, now)
                actions += self._heartbeat_if_due(now)
        silent = [beat for beat in self._beats.values() if beat.awaited and beat.sent_at + self._interval // 2 <= now]
        for beat in silent:
            beat.awaited = False
        return [*actions, LeaveNode()] if silent else actions

    def next_tick(self) -> int:
        """Return when :meth:`tick` has something to do next."""
        if not self._connected:
            return self.earliest_stop
        at = min(self.earliest_stop, self._regular_at, self._soon_at)
        for beat in self._beats.values():
            if beat.awaited:
                return min(at, beat.sent_at + self._interval // 2)
        return at

    @property
    def _margin(self) -> int:
        """How long before its deadline an attempt is told to stop."""
        return min(self._lease // 30, SECOND)

    @property
    def _ask_again_after(self) -> int:
        """How long to wait for a decision about a lease. Its shard may be electing a leader."""
        return self._interval // 5

    def _running(self, lease: bytes) -> _Held | None:
        held = self._held.get(lease)
        return held if held and held.outcome is None else None

    def _hold(self, now: int, lease: bytes, heartbeat_timeout: int) -> None:
        # The task was on its way for an unknown time. So the first deadline is short, and the first heartbeat early.
        deadline = now + self._lease * 3 // 4
        self._held[lease] = _Held(deadline, heartbeat_timeout, now)
        self.earliest_stop = min(self.earliest_stop, deadline - self._margin)
        self._regular_at = min(self._regular_at, now + self._interval // 2)

    def _report(self, lease: bytes, held: _Held) -> list[Action]:
        held.streams += 1
        if not held.lines:
            return [Send(held.outcome)]
        # Nodes accept no lines after the outcome. This heartbeat needs no answer.
        self._last_beat += 1
        beat = {"id": self._last_beat, "leases": [lease], "progress": [{"lease": lease, "logs": held.lines.take()}]}
        return [Send(v1.WorkRequest(heartbeat=beat)), Send(held.outcome)]

    def _renew(self, lease: bytes, beat: _Beat) -> list[Action]:
        beat.undecided.discard(lease)
        self._urgent.discard(lease)
        held = self._held.get(lease)
        if held is None:
            return []
        held.deadline = max(held.deadline, beat.sent_at + self._lease)
        number = beat.checkpoints.get(lease)
        if number is not None and held.checkpoint_number <= number:
            held.checkpoint = None
        if (held.checkpoint is not None and not held.checkpoint_sent) or held.lines or held.usage:
            self._urgent.add(lease)
        return [] if number is None else [Committed(lease, number)]

    def _stop_expired(self, now: int) -> list[Action]:
        if now < self.earliest_stop:
            return []
        actions: list[Action] = []
        for lease, held in sorted(self._held.items()):
            if held.outcome is None and held.deadline <= now + self._margin:
                actions += self._stop(lease, max(held.deadline - now, 0), "deadline")
        self._find_earliest_stop()
        return actions

    def _find_earliest_stop(self) -> None:
        stops = (held.deadline - self._margin for held in self._held.values() if held.outcome is None)
        self.earliest_stop = min(stops, default=NEVER)

    def _stop(self, lease: bytes, grace: int, why: Literal["lost", "deadline"]) -> list[Action]:
        held = self._held.get(lease)
        if held is None:
            return []
        self._forget(lease)
        return [Stop(lease, grace, why)] if held.outcome is None else []

    def _forget(self, lease: bytes) -> None:
        del self._held[lease]
        self._urgent.discard(lease)
        self._ended[lease] = None
        if len(self._ended) > _ENDED_MAX:
            self._ended.popitem(last=False)
        if not self._held:
            self._beats.clear()
            self._regular_at = self._soon_at = self.earliest_stop = NEVER

    def _heartbeat_by(self, lease: bytes, at: int) -> None:
        self._urgent.add(lease)
        self._soon_at = min(self._soon_at, at)

    def _heartbeat_if_due(self, now: int) -> list[Action]:
        """Send a heartbeat: for all leases at the regular time, otherwise only for the urgent ones."""
        if not self._connected or now < min(self._regular_at, self._soon_at):
            return []
        self._repeat_late_checkpoints(now)
        if self._regular_at <= now:
            self._regular_at = now + self._interval
            leases = sorted(self._held)
        else:
            leases = sorted(self._urgent)
        # Ask again soon about all of these leases. The answer removes those that it decides.
        self._urgent = set(leases)
        self._soon_at = now + self._ask_again_after if leases else NEVER
        if not leases:
            return []
        beat = _Beat(now, set(leases))
        progress = self._take_progress(now, leases, beat)
        self._last_beat += 1
        self._beats = {id: old for id, old in self._beats.items() if old.awaited or old.sent_at + self._lease > now}
        self._beats[self._last_beat] = beat
        return [Send(v1.WorkRequest(heartbeat={"id": self._last_beat, "leases": leases, "progress": progress}))]

    def _repeat_late_checkpoints(self, now: int) -> None:
        for beat in self._beats.values():
            if beat.sent_at + self._ask_again_after <= now:
                for lease, number in beat.checkpoints.items():
                    if (held := self._held.get(lease)) and held.checkpoint_number == number:
                        held.checkpoint_sent = False

    def _take_progress(self, now: int, leases: list[bytes], beat: _Beat) -> list[Message]:
        """Collect what attempts have reported. What does not fit follows at once in another heartbeat."""
        progress, room = [], _HEARTBEAT_BYTES_MAX
        for lease in leases:
            held = self._held[lease]
            checkpoint = None if held.checkpoint_sent else held.checkpoint
            if checkpoint is None and not (held.progressed or held.lines or held.usage):
                continue
            size = (0 if checkpoint is None else checkpoint.ByteSize()) + (held.lines.size if held.lines else 0)
            if size > room:
                self._heartbeat_by(lease, now)
                continue
            room -= size
            if checkpoint is not None:
                held.checkpoint_sent = True
                beat.checkpoints[lease] = held.checkpoint_number
            lines = held.lines.take() if held.lines else None
            stored = {"journal" if isinstance(checkpoint, v1.JournalAppend) else "checkpoint": checkpoint}
            progress.append(v1.TaskProgress(lease=lease, logs=lines, usage=held.usage, **stored))
            held.progressed, held.progress_sent_at, held.usage = False, now, None
        return progress
