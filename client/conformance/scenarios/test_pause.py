"""A worker is frozen while a task is on its way to it, and wakes up after the lease has ended.

With short leases, a `cancel` waits behind the task, and may stop it in time. With `--long`, the node has closed the
connection before, so only the worker's clock can tell.
"""

import contextlib
import signal

import pytest

from harness import until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def late_tasks(suite):
    """A task of each library whose first attempt was given up. The workers are frozen at the same time."""
    queues = {library.name: f"{library.name}-own" for library in suite.libraries}
    with contextlib.ExitStack() as stack:
        workers = [stack.enter_context(suite.worker(library, queues[library.name])) for library in suite.libraries]
        # A worker that has executed a task waits for the next one on its stream.
        for queue in queues.values():
            assert suite.task("echo", queue).ended()["status"] == "succeeded"
        with contextlib.ExitStack() as frozen:
            tasks = {}
            for worker, (name, queue) in zip(workers, queues.items(), strict=True):
                worker.popen.send_signal(signal.SIGSTOP)
                frozen.callback(worker.popen.send_signal, signal.SIGCONT)
                tasks[name] = suite.task("hold", queue)
                tasks[name].let_end()
            until("the leases have ended", lambda: all("abandoned" in task.outcomes() for task in tasks.values()))
        yield tasks


def test_a_task_that_waited_beyond_its_lease_is_not_executed(late_tasks, library):
    task = late_tasks[library.name]
    assert task.ended()["output"] == 2
    assert task.notes() == ["begin 2"]
