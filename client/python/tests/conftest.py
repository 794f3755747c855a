import os
import signal
import uuid

import pytest

import quorus
from quorus.testing import DevCluster

TEST_SECONDS_MAX = 600


@pytest.fixture(autouse=True)
def _isolated(monkeypatch):
    """Hides the settings of whoever runs the tests, and fails a test that hangs."""
    for name in list(os.environ):
        if name.startswith("QUORUS_") and name != "QUORUS_PROGRAMS":
            monkeypatch.delenv(name)
    signal.signal(signal.SIGALRM, lambda *_: pytest.fail("the test hangs"))
    signal.alarm(TEST_SECONDS_MAX)
    yield
    signal.alarm(0)


@pytest.fixture(scope="session")
def quorus_cluster():
    with DevCluster(flags=["--cancel-grace=2s", "--labels=region=eu"]) as cluster:
        yield cluster


@pytest.fixture
def client(quorus_client):
    return quorus_client


@pytest.fixture
def name():
    """The name of this test's queue and workflow."""
    return f"t{uuid.uuid4().hex[:12]}"


@pytest.fixture
def make_worker(quorus_cluster, name):
    workers = []

    def make(**options):
        workers.append(quorus.Worker(quorus_cluster.endpoints, queues=name, **options))
        return workers[-1]

    yield make
    for worker in workers:
        worker.stop(grace=0)


@pytest.fixture
def worker(make_worker):
    return make_worker()


@pytest.fixture
def start(client, name):
    """Starts a run whose only step `work` has the run's input and output."""

    def start(task, value=None, *, attempts=1, using=client, given="input", **fields):
        workflow = quorus.Workflow(name)
        retry = {"max_attempts": attempts, "initial_interval": "1ms"}
        workflow.output = workflow.step("work", task, quorus.expr(given), queue=name, retry=retry, **fields).output
        using.apply(workflow)
        return using.start(workflow, value)

    return start
