"""Durable functions with large numbers, real deploys, and kills of workers and leaders."""

import contextlib
import json
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import groupby, pairwise

import pytest
from player import Crew, Facts, Function

from harness import until

pytestmark = [pytest.mark.long, pytest.mark.not_rust]


def function(suite, library, calls, **fields):
    """A repairable function on the library's own queue. It is not started yet."""
    return Function(suite, library, f"{library.name}-own", {"type": "durable.repairable", "calls": calls, **fields})


def started(suite, library, calls, **fields):
    one = function(suite, library, calls, **fields)
    one.start()
    return one


def laps(times):
    return ", ".join(f"{end - begin:.0f} s" for begin, end in pairwise(times))


@pytest.fixture
def crew(mortal, library):
    with Crew(mortal, library, f"{library.name}-own") as crew:
        yield crew


@pytest.mark.parametrize("rollback", ["replaces the bad worker", "shares its queue"])
def test_a_hundred_sleeping_functions_outlive_a_bad_deploy(mortal, library, rollback):
    good = [{"step": "charge", "undo": True}, {"receive": ["go"]}, {"step": "ship"}]
    bad = [{"step": "reserve", "undo": True}, *good]

    def worker(calls):
        folder = mortal.folder / mortal.name("build")
        folder.mkdir()
        (folder / "code").write_text(json.dumps(calls))
        return mortal.worker(library, f"{library.name}-own", folder=folder)

    def resume_all():
        """Spares the back-off, which grows each time that the bad worker gets a task."""
        blocked = [one for one in functions if Facts(one).blocked_attempts]
        for one in blocked:
            one.resume()
        return all(Facts(one).status != "running" for one in functions)

    with worker(good):
        functions = [started(mortal, library, good, input={"code": "code"}) for _ in range(100)]
        for one in functions:
            one.wait_for({"waiting": True})
    with contextlib.ExitStack() as bad_deploy:
        bad_deploy.enter_context(worker(bad))
        for one in functions:
            one.signal("go", 1)
        for one in functions:
            one.wait_for({"blocked": True, "message": ["charge", "reserve"], "notes": ["charge"]})
        if rollback == "replaces the bad worker":
            bad_deploy.close()
        with worker(good):
            if rollback == "shares its queue":
                until("all functions have ended", resume_all)
            for one in functions:
                one.wait_for({"status": "succeeded", "notes": ["charge", "ship"]})


