"""One secure cluster for all scenarios, and a worker of each library."""

import base64
import contextlib
import itertools
import json
import os
import signal

import pytest

from harness import COMMANDS, PROGRAMS, Cluster, Library, Process, checked, run, until

SECRET = 'pa"ss/wörd-17'
# scripts/test.sh names the libraries that this machine can't build.
MISSING = os.environ.get("QUORUS_MISSING_LIBRARIES", "").split()


def pytest_addoption(parser):
    parser.addoption(
        "--library",
        action="append",
        type=Library.parse,
        metavar="NAME[=COMMAND]",
        help="a library to test; may be repeated (default: all of this repository)",
    )
    parser.addoption("--long", action="store_true", help="default leases, a task that blocks for 60 s, large functions")


def pytest_configure(config):
    config.addinivalue_line("markers", "long: runs only with --long")
    config.addinivalue_line("markers", "slow: runs in `make test-all`, not in `make test`")
    config.addinivalue_line("markers", "not_rust: needs calls that the Rust program lacks")
    # Lets the fixtures stop their processes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


def chosen_libraries(config):
    return config.getoption("library") or [Library.parse(name) for name in COMMANDS if name not in MISSING]


def pytest_generate_tests(metafunc):
    if "library" in metafunc.fixturenames:
        skip = pytest.mark.skip(reason="the library can't be built here")
        missing = [pytest.param(Library.parse(name), marks=skip) for name in MISSING]
        metafunc.parametrize("library", chosen_libraries(metafunc.config) + missing, ids=lambda library: library.name)


def applies(item):
    if item.get_closest_marker("not_rust") and item.callspec.params["library"].name == "rust":
        return False
    return item.config.getoption("long") or not item.get_closest_marker("long")


def pytest_collection_modifyitems(items):
    items[:] = filter(applies, items)
    # An outage leaves the cluster with two nodes.
    items.sort(key=lambda item: "outage" in item.fixturenames)


class Suite:
    """What scenarios do with the cluster and the programs."""

    def __init__(self, cluster, folder, libraries, lease_seconds):
        self.cluster, self.folder, self.libraries = cluster, folder, libraries
        # A lease lives a third longer than the setting.
        self.beyond_lease_seconds = lease_seconds * 3 / 2
        self.secret = SECRET
        self.numbers = itertools.count(1)
        self.keys = folder / "keys"
        self.keys.write_text(f"k1:{base64.b64encode(os.urandom(32)).decode()}\n")
        self.encryption = {"QUORUS_ENCRYPTION_KEYS": str(self.keys), "QUORUS_ENCRYPT": "card"}
        queues = [f"--queue={library.name}{use}" for library in libraries for use in ("", "-own", "-elsewhere")]
        self.worker_key = cluster.key("crew", *queues)
        rule = {"api_version": "quorus/v1", "kind": "Secret", "metadata": {"name": "token"}}
        cluster.quorus("secrets", "apply", "-f", "-", stdin=json.dumps({**rule, "spec": {"namespaces": ["default"]}}))
        child = [
            {"id": "no", "if": "input == 0", "fail": {"type": "Zero", "message": "nothing to double"}},
            {"id": "slow", "if": "input < 0", "signal": {"name": "end"}},
        ]
        cluster.quorus("apply", "-f", "-", stdin=self.definition("conformance-child", child, "${input * 2}"))

    def name(self, prefix):
        return f"{prefix}-{next(self.numbers)}"

    def call(self, library, *arguments, stdin="", **variables):
        """Carries out a command of a library's program."""
        return run([*library.command, *arguments], self.cluster.variables | self.encryption | variables, stdin)

    def spawn(self, library, *arguments, folder=None, **variables):
        files = self.folder / self.name(f"{library.name}-{arguments[0]}")
        variables = self.cluster.variables | self.encryption | variables
        return Process([*library.command, *arguments], variables, files, folder)

    def worker(self, library, queue, **variables):
        variables = {"QUORUS_KEY": self.worker_key, "QUORUS_SECRET_TOKEN": SECRET} | variables
        return self.spawn(library, "worker", "--queue", queue, **variables)

    def definition(self, name, steps, output, **further):
        spec = {"steps": steps, "output": output, **further}
        return json.dumps({"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": name}, "spec": spec})

    def apply(self, steps, output):
        """Applies a workflow with the command line, and returns its name."""
        name = self.name("workflow")
        self.cluster.quorus("apply", "-f", "-", stdin=self.definition(name, steps, output))
        return name

    def start(self, library, workflow, value, run_id=None):
        """Starts a run with a library, and returns its id."""
        run_id = run_id or self.name("run")
        checked(self.call(library, "start", workflow, run_id, f"request-{run_id}", stdin=json.dumps(value)))
        return run_id

    def result(self, library, run_id, **variables):
        return json.loads(checked(self.call(library, "result", run_id, **variables)))

    def task(self, task_type, queue, *, step=None, task=None, **given):
        """`step` and `task` have further fields of the definition."""
        return Task(self, task_type, queue, given, step or {}, task or {})


