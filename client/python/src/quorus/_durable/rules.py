"""The order of calls and entries in one attempt. No threads, no I/O, no clock.

The function gets entries one at a time, in the order in which their calls ended, and only when they are stored.

A failure is the exception. The function gets it at once, and it is stored only when the function goes on: with another
call, a suspension or a result. Its mark says where it belongs among the entries, which may have grown meanwhile.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Sequence

from quorus._durable import matching
from quorus._durable.entries import Entry, Suspension
from quorus._durable.marks import Mark, Origin
from quorus._durable.matching import Call, Matching, Slot, check_name, order_changed
from quorus._errors import TaskError

ABANDONED = "StepAbandoned"
"""The type of the failure that records a step which the function has cancelled. No call gets such an entry."""

QUIET = 0.05
"""Seconds without a call after which other threads count as blocked."""


class Rules:
    """The calls of one attempt. Methods raise a ``TaskError`` if the function breaks a rule.

    Args:
        entries: The journal.
        older: The steps in the checkpoint.
        keeps_failures: False if the steps are stored in the checkpoint.

    Attributes:
        entries: The journal, with the entries that are not stored yet.
        stored: How many of them the cluster has.
        changed: The calls that may begin or have got their entry. The caller empties it.
        has_threads: True if other threads may make calls.
    """

    def __init__(self, entries: Sequence[Entry], older: Sequence[Entry] = (), *, keeps_failures: bool = True) -> None:
        self.entries = list(entries)
        self.stored = len(entries)
        self.names: list[str] = []
        self.running: set[Call] = set()
        self.changed: list[Call] = []
        self.suspension: Suspension | None = None
        self.is_stopping = False
        self._older = older
        self._keeps_failures = keeps_failures
        slots = [Slot(entry, Mark.unpack(entry.fingerprint)) for entry in entries]
        self.has_threads = any(slot.mark and slot.mark.origin is Origin.THREAD for slot in slots)
        self._matching = Matching(slots)
        self._queue = _in_order(slots)
        self._recorded_left = len(self._queue)
        self._got = 0
        self._passed: list[Slot] = []
        self._parked: list[Call] = []
        self._waits: list[Call] = []
        self._to_be_abandoned: set[Call] = set()
        self._late_failures: deque[Slot] = deque()
        self._unrecorded: list[Entry] = []
        self._failures_end = 0

    def make(self, call: Call) -> None:
        """Take a new call, and give it its number."""
        self.names.append(call.name)
        call.number, call.after = len(self.names), self._got
        self.has_threads |= call.mark.origin is Origin.THREAD
        if call.number <= len(self._older):
            check_name(call, older := self._older[call.number - 1])
            if older.value is not None:
                call.entry, call.state, call.is_new = older, "got", False
                return
        if slot := self._matching.find(call):
            self._give(call, slot)

    def awaited(self, call: Call) -> None:
        """Note that the function waits for a call. Only then is it executed."""
        if not self.is_stopping:
            self._record_failures()
        if call.state == "made":
            call.state = "awaited"
            if call.is_new:
                (self._waits if call.wait else self._parked).append(call)

    def abandon(self, call: Call, entry: Entry) -> None:
        """Note that the function has cancelled a call. ``entry`` says so, in case that the step is cut off."""
        call.is_abandoned = True
        self._to_be_abandoned.discard(call)
        self._withdraw(call)
        if call.state == "running" and not call.undo and not self.is_stopping:
            call.state = "ended"
            self._unrecorded.append(entry)

    def begin(self) -> None:
        """Let new calls run, once the function has got all recorded entries, and its failures are stored."""
        if not self._recorded_left and not self.is_stopping and self.stored >= self._failures_end:
            for call in self._parked:
                self._matching.forget(call)
                call.state = "running"
            self.running.update(self._parked)
            self.changed += self._parked
            self._parked = []

    def ended(self, call: Call, entry: Entry | None) -> None:
        """Take the end of a call that has run. Without an entry, nothing is recorded."""
        self.running.discard(call)
        if call.state != "running":
            return
        call.state = "ended"
        if entry is None:
            return
        if entry.failure is None:
            self.entries.append(entry)
            self._queue.append(Slot(entry, None, call, len(self.entries)))
        elif call.mark.origin is Origin.THREAD and self._keeps_failures:
            # A pool goes on with its other items. Their calls would record a failure that nobody has caught.
            self._late_failures.append(Slot(entry, None, call))
        else:
            self._queue.append(Slot(entry, None, call))

    def advance(self, idle: float) -> Call | None:
        """Hand over the next entry and return its call, or suspend.

        Call this when the code that the last entry has woken is blocked, ``idle`` seconds after the last call.
        """
        if self._to_be_abandoned:
            # The timer that has cancelled this step in an earlier attempt may take any time.
            idle = min(idle, matching.PATIENCE / 2)
        missing = self._matching.first_missing()
        while missing and missing.entry.after <= self._got and (found := self._matching.guess(missing, idle)):
            self._give(*found)
            missing = self._matching.first_missing()
        for slot in self._passed:
            if slot.call and slot.call.state != "made":
                self._passed.remove(slot)
                return self._hand_over(slot)
        is_patient = idle < matching.PATIENCE
        while self._recorded_left:
            slot = self._queue[0]
            is_awaited = slot.call is not None and slot.call.state != "made"
            if is_patient and (not is_awaited or (missing and missing.entry.after <= self._got)):
                return None
            if not is_awaited and not (self._parked or self._waits or any(one.call for one in self._queue)):
                return None
            self._queue.popleft()
            self._recorded_left -= 1
            if is_awaited:
                return self._hand_over(slot)
            self._passed.append(slot)
        return self._advance_new(is_quiet=idle >= QUIET or not self.has_threads)

    def _advance_new(self, *, is_quiet: bool) -> Call | None:
        if len(self._waits) > 1:
            names = " and ".join(f"`{call.name}`" for call in self._waits[:2])
            raise TaskError("InvalidStep", f"the waits {names} are open at a time; only one may be", retryable=False)
        is_idle = is_quiet and not (self._queue or self.running or (self._parked and not self.is_stopping))
        if is_idle and self._late_failures:
            self._queue.append(self._late_failures.popleft())
        if self._queue:
            if self._queue[0].needs > self.stored:
                return None
            slot = self._queue.popleft()
            if slot.entry.failure and slot.call:
                mark = (Mark.unpack(slot.entry.fingerprint) or slot.call.mark)._replace(position=self._got)
                self._unrecorded.append(dataclasses.replace(slot.entry, fingerprint=mark.pack()))
            return self._hand_over(slot)
        if is_idle and self._waits and not self.is_stopping:
            self._record_failures()
            if self.stored == len(self.entries):
                call = self._waits[0]
                assert call.wait is not None
                self.suspension = Suspension(self.stored, entry_of(call), call.wait)
        return None

    def returned(self) -> None:
        """Note that the function has returned a result."""
        missing = self._matching.first_missing()
        older = (entry for entry in self._older[len(self.names) :] if entry.value is not None)
        if entry := next(older, missing.entry if missing else None):
            order_changed(
                f"the task returned before step {entry.call}, where an earlier attempt recorded `{entry.name}`"
            )
        self._record_failures()

    def is_recorded(self, call: Call) -> bool:
        """True if later attempts get the failure of this call again."""
        return not call.is_new or (self._keeps_failures and all(one.call != call.number for one in self._unrecorded))

    def _give(self, call: Call, slot: Slot) -> None:
        slot.call, call.is_new = call, False
        self._withdraw(call)
        if _is_abandoned(slot.entry) and not call.is_abandoned:
            self._to_be_abandoned.add(call)

    def _withdraw(self, call: Call) -> None:
        for calls in (self._parked, self._waits):
            if call in calls:
                calls.remove(call)

    def _hand_over(self, slot: Slot) -> Call:
        call = slot.call
        assert call is not None
        call.entry, call.state = slot.entry, "got"
        self._got += 1
        self.changed.append(call)
        return call

    def _record_failures(self) -> None:
        if self._unrecorded and self._keeps_failures:
            self.entries += self._unrecorded
            self._unrecorded = []
            self._failures_end = len(self.entries)


def entry_of(call: Call) -> Entry:
    """Return the entry of a call, without its end."""
    return Entry(call.kind, call.name, call.number, call.after, call.mark.pack(), undo=call.undo)


def _is_abandoned(entry: Entry) -> bool:
    return entry.kind == "step" and entry.failure is not None and entry.failure.type == ABANDONED


def _in_order(slots: list[Slot]) -> deque[Slot]:
    """Put recorded entries into the order in which the function has got them."""
    ordered: list[Slot] = []
    for slot in slots:
        if not _is_abandoned(slot.entry):
            is_moved = slot.entry.kind == "step" and slot.entry.failure
            ordered.insert(slot.mark.position if is_moved and slot.mark else len(ordered), slot)
    return deque(ordered)
