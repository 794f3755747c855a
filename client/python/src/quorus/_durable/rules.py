"""The order of calls and entries in one attempt. No threads, no I/O, no clock.

The function gets entries one at a time, in the order in which their calls ended, and only when they are stored.

A failure is the exception. The function gets it at once, and it is stored only when the function goes on: with another
call, a suspension or a result. Its mark says where it belongs among the entries, which may have grown meanwhile.
"""

import dataclasses
from collections import deque
from collections.abc import Sequence

from quorus._durable import matching
from quorus._durable.entries import Entry, Suspension, Wait
from quorus._durable.marks import Mark, Origin
from quorus._durable.matching import Call, Matching, Slot, check_name, order_changed
from quorus._durable.recorded import Recorded, is_abandoned

QUIET = 0.05
"""Seconds without a call after which other threads count as blocked."""

POLL_FROM = 50
"""The length of a journal from which short waits are polled."""
_CHILDREN_MANY = 500
"""A function may have 1,000 children whose end it has not got. So with this many, it also waits for cancelled ones."""


class Rules:
    """The calls of one attempt. Methods raise a ``Mistake`` if the function breaks a rule.

    Args:
        entries: The journal.
        older: The steps in the checkpoint.

    Attributes:
        entries: The journal, with the entries that are not stored yet.
        stored: How many of them the cluster has.
        calls: How many calls the function has made.
        changed: The calls that may begin or have got their entry. The caller empties it.
        waiting: The open waits, once nothing else can go on. The caller then polls or suspends.
        has_threads: True if other threads may make calls.
        is_stopping: True if no call may begin.
        is_tidying: True once the function has got the entry ``stop``.
    """

    def __init__(self, entries: Sequence[Entry], older: Sequence[Entry]) -> None:
        self.entries = list(entries)
        self.stored = len(entries)
        self.calls = 0
        self.running: set[Call] = set()
        self.changed: list[Call] = []
        self.waiting: list[Call] = []
        self.is_stopping = self.is_tidying = False
        self._older = older
        self._recorded = recorded = Recorded(entries)
        slots = recorded.ends
        calls = [slot for slot in (*slots, *recorded.open) if slot.entry.kind != "stop"]
        self.has_threads = any(slot.mark and slot.mark.origin is Origin.THREAD for slot in calls)
        self._matching = Matching(calls)
        self._queue = _in_order(slots)
        self._recorded_left = len(self._queue)
        self._got = 0
        self._passed: list[Slot] = []
        # These dictionaries are sets with an order.
        self._parked: dict[Call, None] = {}
        self._waits: dict[Call, None] = {}
        self._children: dict[Call, None] = {}
        self._to_be_cancelled: dict[Call, None] = {}
        self._starting: dict[Call, int] = {}
        """The steps that run when the cluster has so many entries."""
        self._to_be_abandoned: set[Call] = set()
        self._late_failures: deque[Slot] = deque()
        self._unrecorded: list[Entry] = []
        self._needed = 0
        self._patches: dict[str, bool] = {}
        self._owes_cancellation = False

    @property
    def is_behind(self) -> bool:
        """True until the function has got all recorded ends, and has made all calls that have begun."""
        begun = self._recorded.open
        while begun and begun[-1].call:
            begun.pop()
        return bool(self._recorded_left or begun)

    @property
    def is_replaying(self) -> bool:
        """True if an earlier attempt has executed the code that runs now."""
        fresh = self._recorded.fresh
        return self._recorded_left >= fresh if fresh else self.is_behind

    @property
    def has_new_call(self) -> bool:
        """True if the function is at a call that has no recorded end."""
        return bool(self._parked or self._waits)

    def make(self, call: Call) -> None:
        """Take a new call, and give it its number."""
        self.calls += 1
        call.number, call.after = self.calls, self._got
        self.has_threads |= call.mark.origin is Origin.THREAD
        if call.number <= len(self._older):
            check_name(call, older := self._older[call.number - 1])
            if older.value is not None:
                call.entry, call.state, call.is_new = older, "got", False
                return
        if slot := self._matching.find(call):
            self._give(call, slot)

    def start(self, call: Call) -> None:
        """Note that a child run is to start, although nothing waits for it."""
        self.awaited(call)
        self._waits.pop(call, None)
        if call.state == "awaited" and call.is_new and not call.begin:
            self._parked[call] = None

    def awaited(self, call: Call) -> None:
        """Note that the function waits for a call. Only then is it executed."""
        if not self.is_stopping:
            self._record_failures()
        if call.state == "made" or (call.is_started and call.state == "awaited"):
            call.state = "awaited"
            if call.is_new and self.is_tidying and (call.wait or self._owes_cancellation):
                self._stop(call)
            elif call.is_new:
                (self._waits if call.wait else self._parked)[call] = None

    def abandon(self, call: Call, entry: Entry) -> None:
        """Note that the function has cancelled a call. ``entry`` says so, in case that the step is cut off."""
        if call.is_started:
            self._waits.pop(call, None)
            return
        call.is_abandoned = True
        self._to_be_abandoned.discard(call)
        self._withdraw(call)
        if call.wait:
            self._drop(call)
        elif call.state == "running" and not call.undo and not self.is_stopping:
            call.state = "ended"
            self._unrecorded.append(entry)

    def cancel(self, call: Call) -> None:
        """Cancel a child run, unless it has ended."""
        if not self.is_stopping and not self.is_tidying:
            self._record_failures()
            self._to_be_cancelled[call] = None

    def patched(self, name: str, now: float) -> bool:
        """True if the function takes the new way of a patch."""
        if name not in self._patches:
            if name in self._recorded.patches:
                self._patches[name] = self._got >= self._recorded.patches[name]
            elif self.is_behind or self.missing():
                self._patches[name] = False
            else:
                self._record_failures()
                self._write(Entry("patch", name, after=self._got, started_at=now, ended_at=now))
                self._patches[name] = True
        return self._patches[name]

    def begin(self, now: float) -> None:
        """Let new calls run, once the function has got all recorded entries, and what they rest on is stored."""
        if self.is_stopping or self.waiting or self.is_behind:
            return
        parked, self._parked = self._parked, {}
        for call in parked:
            self._matching.forget(call)
            if not call.begin and (call.needs_begin or call.is_started):
                self._write_begin(call, now)
            if not call.is_started:
                self._starting[call] = self._needed
        cancelled, self._to_be_cancelled = self._to_be_cancelled, {}
        for call in cancelled:
            if call in self._children and call.begin not in self._recorded.cancelled:
                self._recorded.cancelled.add(call.begin)
                self._write(Entry("cancel", call.name, begin=call.begin, started_at=now, ended_at=now))
        for call in [call for call, needed in self._starting.items() if needed <= self.stored]:
            del self._starting[call]
            call.state = "running"
            self.running.add(call)
            self.changed.append(call)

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
        elif call.mark.origin is Origin.THREAD:
            # A pool goes on with its other items. Their calls would record a failure that nobody has caught.
            self._late_failures.append(Slot(entry, None, call))
        else:
            self._queue.append(Slot(entry, None, call))

    def advance(self, idle: float, now: float) -> Call | None:
        """Hand over the next entry and return its call, or set ``waiting``.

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
        is_patient, is_quiet = idle < matching.PATIENCE, idle >= QUIET or not self.has_threads
        while self._recorded_left:
            slot = self._queue[0]
            is_stop = slot.entry.kind == "stop"
            is_awaited = is_quiet if is_stop else slot.call is not None and slot.call.state != "made"
            if is_patient and (not is_awaited or (missing and missing.entry.after <= self._got)):
                return None
            if not is_awaited and not (self.has_new_call or any(one.call for one in self._queue)):
                return None
            self._queue.popleft()
            self._recorded_left -= 1
            if is_awaited:
                return self._tidy_up() if is_stop else self._hand_over(slot)
            self._passed.append(slot)
        if self.is_behind:
            if is_patient or not self.has_new_call:
                return None
            self._recorded.open.clear()
        return self._advance_new(now, is_quiet=is_quiet)

    def _advance_new(self, now: float, *, is_quiet: bool) -> Call | None:
        if self._queue and self._queue[0].needs <= self.stored:
            slot = self._queue.popleft()
            if slot.entry.failure and slot.call and not slot.call.wait:
                mark = (Mark.unpack(slot.entry.fingerprint) or slot.call.mark)._replace(position=self._got)
                self._unrecorded.append(dataclasses.replace(slot.entry, fingerprint=mark.pack()))
            return self._hand_over(slot)
        may_begin = (self._parked or self._starting or self._to_be_cancelled) and not self.is_stopping
        is_busy = bool(self._queue or self.running or may_begin)
        if is_quiet and not is_busy and self._late_failures:
            self._queue.append(self._late_failures.popleft())
            return self._advance_new(now, is_quiet=is_quiet)
        if self._waits and not self.is_stopping:
            self._wait(now, is_busy=is_busy, is_quiet=is_quiet)
        return None

    def _wait(self, now: float, *, is_busy: bool, is_quiet: bool) -> None:
        """Start the children that are not alone. If nothing else can go on, prepare the suspension."""
        is_idle, are_several = is_quiet and not is_busy, len(self._waits) > 1
        is_alone = not (is_busy or are_several or self._children or self.may_poll)
        if is_idle:
            self._record_failures()
        for call in self._waits:
            assert call.wait is not None
            is_needed = not is_alone if call.wait.child else is_idle and are_several and call.wait.seconds is not None
            if is_needed and not call.begin:
                self._write_begin(call, now)
        if is_idle and self.stored == len(self.entries):
            self.waiting = list(self._waits)
            if len(self._children) >= _CHILDREN_MANY:
                cancelled = (call for call in self._children if call.begin in self._recorded.cancelled)
                self.waiting += [call for call in cancelled if call not in self._waits]

    @property
    def may_poll(self) -> bool:
        """True if the journal is so long that an attempt asks for the end of its waits before it suspends."""
        return len(self.entries) >= POLL_FROM

    def suspension(self, now: float) -> Suspension:
        """Return what the function waits for, with the times that are left."""
        return Suspension(self.stored, [(entry_of(call), _left_of(call, now)) for call in self.waiting])

    def woken(self, entries: Sequence[Entry]) -> None:
        """Take the entries that a node has appended for some of the open waits."""
        calls = {call.begin or -call.number: call for call in self.waiting}
        for entry in entries:
            call = calls[entry.begin or -entry.call]
            call.is_new = False
            self._withdraw(call)
            self._queue.append(Slot(entry, None, call))
        self.entries += entries
        self.stored, self.waiting = len(self.entries), []

    def check_all_made(self) -> None:
        """Fail unless the function has made all recorded calls."""
        if entry := self.missing():
            order_changed(
                f"the task returned before step {entry.call}, where an earlier attempt recorded `{entry.name}`"
            )

    def returned(self) -> None:
        """Note that the function has returned a result."""
        self.check_all_made()
        self._record_failures()

    def is_recorded(self, call: Call) -> bool:
        """True if later attempts get the failure of this call again."""
        number = entry_of(call).call
        return not call.is_new or all(one.call != number for one in self._unrecorded)

    def missing(self) -> Entry | None:
        """Return the first recorded entry whose call was not made again."""
        missing = self._matching.first_missing()
        older = (entry for entry in self._older[self.calls :] if entry.value is not None)
        return next(older, missing.entry if missing else None)

    def _give(self, call: Call, slot: Slot) -> None:
        slot.call, call.slot, call.begin = call, slot, slot.entry.begin
        if not slot.is_open:
            call.is_new = False
            self._withdraw(call)
        elif slot.entry.child:
            self._children[call] = None
            self._parked.pop(call, None)
        if is_abandoned(slot.entry) and not call.is_abandoned:
            self._to_be_abandoned.add(call)

    def _withdraw(self, call: Call) -> None:
        for calls in (self._parked, self._starting, self._waits):
            calls.pop(call, None)

    def _drop(self, call: Call) -> None:
        """Take a wait that the function has cancelled."""
        self._matching.forget(call)
        slot = call.slot
        is_guessed = call.mark.origin is not Origin.MAIN and slot is not None and slot.entry.after > call.after
        if slot and is_guessed and not call.begin and call.state != "got":
            # In a loop of races, a loser looks like the winner of a later round.
            self._matching.take_back(slot)
        if call in self._children:
            self.cancel(call)

    def _hand_over(self, slot: Slot) -> Call:
        call = slot.call
        assert call is not None
        call.entry, call.state = slot.entry, "got"
        self._children.pop(call, None)
        self._got += 1
        self.changed.append(call)
        return call

    def _tidy_up(self) -> Call:
        """Hand over the entry ``stop``. It belongs to no call."""
        self.is_tidying = self._owes_cancellation = True
        self._got += 1
        for call in [*self._parked, *self._waits]:
            if call.is_started and call not in self._waits:
                self._withdraw(call)
            else:
                self._stop(call)
        self._to_be_cancelled.clear()
        return Call("stop", "", Mark(Origin.MAIN))

    def _stop(self, call: Call) -> None:
        call.state, self._owes_cancellation = "stopped", False
        self._withdraw(call)
        self._matching.forget(call)
        self.changed.append(call)

    def _write_begin(self, call: Call, now: float) -> None:
        wait, mark = call.wait or Wait(), call.mark._replace(is_wait=call.wait is not None)
        entry = dataclasses.replace(entry_of(call), kind="begin", fingerprint=mark.pack(), started_at=now, ended_at=now)
        self._write(dataclasses.replace(entry, child=wait.child, value=wait.child_input))
        call.begin = len(self.entries)
        if wait.child:
            self._children[call] = None
        elif wait.seconds is not None and call.due is None:
            call.due = now + wait.seconds

    def _write(self, entry: Entry) -> None:
        self.entries.append(entry)
        self._needed = len(self.entries)

    def _record_failures(self) -> None:
        if self._unrecorded:
            self.entries += self._unrecorded
            self._unrecorded = []
            self._needed = len(self.entries)


def entry_of(call: Call) -> Entry:
    """Return the entry of a call, without its end. It equals a ``begin`` entry, by which the undo pairs both."""
    entry = Entry(call.kind, call.name, call.number, call.after, call.mark.pack(), undo=call.undo, begin=call.begin)
    if call.slot and call.slot.is_open:
        begun = call.slot.entry
        return dataclasses.replace(entry, call=begun.call, after=begun.after, fingerprint=begun.fingerprint)
    return dataclasses.replace(entry, signal_id=call.reply_to) if call.reply_to else entry


def _left_of(call: Call, now: float) -> Wait:
    wait = call.wait
    assert wait is not None
    if wait.seconds is None:
        return wait
    if call.slot:
        return dataclasses.replace(wait, seconds=None, until=call.slot.entry.started_at + wait.seconds)
    if call.due is None:
        call.due = now + wait.seconds
        return wait
    return dataclasses.replace(wait, seconds=max(call.due - now, 0.0))


def _in_order(slots: list[Slot]) -> deque[Slot]:
    """Put recorded entries into the order in which the function has got them."""
    ordered: list[Slot] = []
    for slot in slots:
        if not is_abandoned(slot.entry):
            is_moved = slot.entry.kind == "step" and slot.entry.failure
            ordered.insert(slot.mark.position if is_moved and slot.mark else len(ordered), slot)
    return deque(ordered)