class Task:
    """A run of one task. The command line starts it, which is faster than most libraries."""

    def __init__(self, suite, task_type, queue, given, of_step, of_task):
        self.cluster, self.run_id = suite.cluster, suite.name(f"{queue}-{task_type}")
        self.notes_file, self.until = suite.folder / f"{self.run_id}.notes", suite.folder / f"{self.run_id}.until"
        self.notes_file.touch()
        step = {
            "id": "only",
            "task": {"type": task_type, "queue": queue, **of_task},
            "with": {"notes": str(self.notes_file), "until": str(self.until), **given},
            "retry": {"max_attempts": 2, "initial_interval": "10ms"},
            **of_step,
        }
        definition = suite.definition(self.run_id, [step], "${steps.only.output}")
        self.cluster.quorus("start", "-f", "-", "--id", self.run_id, stdin=definition)

    def notes(self):
        return self.notes_file.read_text(encoding="utf-8").splitlines()

    def wait_for(self, note, *needed):
        until(f"{self.run_id} has noted `{note}`", lambda: note in self.notes(), *needed)

    def let_end(self):
        self.until.touch()

    def ended(self):
        """Waits for the end of the run, and returns it."""
        ended = run([str(PROGRAMS / "quorus"), "runs", "wait", self.run_id, "-o", "json"], self.cluster.variables)
        # 3 means that the run has not succeeded.
        return json.loads(ended.stdout if ended.returncode == 3 else checked(ended))

    def events(self):
        return self.cluster.read("runs", "history", self.run_id)["events"]

    def outcomes(self):
        return [event["outcome"] for event in self.events() if event["type"] == "attempt_ended"]


@pytest.fixture(scope="session")
def suite(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("conformance")
    lease_seconds = 40 if request.config.getoption("long") else 8
    lease = [] if request.config.getoption("long") else ["--lease=6s"]
    libraries = chosen_libraries(request.config)
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster.start(folder, secure=True, flags=["--shards=1", *lease]))
        suite = Suite(cluster, folder, libraries, lease_seconds)
        workers = [stack.enter_context(suite.worker(library, library.name)) for library in libraries]

        def all_serve():
            queues = {queue for one in cluster.read("workers", "list").get("workers", []) for queue in one["queues"]}
            return queues >= {library.name for library in libraries}

        until("a worker of each library has registered", all_serve, *workers)
        yield suite
        for worker in workers:
            worker.must_live()


@pytest.fixture(scope="module")
def mortal(request, tmp_path_factory):
    """A suite without workers, whose cluster starts killed nodes again, and has a small limit for runs."""
    folder = tmp_path_factory.mktemp("mortal")
    flags = ["--shards=1", "--lease=6s", "--limits-run-mib=4"]
    with Cluster.start(folder, secure=True, flags=flags, restart=True) as cluster:
        yield Suite(cluster, folder, chosen_libraries(request.config), 8)


CRASH_POINTS = ["lease-decided", "lease-applied", "outcome-decided", "outcome-applied", "child-accepted", "parent-told"]


@pytest.fixture(scope="module", params=CRASH_POINTS)
def crashing(request, tmp_path_factory):
    """A suite without workers, and a file. Once that is removed, the next node at the crash point dies, and creates it."""
    folder = tmp_path_factory.mktemp("crashing")
    (marker := folder / "crashed").touch()
    options = {"secure": True, "flags": ["--shards=1", "--lease=6s"], "restart": True}
    with Cluster.start(folder, **options, QUORUS_CRASH_AT=f"{request.param}@{marker}") as cluster:
        yield Suite(cluster, folder, chosen_libraries(request.config), 8), marker
