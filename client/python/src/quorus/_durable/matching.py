"""Finds the recorded entry of a call. No threads, no I/O.

Calls of the function's own task or thread have a fixed order, so their position decides. Other tasks and threads may
call in another order in each attempt, so their marks decide. Arguments may differ between attempts, as a time does. A
call without an equal mark therefore gets the most similar entry, but only after the other calls had their chance.
"""

from collections import defaultdict, deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, NoReturn

from quorus._durable.entries import Entry, Kind, Wait
from quorus._durable.marks import Mark, Origin
from quorus._errors import Mistake

PATIENCE = 10.0
"""Seconds without a call after which a recorded call is no longer expected."""
_PATIENCE_SHORT = 1.0
_PATIENCE_SHORTEST = 0.1

_REMEDY = (
    "A task must make the same calls in the same order in each attempt. Deploy the earlier code again, or put the "
    "change behind ctx.patched"
)
_DISTINCT = "Give such steps names of their own, and take what differs between attempts from a step"


@dataclass(eq=False)
class Call:
    """A step, a wait or a publication of this attempt.

    Attributes:
        state: A call is ``made``, then ``awaited``. Without an entry it is ``running`` and has ``ended``. At last the
            function has ``got`` its entry. It is ``stopped`` if a cancellation of the run ends it.
        is_started: True for a child run that has a handle. It runs whether or not the function waits for it.
        needs_begin: True for a step whose ``begin`` entry is stored before it is executed.
        is_once: True for a step that is called at most once.
        other_marks: Those that it would have with the other keys for encryption, or with none.
        reply_to: Of a reply: the id of its signal.
        begin: The position of that entry, from 1.
        slot: What an earlier attempt has recorded of it.
        due: When this attempt expects the end of a wait for some seconds.
        is_abandoned: True if nothing waits for it any more.
        is_new: True if no earlier attempt has recorded its end, as far as is known.
    """

    kind: Kind
    name: str
    mark: Mark
    undo: str = ""
    wait: Wait | None = None
    is_started: bool = False
    needs_begin: bool = False
    is_once: bool = False
    other_marks: Sequence[Mark] = ()
    reply_to: str = ""
    number: int = 0
    after: int = 0
    begin: int = 0
    due: float | None = None
    slot: Slot | None = None
    state: Literal["made", "awaited", "running", "ended", "got", "stopped"] = "made"
    entry: Entry | None = None
    is_abandoned: bool = False
    is_new: bool = True


@dataclass(eq=False)
class Slot:
    """An entry on its way to its call. The function gets it when the cluster has stored ``needs`` entries.

    For a call that has begun and not ended, the entry has the kind of that call, and ``is_open`` is true.
    """

    entry: Entry
    mark: Mark | None
    call: Call | None = None
    needs: int = 0
    is_open: bool = False


def order_changed(found: str, remedy: str = _REMEDY) -> NoReturn:
    """Fail because the calls of this attempt are not those of an earlier one."""
    raise Mistake("StepOrderChanged", f"{found}. {remedy}")


def fits(call: Call, entry: Entry) -> bool:
    """True if an entry has the kind and the name of a call. The names of a ``receive`` may change."""
    if call.kind != entry.kind:
        return False
    is_child = bool(entry.child or entry.child_run_id)
    if call.wait and call.wait.signals:
        return entry.signal in call.wait.signals if entry.signal else not is_child
    return call.name == entry.name and not entry.signal


def check_name(call: Call, entry: Entry) -> None:
    """Fail unless an entry fits a call."""
    if not fits(call, entry):
        recorded = f"`{entry.name}`" if call.kind == entry.kind else f"the {entry.kind} `{entry.name}`"
        recorded += f" with the signal `{entry.signal}`" if entry.signal not in ("", entry.name) else ""
        order_changed(f"{call.kind} {call.number} is `{call.name}`, but an earlier attempt recorded {recorded} there")


