"""The Helm chart on a real Kubernetes."""

import json
import os
import re
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

import pytest
from release import Release
from support import ROOT, run, until

HELLO = ROOT / "examples/hello.yaml"
CHAIN = """
api_version: quorus/v1
kind: Workflow
metadata: {name: chain}
spec:
  steps:
    - {id: first, task: {type: exec}, with: {command: [sleep, "1"]}}
    - {id: second, needs: [first], task: {type: exec}, with: {command: [sleep, "1"]}}
"""
IN_A_POD = """
api_version: quorus/v1
kind: Workflow
metadata: {name: in-a-pod}
spec:
  steps:
    - id: greet
      task: {type: quorus.container, queue: pods}
      with: {image: "localhost/busybox:test", command: [sh, -c, "echo $GREETING"]}
  output: "${steps.greet.output.stdout}"
"""
ORDER = """
api_version: quorus/v1
kind: Workflow
metadata: {name: order}
spec:
  steps:
    - id: pack
      task: {type: exec}
      retry: {max_attempts: 1}
      with:
        command: [sh, -c, 'echo "$0" >>/tmp/begun; until test -f "/tmp/$0"; do sleep 0.2; done; "$1"', "${input.day}", "${input.end}"]
"""
SMALL = {"settings": {"shards": 4}}


@pytest.fixture
def release(namespace, image, programs, tmp_path):
    run("helm", "package", ROOT / "deploy/helm/quorus", "--destination", tmp_path)
    (chart,) = tmp_path.glob("quorus-*.tgz")
    # Kubernetes then refuses each pod that has privileges.
    run("kubectl", "label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")
    release = Release(chart, namespace, programs, tmp_path)
    yield release
    print(release.kubectl("get", "pods"), release.logs(), sep="\n")
    release.uninstall()


def greet(release, run_id):
    assert "hello you" in release.quorus("start", "-f", HELLO, "--id", run_id, "--input", '{"name": "you"}', "--wait")


@contextmanager
def load(release):
    """Starts one run of CHAIN after another. Gives the list of their ids."""
    release.quorus("apply", "-f", "-", input=CHAIN)
    started, stop = [], Event()

    def start():
        while not stop.wait(1):
            release.quorus("start", "chain", "--id", f"chain-{len(started)}")
            started.append(f"chain-{len(started)}")

    with ThreadPoolExecutor() as pool:
        starting = pool.submit(start)
        try:
            yield started
        finally:
            stop.set()
        starting.result()


def attempts(release, run_id):
    """Waits until a run has succeeded, and returns how many attempts its steps had."""
    release.quorus("runs", "wait", run_id)
    return [step["attempt"] for step in release.ask("runs", "get", run_id)["steps"]]


def test_a_new_user_has_a_workflow_running_within_a_minute_by_chart(release):
    began = time.monotonic()
    run("helm", "install", "quorus", release.chart, "--namespace", release.namespace, "--wait", cwd="/")
    start = ["quorus", "start", "-f", "-", "--input", '{"name": "world"}', "--wait"]
    assert "hello world" in release.kubectl("exec", "-i", "quorus-0", "--", *start, input=HELLO.read_text())
    print(f"the first workflow ended {time.monotonic() - began:.0f} s after `helm install` began")
    assert "warning:" not in release.kubectl("logs", "quorus-0")


def test_the_chart_gives_a_secure_cluster_at_its_service_and_an_upgrade_under_load_repeats_no_attempt(release):
    release.install({"nodes": SMALL})
    assert release.ask("trust", "status")["security"] == "secure"
    # Unlike `quorus`, curl checks the name in the certificate.
    curl = ["curl", "--silent", "--cacert", release.credential("ca.pem"), f"https://{release.service}:8401/metrics"]
    assert "quorus_build_info" not in run(*curl)
    assert "quorus_build_info" in run(*curl, "--oauth2-bearer", release.credential("metrics.key").read_text())
    assert "TLS_REQUIRED" in run("curl", "--silent", f"http://{release.service}:8401/metrics")

    nodes, pods = release.nodes(), [release.uid(pod) for pod in range(3)]
    changed = {"podAnnotations": {"edition": "2"}}
    with load(release) as started:
        release.install({"nodes": SMALL | changed, "workerDefaults": changed})
    assert all(release.uid(pod) not in pods for pod in range(3)) and release.nodes() == nodes
    assert len(started) >= 5
    for run_id in started:
        assert attempts(release, run_id) == [1, 1], release.quorus("runs", "history", run_id)

    release.uninstall()
    release.install({"nodes": SMALL})
    assert release.nodes() == nodes and attempts(release, started[0]) == [1, 1]


