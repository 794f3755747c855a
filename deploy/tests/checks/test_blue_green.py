"""The example blue-green-kubernetes, with a client that calls the service all the time."""

import contextlib
import hashlib
import json
import os
import subprocess
import threading
import urllib.error
import urllib.request

import pytest
from support import ROOT, run, until

EXAMPLE = ROOT / "examples/blue-green-kubernetes"
IMAGE = "localhost/busybox:test"
PRICES = "cocoa 12.00\ncoffee 19.99\ntea 4.35\n"


@pytest.fixture
def quorus(programs, namespace, tmp_path):
    """Starts a node and the two workers of the example. Returns a function that calls `quorus`."""
    environment = {**os.environ, "XDG_STATE_HOME": str(tmp_path)}
    with contextlib.ExitStack() as stack:

        def start(*command, **options):
            process = stack.enter_context(subprocess.Popen(command, cwd=ROOT, env=environment, text=True, **options))
            stack.callback(process.terminate)
            return process

        ports = ["--port", "0", "--http-port", "0"]
        node = start(programs / "quorusd", "dev", "--quiet", "--data", tmp_path / "data", *ports, stdout=subprocess.PIPE)
        export = next(line for line in node.stdout if "export QUORUS_ENDPOINTS=" in line)
        environment["QUORUS_ENDPOINTS"] = export.partition("=")[2].strip()
        start(programs / "quorus", "worker", "exec", "--queue", "kubectl")
        start(programs / "quorus", "worker", "pod", "--queue", "pods", "--kube-namespace", namespace, "--allow-image", IMAGE)
        yield lambda *words, **options: run(programs / "quorus", *words, env=environment, **options)


def get(url):
    try:
        with urllib.request.urlopen(url, timeout=120) as answer:
            return answer.read().decode().strip()
    except urllib.error.HTTPError as error:
        return str(error.code)
    except OSError as error:
        return repr(error)


@contextlib.contextmanager
def calls(url):
    """Collects the answers of a URL until the block ends."""
    answers, done = [], threading.Event()

    def call():
        while not done.wait(0.1):
            answers.append(get(url))

    thread = threading.Thread(target=call)
    thread.start()
    try:
        yield answers
    finally:
        done.set()
        thread.join()


@pytest.mark.timeout(1800)
def test_blue_green_rolls_two_bad_versions_back_and_shifts_to_a_good_one(namespace, quorus):
    def kubectl(*words):
        return run("kubectl", "--namespace", namespace, *words)

    run("sh", EXAMPLE / "sets.sh", namespace, "install", IMAGE)
    api = f"http://{kubectl('get', 'service/catalog', '--output', 'jsonpath={.spec.clusterIP}')}/cgi-bin/api"
    until("the Service answers", lambda: get(f"{api}/health") == "ok")

    def update(version):
        """Returns the ended run, and the answers that the client got meanwhile."""
        given = json.dumps({"namespace": namespace, "image": IMAGE, "version": version})
        with calls(f"{api}/prices/tea") as answers:
            quorus("start", "-f", EXAMPLE / "workflow.yaml", "--id", version, "--input", given, "--wait", check=False)
        print(quorus("runs", "describe", version), quorus("runs", "logs", version), sep="\n")
        return json.loads(quorus("runs", "get", version, "-o", "json")), answers

    def failed_steps(ended):
        return {step["step"] for step in ended["steps"] if step["status"] == "failed"}

    def assert_only(active, rows):
        kinds = ["configmap", "deployment.apps", "persistentvolumeclaim", "service"]
        names = kubectl("get", ",".join(kinds), "--output", "name").split()
        assert [name for name in names if "/catalog-" in name] == [f"{kind}/catalog-{active}" for kind in kinds]
        assert kubectl("get", f"deployment/catalog-{active}", "--output", "jsonpath={.status.readyReplicas}") == "4"
        assert {get(f"{api}/prices/tea") for _ in range(30)} == {f"4.35 from {active}"}
        assert get(f"{api}/rows").split() == rows

    first_rows = ["cocoa,12.00", "coffee,19.99", "tea,4.35"]
    ended, answers = update("2-truncates")
    assert (ended["status"], failed_steps(ended)) == ("failed", {"checksum"})
    assert "+coffee 19.98" in quorus("runs", "logs", "2-truncates")
    assert set(answers) == {"4.35 from blue"}
    assert_only("blue", first_rows)

    ended, answers = update("2-leaks")
    assert ended["status"] == "failed"
    assert any(step.endswith(".observe") for step in failed_steps(ended))
    assert "500 Internal Server Error" in quorus("runs", "logs", "2-leaks")
    assert set(answers) <= {"4.35 from blue", "4.35 from green", "500"}
    assert_only("blue", first_rows)

    ended, answers = update("2")
    assert ended["status"] == "succeeded"
    assert ended["output"]["checksum"] == hashlib.sha256(PRICES.encode()).hexdigest()
    quarter, half, whole = ended["output"]["shares"]
    assert 0 < quarter < 50 and 25 < half < 75 and whole > 75
    assert set(answers) == {"4.35 from blue", "4.35 from green"}, "no call has failed"
    assert_only("green", ["cocoa,1200,EUR", "coffee,1999,EUR", "tea,435,EUR"])
