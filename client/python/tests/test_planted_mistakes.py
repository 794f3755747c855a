"""Proves that the lease vectors can fail: plants mistakes in the rules, one at a time."""

import inspect

import pytest
import test_vectors

from quorus._worker import leases as rules

# The mistake, the right code, what replaces it, and the vector that must find it.
MISTAKES = [
    (
        "a new session renews leases",
        "for name, held in sorted(self._held.items()):",
        "for name, held in sorted(self._held.items()):\n            held.deadline = now + self._lease",
        "a new session renews no lease",
    ),
    (
        "an answer renews leases that it does not list",
        "for lease in ack.renewed:",
        "for lease in beat.undecided & self._held.keys():\n"
        "            self._held[lease].deadline = max(self._held[lease].deadline, beat.sent_at + self._lease)\n"
        "        for lease in ack.renewed:",
        "an answer renews only the leases that it lists",
    ),
    (
        "a deadline drops an outcome",
        "if held.outcome is None and held.deadline <=",
        "if held.deadline <=",
        "an outcome has no deadline",
    ),
    (
        "a checkpoint is not sent on a new stream",
        "for held in self._held.values():\n            held.checkpoint_sent = False",
        "for held in self._held.values():",
        "a checkpoint is sent again on a new stream",
    ),
    (
        "the lease time of a new session is ignored",
        "self._lease = lease or self._lease",
        "self._lease = self.__dict__.setdefault('first_lease', lease)",
        "a shorter lease time of a new session ends leases sooner",
    ),
    (
        "a cancel of an ended attempt gets no answer",
        "running = held.outcome is None",
        "if not (running := held.outcome is None):\n                return []",
        "a cancel of an attempt that has ended is answered with its outcome",
    ),
    (
        "the margin before a deadline is fixed",
        "min(self._lease // 30, SECOND)",
        "SECOND",
        "the attempt of a short lease is stopped a thirtieth of the lease time before its end",
    ),
    (
        "a lease counts from the answer",
        "for lease in ack.renewed:",
        "beat.sent_at = now\n        for lease in ack.renewed:",
        "a lease ends one lease time after the last acknowledged heartbeat was sent",
    ),
    (
        "the first deadline is a whole lease time away",
        "now + self._lease * 3 // 4",
        "now + self._lease",
        "before the first acknowledgement a lease ends three quarters of a lease time after its task came",
    ),
    ("leases that are over are forgotten", "self._ended[lease] = None", "pass", "a lease is executed once"),
    (
        "a lost lease goes on",
        "for lease in ack.lost for",
        "for lease in () for",
        "a lost lease is stopped at once, and nothing is sent about it",
    ),
    (
        "outcomes are not sent again",
        "actions += self._report(name, held)",
        "pass",
        "an outcome is sent again on each session until it is acknowledged",
    ),
]


@pytest.mark.parametrize(("right", "wrong", "finder"), [pytest.param(*rest, id=name) for name, *rest in MISTAKES])
def test_the_vectors_find_a_planted_mistake(monkeypatch, right, wrong, finder):
    source = inspect.getsource(rules.Leases)
    assert source.count(right) == 1, "the rules have changed: plant this mistake in the new code"
    planted = dict(vars(rules))
    exec(source.replace(right, wrong), planted)
    (vector,) = [vector for vector in test_vectors.LEASES["vectors"] if vector["name"] == finder]

    test_vectors.test_leases(vector)
    monkeypatch.setattr(rules, "Leases", planted["Leases"])
    with pytest.raises(AssertionError):
        test_vectors.test_leases(vector)