def test_the_cluster_and_its_runs_outlive_the_volume_of_each_pod(release):
    release.install({"nodes": SMALL})
    cluster_id = release.ask("cluster", "status")["cluster_id"]
    for pod in range(3):
        greet(release, f"before-{pod}")
        uid = release.uid(pod)
        release.delete_volume(pod)
        release.until_replaced(pod, uid)
    assert release.ask("cluster", "status")["cluster_id"] == cluster_id
    assert release.nodes() == {release.address(pod): 4 + pod for pod in range(3)}
    assert [attempts(release, f"before-{pod}") for pod in range(3)] == [[1]] * 3
    greet(release, "after")


def test_the_chart_grows_and_shrinks_only_after_the_node_was_removed(release):
    release.install({"nodes": SMALL})
    greet(release, "before")
    release.install({"nodes": SMALL | {"replicas": 4}})
    with pytest.raises(AssertionError, match="quorus-3 is still part of the cluster"):
        release.install({"nodes": SMALL})
    release.quorus("nodes", "remove", release.nodes()[release.address(3)])
    release.kubectl("wait", "pod/quorus-3", "--for=condition=Ready=false", "--timeout=2m")
    release.install({"nodes": SMALL})
    assert len(release.nodes()) == 3 and attempts(release, "before") == [1]


def test_the_chart_makes_a_backup_and_restores_it_with_credentials_of_the_operator(release, tmp_path):
    credentials = tmp_path / "credentials"
    run(release.programs / "quorusd", "trust", "new", credentials)
    release.kubectl("create", "secret", "generic", "mine", "--from-file", credentials)
    shutil.copytree(credentials, tmp_path, dirs_exist_ok=True)
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"}, "spec": claim}
    release.kubectl("create", "--filename=-", input=json.dumps(claim))
    shared = {
        "volumes": [{"name": "backups", "persistentVolumeClaim": {"claimName": "backups"}}],
        "volumeMounts": [{"name": "backups", "mountPath": "/backups"}],
    }
    values = {"nodes": SMALL | shared, "security": {"existingSecret": "mine"}}
    release.install(values | {"backup": {"to": "file:///backups"}})
    until("the backup can be restored", lambda: "Restorable:" in release.quorus("backup", "status"))
    greet(release, "before")
    release.quorus("backup", "stop")
    release.uninstall()
    release.kubectl("delete", "persistentvolumeclaim", "--selector=app.kubernetes.io/instance=quorus")

    release.install(values | {"restore": {"from": "file:///backups"}})
    release.quorus("restore", "release")
    assert len(release.nodes()) == 3 and attempts(release, "before") == [1]
    greet(release, "after")


def test_the_worker_for_pods_has_the_permissions_that_it_needs(release):
    steps = f"{release.namespace}-steps"
    run("kubectl", "create", "namespace", steps)
    try:
        template = {"spec": {"containers": [{"name": "step", "env": [{"name": "GREETING", "value": "from the template"}]}]}}
        pods = {"namespace": steps, "allowImages": ["localhost/busybox:test"], "template": template}
        release.install({"nodes": SMALL | {"replicas": 1}, "workers": {"default": None, "pods": {"kind": "pod", "pods": pods}}})
        assert "from the template" in release.quorus("start", "-f", "-", "--wait", input=IN_A_POD)
    finally:
        run("kubectl", "delete", "namespace", steps, "--wait=false")


def microseconds():
    """The clock of the records of `quorus-chaos`."""
    return time.monotonic_ns() // 1000