class Matching:
    """The recorded entries that no call of this attempt has yet."""

    def __init__(self, slots: list[Slot]) -> None:
        self._missing = deque(sorted(slots, key=_order_of_calls))
        self._by_number = {slot.entry.call: slot for slot in slots if slot.mark is None}
        self._by_position: dict[bytes, Slot] = {}
        self._equal: defaultdict[object, deque[Slot]] = defaultdict(deque)
        for slot in self._missing:
            if slot.mark:
                self._equal[_key(slot.entry, slot.mark)].append(slot)
                if slot.mark.origin is Origin.MAIN:
                    self._by_position[slot.mark.branch] = slot
        self._unmatched: list[Call] = []
        self._strays: set[object] = set()
        self._lent: set[object] = set()

    def first_missing(self) -> Slot | None:
        """Return the earliest entry whose call was not made again."""
        while self._missing and self._missing[0].call:
            self._missing.popleft()
        return self._missing[0] if self._missing else None

    def find(self, call: Call) -> Slot | None:
        """Return the entry of a call that is being made, if that is certain."""
        keys, is_main = [_key(call, mark) for mark in (call.mark, *call.other_marks)], call.mark.origin is Origin.MAIN
        slot = self._by_number.get(call.number) or (self._by_position.get(call.mark.branch) if is_main else None)
        if slot:
            check_name(call, slot.entry)
            if slot.mark is None or slot.entry.name != call.name or _key(slot.entry, slot.mark) in keys:
                return slot
        elif not is_main and (equal := [one for key in keys if (one := self._first_equal(call, key))]):
            return min(equal, key=_order_of_calls)
        if not self._lent.isdisjoint(keys):
            self._swapped(call)
        if self.first_missing():
            self._strays.update(keys)
            if not is_main:
                self._unmatched.append(call)
        if slot:
            # A later entry with this mark proves nothing: newer code may have recorded it. Its own call decides.
            self._lend(call, slot)
        return slot

    def _first_equal(self, call: Call, key: object) -> Slot | None:
        equal = self._equal[key]
        while equal and equal[0].call:
            equal.popleft()
        free = (one for one in equal if one.call is None)
        return next((one for one in free if one.entry.call == call.number or not _are_prompt(call, one)), None)

    def guess(self, slot: Slot, idle: float) -> tuple[Call, Slot] | None:
        """Return a call and its entry after ``idle`` seconds in which the call of ``slot`` has not come."""
        entry = slot.entry
        if slot.mark is None or slot.mark.origin is Origin.MAIN:
            return None
        calls = [call for call in self._unmatched if fits(call, entry)]
        if not calls:
            for call in self._unmatched:
                if idle >= PATIENCE and call.number == entry.call and _are_prompt(call, slot):
                    check_name(call, entry)
            return None
        best = max(calls, key=lambda call: _likeness(call, slot))
        others = (one for one in self._missing if one.call is None and one.entry.name == entry.name)
        # A later pass of a loop may have the better mark, if newer code has recorded it.
        others = (one for one in others if one is slot or not _are_prompt(best, one) or one.entry.after <= best.after)
        slot = max(others, key=lambda one: _likeness(best, one))
        likeness = _likeness(best, slot)
        is_tied = any(_likeness(call, slot) >= likeness and call.mark != best.mark for call in calls)
        # This worker may lack the key of the digests. Then only the number of the call is left.
        has_keys = best.mark.has_keys or (slot.mark is not None and slot.mark.has_keys)
        if is_tied or not any(likeness if has_keys else likeness[:-1]):
            if idle >= PATIENCE:
                order_changed(f"it is not clear which call of `{entry.name}` an earlier attempt recorded", _DISTINCT)
            return None
        if idle < self._patience(best, slot):
            return None
        self._unmatched.remove(best)
        if not likeness[0]:
            self._lend(best, slot)
        return best, slot

    def forget(self, call: Call) -> None:
        """Note that a call has no recorded entry."""
        if call in self._unmatched:
            self._unmatched.remove(call)

    def take_back(self, slot: Slot) -> None:
        """Offer an entry to later calls, because the call that has it was cancelled before it had ended."""
        slot.call = None
        self._missing = deque(sorted({*self._missing, slot}, key=_order_of_calls))
        if slot.mark and slot not in (equal := self._equal[_key(slot.entry, slot.mark)]):
            equal.appendleft(slot)

    def _patience(self, call: Call, slot: Slot) -> float:
        # All calls that the same entry has woken are there.
        if _are_prompt(call, slot) and call.after == slot.entry.after:
            return 0.0
        branches = [mark.branch for mark in (call.mark, *call.other_marks) if mark.branch]
        is_same_branch = slot.mark is not None and slot.mark.branch in branches
        # The same branch is a reason to expect no better call. So are arguments that have differed before.
        return min(PATIENCE, (PATIENCE, _PATIENCE_SHORT, _PATIENCE_SHORTEST)[is_same_branch + bool(self._lent)])

    def _lend(self, call: Call, slot: Slot) -> None:
        """Note that a call gets an entry with another mark. That was wrong if a call has exactly this mark."""
        assert slot.mark is not None
        key = _key(slot.entry, slot.mark)
        if key in self._strays:
            self._swapped(call)
        self._lent.add(key)

    def _swapped(self, call: Call) -> NoReturn:
        order_changed(f"the calls of `{call.name}` have the arguments of an earlier attempt, but in another order")


def _order_of_calls(slot: Slot) -> tuple[int, int]:
    return slot.entry.after, slot.entry.call


def _key(call: Call | Entry, mark: Mark) -> object:
    return call.kind, call.name, mark.arguments, None if mark.origin is Origin.MAIN else mark.branch


def _are_prompt(call: Call, slot: Slot) -> bool:
    return slot.mark is not None and call.mark.origin is slot.mark.origin is Origin.PROMPT


def _likeness(call: Call, slot: Slot) -> tuple[int, ...]:
    """Rank an entry for a call. The last member only breaks ties."""
    return max(_likeness_of(mark, call, slot) for mark in (call.mark, *call.other_marks))


def _likeness_of(own: Mark, call: Call, slot: Slot) -> tuple[int, ...]:
    other = slot.mark
    if other is None or other.origin is Origin.MAIN or call.kind != slot.entry.kind:
        return ()
    has_arguments, has_branch = own.arguments == other.arguments, own.branch == other.branch
    return (
        has_arguments and has_branch,
        has_arguments and bool(own.arguments),
        has_branch and bool(own.branch),
        len(set(other.parts).intersection(own.parts)),
        has_arguments or has_branch,
        _are_prompt(call, slot) and call.number == slot.entry.call,
    )
