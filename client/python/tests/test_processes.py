import os
import sys

import children
import pytest
from support import PATIENCE, failure_of, is_alive, lines_of, log_of, running, until


def test_a_child_that_dies_fails_its_attempt_and_keeps_its_steps(worker, start):
    worker.task(process=True)(children.die_once)
    worker.start()
    run = start("die_once", attempts=2)
    parent, first, second = run.result()
    assert parent == os.getpid()
    assert len({parent, first, second}) == 3
    (failure,) = [event.failure for event in run.watch() if event.failure]
    assert (failure.type, "the code 7" in failure.message) == ("ProcessDied", True)
    log_of(run, "in the child")


def test_a_child_that_does_not_stop_is_killed_with_its_children(worker, start, tmp_path):
    worker.task(process=True)(children.ignore_cancellation)
    worker.start()
    run = start("ignore_cancellation", tmp_path / "pids")
    pids = until(lambda: lines_of(tmp_path / "pids"))
    assert all(map(is_alive, pids))
    run.terminate()
    until(lambda: not any(map(is_alive, pids)))


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux kills a child whose interpreter is busy")
def test_a_child_does_not_outlive_its_worker(quorus_cluster, start, name, tmp_path):
    run = start("hold_the_interpreter", tmp_path / "pids")
    with running(sys.executable, children.__file__, name, QUORUS_ENDPOINTS=quorus_cluster.endpoints[0]):
        (pid,) = until(lambda: lines_of(tmp_path / "pids"))
        assert is_alive(pid)
    until(lambda: not is_alive(pid))
    run.terminate()


def test_sigterm_ends_the_processes_of_a_pool_but_not_that_of_a_task(quorus_cluster, start, name):
    with running(sys.executable, children.__file__, name, QUORUS_ENDPOINTS=quorus_cluster.endpoints[0]):
        assert not is_alive(start("leave_a_pool").result(timeout=PATIENCE))
        assert start("get_sigterm").result(timeout=PATIENCE) == "alive"


def test_a_child_waits_publishes_and_is_undone(worker, start, tmp_path):
    worker.task(process=True, undo=[children.take_back])(children.wait_and_fail)
    worker.start()
    run = start(children.wait_and_fail, tmp_path / "notes")
    run.signal("reply", "no")
    assert failure_of(run).type == "Refused"
    assert (run.state("reply"), lines_of(tmp_path / "notes")) == ("no", ["taken"])
