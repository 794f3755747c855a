"""Sorts the entries that an attempt gets with its task. No threads, no I/O."""

import dataclasses
from collections.abc import Sequence

from quorus._durable.entries import Entry
from quorus._durable.marks import Mark
from quorus._durable.matching import Slot

ABANDONED = "StepAbandoned"
"""The type of the failure that records a step which the function has cancelled. No call gets such an entry."""


class Recorded:
    """What earlier attempts have recorded. Positions count from 1.

    Attributes:
        ends: The entries that the function gets, in the order of the journal.
        open: The calls that have begun and not ended.
        patches: By name, how many entries the function had got when it took the new way.
        cancelled: The positions of the ``begin`` entries of the child runs that the function has cancelled.
        fresh: How many of the last ends a node has appended together. No attempt has acted on them yet.
    """

    def __init__(self, entries: Sequence[Entry]) -> None:
        self.ends: list[Slot] = []
        self.patches: dict[str, int] = {}
        self.cancelled: set[int] = set()
        begun: dict[int, Entry] = {}
        got = 0
        for position, entry in enumerate(entries, 1):
            got = max(got, entry.after)
            match entry.kind:
                case "begin":
                    begun[position] = entry
                case "retry":
                    begun.clear()
                    self._void_failed_children(got)
                case "patch":
                    self.patches.setdefault(entry.name, entry.after)
                case "cancel":
                    self.cancelled.add(entry.begin)
                case _:
                    begun.pop(entry.begin, None)
                    self.ends.append(Slot(entry, Mark.unpack(entry.fingerprint)))
        self.open = [_open(position, entry) for position, entry in begun.items()]
        self.fresh = _fresh(entries, sum(not is_abandoned(slot.entry) for slot in self.ends))

    def _void_failed_children(self, got: int) -> None:
        """Drop the failures of child runs that no call has followed. ``got`` ends came before the last call."""
        last = [slot for slot in self.ends if not is_abandoned(slot.entry)][got:]
        void = {slot for slot in last if slot.entry.kind == "wait" and slot.entry.failure}
        self.ends = [slot for slot in self.ends if slot not in void]


def is_abandoned(entry: Entry) -> bool:
    """True if the entry is that of a step which the function has cancelled."""
    return entry.kind == "step" and entry.failure is not None and entry.failure.type == ABANDONED


def _open(position: int, entry: Entry) -> Slot:
    mark = Mark.unpack(entry.fingerprint)
    is_wait = entry.child or (mark and mark.is_wait)
    return Slot(dataclasses.replace(entry, kind="wait" if is_wait else "step", begin=position), mark, is_open=True)


def _fresh(entries: Sequence[Entry], ends: int) -> int:
    count = after = 0
    for entry in reversed(entries):
        after = max(after, entry.after)
        # A wait that was made after the end of another one is not from the same decision.
        if entry.kind != "wait" or entry.ended_at != entries[-1].ended_at or after >= ends - count:
            break
        count += 1
    return count