def test_a_retry_keeps_the_journal_while_leaders_die(mortal, library, crew):
    before = [{"step": "keyed", "key": True}, {"receive": ["go"]}]
    held = {"type": "durable", "workflow": {"on_failure": "hold"}}
    functions = [started(mortal, library, [*before, {"raise": "bug"}], **held) for _ in range(60)]
    for one in functions:
        one.signal("go", 1)
    for one in functions:
        one.wait_for({"status": "needs_attention"})
        one.deploy([*before, {"step": "keyed-last", "key": True}])

    def retry(one):
        mortal.cluster.call("LifecycleService/RetryRun", run_id=one.run_id, request_id="retry", keep_journal=True)

    # Retries begin one after another, so each kill meets them at different commits.
    with ThreadPoolExecutor(1) as thread:
        for first in range(0, len(functions), 12):
            retries = []

            def begin_retries(batch=functions[first : first + 12], retries=retries):
                retries += [thread.submit(retry, one) for one in batch]
                retries[len(batch) // 2].result()

            mortal.cluster.kill_leader(begin_retries)
            for one in retries:
                one.result()
    for one in functions:
        one.wait_for({"status": "succeeded", "output": ["keyed", {"name": "go", "value": 1}, "keyed-last"]})
        # A step that runs during a kill may be called again.
        first, *later = Facts(one).notes
        assert (first, set(later)) == ("keyed key1", {"keyed-last key1"})


def test_a_retry_keeps_the_journal_if_the_leader_dies_at_a_commit(crashing, library):
    """Only debug builds have crash points."""
    suite, crashed = crashing

    def calls(number):
        child = {"child": "conformance-child", "input": number, "uncaught": True}
        return [{"step": "keyed", "key": True}, {"receive": ["go"]}, child, {"step": "keyed-last", "key": True}]

    with suite.worker(library, f"{library.name}-own"):
        one = started(suite, library, calls(0), workflow={"on_failure": "hold"})
        one.signal("go", 1)
        one.wait_for({"status": "needs_attention"})
        one.deploy(calls(1))
        crashed.unlink()
        suite.cluster.call("LifecycleService/RetryRun", run_id=one.run_id, request_id="retry", keep_journal=True)
        until("a node has crashed", crashed.exists)
        one.wait_for({"status": "succeeded", "output": ["keyed", {"name": "go", "value": 1}, 2, "keyed-last"]})
    one.wait_for({"notes": ["keyed key1", "keyed-last key1"], "children": [[0, "failed"], [1, "succeeded"]]})


def test_a_thousand_children_start_once_while_workers_and_leaders_die(mortal, library, crew):
    groups = [range(first, first + 50) for first in range(1, 1001, 50)]
    calls = [{"all": [{"child": "conformance-child", "input": number} for number in group]} for group in groups]
    parent = started(mortal, library, calls)
    # Each child has two entries.
    for entries, kill in zip(range(130, 1900, 230), [crew.kill, mortal.cluster.kill_leader] * 4, strict=True):
        until(f"the journal has {entries} entries", lambda entries=entries: parent.has_reached(entries=entries))
        kill()
    parent.wait_for({"status": "succeeded", "output": [[number * 2 for number in group] for group in groups]})
    parent.wait_for({"children": [[number, "succeeded"] for number in range(1, 1001)]})


def test_five_thousand_signals_are_received_once_and_in_order(mortal, library, crew, record_property):
    receives = {"repeat": 50, "calls": [{"receive": ["number"], "note": True}]}
    receiver = started(mortal, library, [receives, {"publish": "status", "value": "open"}, {"continue": 99}])
    times = [time.monotonic()]
    for number in range(1, 5001):
        receiver.signal("number", number)
        if number % 1000 == 0:
            times.append(time.monotonic())
        if number % 50 == 0 and number > 200:
            # The function may lag behind, but not up to the limit for unread signals.
            until("the function keeps up", lambda number=number: receiver.has_reached(round=number // 50 - 4))
            assert Facts(receiver).published == {"status": "open"}
        if number % 1000 == 317:
            crew.kill()
        if number % 1000 == 733:
            mortal.cluster.kill_leader()
    record_property("figures", f"each 1,000 signals: {laps(times)}")
    receiver.wait_for({"status": "succeeded", "unread": 0})
    # The step that notes a signal may be called again. A signal that came twice would push out the last one.
    assert [note for note, _ in groupby(Facts(receiver).notes)] == [f"got {number}" for number in range(1, 5001)]


def test_fifty_callers_start_one_run_and_get_their_own_replies(mortal, library, crew):
    answers = {"repeat": 10, "calls": [{"receive": ["question"], "reply": True}]}
    server = function(mortal, library, [answers, {"continue": 99}])

    def call(number):
        server.signal_with_start("hello", f"hello-{number}", number)
        signal_id = f"question-{number}" if number % 2 else None
        assert server.ask("question", signal_id, number) == {"reply": {"got": number}}
        if signal_id:
            assert server.ask("question", signal_id, -1) == {"reply": {"got": number}}

    with ThreadPoolExecutor(50) as threads:
        list(threads.map(call, range(50)))
    server.wait_for({"waiting": True, "round": 5, "unread": 50})
    assert len(mortal.cluster.call("RunService/ListRuns", workflow=server.run_id)["runs"]) == 1


def test_a_function_outlasts_ten_thousand_rounds_and_the_size_limits(mortal, library, crew, record_property):
    if library != next(one for one in mortal.libraries if one.name != "rust"):
        pytest.skip("one library is enough for a property of the nodes")
    # All results together are larger than a journal and a run may be.
    endless = started(mortal, library, [{"step": "work", "bytes": 2000}, {"continue": 10_100}, {"receive": ["early"]}])
    endless.signal("early", 1)
    times = [time.monotonic()]
    for number in range(100, 10_101, 100):
        until(f"round {number} has begun", lambda number=number: endless.has_reached(round=number))
        times.append(time.monotonic())
    record_property("figures", f"each 1,000 rounds: {laps(times[::10])}")
    endless.wait_for({"status": "succeeded", "output": [None, None, {"name": "early", "value": 1}]})
    assert len(Facts(endless).notes) == 10_101