@pytest.mark.timeout(1500)
def test_game_day_pods_and_volumes_are_deleted_and_the_chart_is_upgraded_under_load(release, tmp_path):
    release.install({"nodes": SMALL, "workers": {"default": None}})
    # The nodes still encrypt their connections, and join with their secret. `quorus-chaos` can't encrypt its own.
    release.quorus("cluster", "set", "security", "mixed")
    chaos, results = release.programs / "quorus-chaos", tmp_path / "results"
    endpoints = ",".join(f"http://{release.address(pod)}" for pod in range(3))
    faults = []

    def inject(kind, pods, act):
        """Records a fault for each of the pods, which `act` replaces in this order."""
        uids, nodes = {pod: release.uid(pod) for pod in pods}, release.nodes()
        with ThreadPoolExecutor() as pool:
            acting = pool.submit(act)
            for pod, uid in uids.items():
                fault = {"id": len(faults), "kind": kind, "targets": [f"node-{nodes[release.address(pod)]}"]}
                faults.append(fault | {"phase": "installed", "at_us": microseconds()})
                release.until_replaced(pod, uid)
                faults.append(fault | {"phase": "healed", "at_us": microseconds()})
            acting.result()
        print(f"{kind} of the pods {pods}: over {(microseconds() - faults[0]['at_us']) / 1e6:.0f} s after the first fault")

    def crash(pod):
        container = release.get(f"pod/quorus-{pod}")["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
        run("ctr", "--namespace=k8s.io", "tasks", "kill", "--signal=SIGKILL", container)
        release.kubectl("delete", f"pod/quorus-{pod}")

    workload = [chaos, "workload", "--endpoints", endpoints, "--results", results, "--runs=750", "--rate=5", "--mix=small", "--no-approvals"]
    with subprocess.Popen(workload, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as running:
        try:
            until("the load has begun", lambda: "succeeded" in release.quorus("runs", "list", "--output=json"))
            inject("stop", [1], lambda: release.kubectl("delete", "pod/quorus-1"))
            inject("kill", [2], lambda: crash(2))
            inject("wipe", [0], lambda: release.delete_volume(0))
            upgraded = {"nodes": SMALL | {"podAnnotations": {"edition": "2"}}, "workers": {"default": None}}
            inject("upgrade", [2, 1, 0], lambda: release.install(upgraded))
            inject("wipe", [2], lambda: release.delete_volume(2))
            was_loaded = running.poll() is None
            said, _ = running.communicate()
        finally:
            running.kill()
    assert running.returncode == 0, said

    print(said, run(chaos, "export", results, "--endpoint", endpoints))
    setup = json.loads((results / "setup.json").read_text())
    (results / "setup.json").write_text(json.dumps(setup | {"healed_us": faults[-1]["at_us"], "exported_us": microseconds()}))
    (results / "nemesis.jsonl").write_text("".join(json.dumps(fault) + "\n" for fault in faults))
    verdicts = run(chaos, "recheck", results)
    print(verdicts)
    assert re.search("I5 .* valid", verdicts), "no attempt was judged"
    assert was_loaded, "the load ended before the last fault was over"


@pytest.mark.parametrize(("ends", "verdict", "code"), [(["true"] * 3, "valid", 0), (["true", "false", "true"], "violated", 1)])
def test_a_team_deletes_a_pod_and_the_installed_tool_reports_what_its_runs_did(ends, verdict, code, release, packages, tmp_path):
    (archive,) = packages.glob("quorus_tools-*.tar.gz")
    run("tar", "-xf", archive, "-C", tmp_path, "--strip-components=1")
    release.install({"nodes": SMALL})
    key = release.quorus("auth", "keys", "create", "game-day", "--role", "viewer", "--all-namespaces")
    leader = max(release.ask("cluster", "status")["nodes"], key=lambda node: int(node.get("shards_led", 0)))
    (pod,) = (pod for pod in range(3) if release.address(pod) == leader["address"])
    uid = release.uid(pod)

    def on_the_worker(*command, **options):
        return release.kubectl("exec", "deployment/quorus-worker-default", "--", *command, **options)

    def order(run_id, day, end):
        release.quorus("start", "-f", "-", "--id", run_id, "--input", json.dumps({"day": day, "end": end}), input=ORDER)

    # Neither a run that has failed before nor one of another workflow belongs into the report.
    on_the_worker("touch", "/tmp/yesterday")
    order("earlier", "yesterday", "false")
    release.quorus("runs", "wait", "earlier", check=False)
    orders = [f"order-{number}" for number in range(len(ends))]
    for run_id, end in zip(orders, ends, strict=True):
        order(run_id, "today", end)
    until("all steps have begun", lambda: on_the_worker("grep", "--count", "today", "/tmp/begun", check=False) == str(len(orders)))

    command = [tmp_path / "bin/quorus-chaos", "run", "pod-delete", "--target", f"https://{release.service}:7401", "--allow-remote"]
    command += ["--runs-of", "workflow=order", "--var", f"pod=quorus-{pod}", "--var", f"kube_namespace={release.namespace}"]
    environment = os.environ | {"QUORUS_KEY": key, "QUORUS_CA_FILE": str(release.credential("ca.pem"))}
    log = tmp_path / "said"
    with log.open("w") as said, subprocess.Popen(command, cwd=tmp_path, env=environment, stdout=said, stderr=said) as day:
        try:
            until("the pod is deleted", lambda: day.poll() is not None or uid not in release.kubectl("get", "pods", "--output=json"))
            assert day.poll() is None, "the game day ended while its runs were open"
            greet(release, "other")
            release.until_replaced(pod, uid)
            on_the_worker("touch", "/tmp/today")
            day.wait(timeout=400)
        finally:
            day.kill()
            print(log.read_text())
    assert day.returncode == code

    # The worker's own file says that no step was repeated.
    assert on_the_worker("grep", "--count", "today", "/tmp/begun") == str(len(orders))
    (folder,) = tmp_path.glob("results/pod-delete/*")
    results = json.loads((folder / "results.json").read_text())
    expected = {"faults": 1, "runs": len(orders), "runs.hit": len(orders), "runs.failed": ends.count("false"), "runs.repeated": 0}
    assert (results["verdict"], {name: results["coverage"].get(name, 0) for name in expected}) == (verdict, expected)
    assert "not_checked" in {invariant["verdict"] for invariant in results["invariants"]}
    report = (folder / "report.html").read_text()
    assert f"pod quorus-{pod}" in report and "Not checked" in report and key not in report
    assert verdict == "valid" or "order-1" in report
