"""Compose on Docker, in a folder that has only compose.yaml."""

import json
import shutil

import pytest
from support import manual_block, run

FILES = """
api_version: quorus/v1
kind: Workflow
metadata: {name: files}
spec:
  steps:
    - id: list
      task: {type: exec}
      with:
        command: ls /var/lib/quorus-credentials >out/names
        files: {out: [names]}
    - id: read
      needs: [list]
      task: {type: exec}
      with:
        command: cat in/names
        files: {in: "${steps.list.output.files}"}
  output: "${steps.read.output.stdout}"
"""


@pytest.fixture
def compose(packages, tmp_path):
    (archive,) = packages.glob("*.image.tar")
    run("docker", "load", "--input", archive)
    shutil.copy(packages / "compose.yaml", tmp_path)
    tmp_path.chmod(0o755)

    def call(*arguments, **options):
        return run("docker", "compose", *arguments, cwd=tmp_path, **options)

    yield call
    print(call("logs", "--tail=50", check=False))
    call("down", "--volumes")


def test_compose_runs_a_first_workflow_and_keeps_it_through_down_and_up(compose, programs, tmp_path):
    def cli(*arguments):
        return compose("run", "--rm", "cli", *arguments)

    def cluster():
        status = json.loads(cli("cluster", "status", "-o", "json"))
        return status["cluster_id"], sorted(node["node_id"] for node in status["nodes"])

    compose("up", "--wait")
    (tmp_path / "hello.yaml").write_text(manual_block("docs/install.md", "api_version"))
    cli("start", "-f", "hello.yaml", "--input", '{"name": "Ada"}', "--id=first", "--watch")
    before = cluster()
    assert len(before[1]) == 3

    compose("down")
    assert compose("ps", "--all", "--quiet") == ""
    compose("up", "--wait")
    assert cluster() == before
    assert "hello Ada" in cli("runs", "output", "first")

    # Steps can pass files, and can't read the administrator's key.
    (tmp_path / "files.yaml").write_text(FILES)
    cli("start", "-f", "files.yaml", "--id=files", "--wait")
    assert json.loads(cli("runs", "output", "files")).split() == ["ca.pem", "worker.key"]

    # From outside of the containers, the cluster needs a key, and works without one of its nodes.
    for name in ["ca.pem", "admin.key"]:
        compose("cp", f"node-1:/var/lib/quorus-credentials/{name}", ".")
    endpoints = ",".join(f"https://localhost:{port}" for port in [7401, 7402, 7403])
    anybody = {"HOME": str(tmp_path), "QUORUS_ENDPOINTS": endpoints, "QUORUS_CA_FILE": str(tmp_path / "ca.pem")}
    assert "first" not in run(programs / "quorus", "runs", "list", env=anybody, check=False)
    compose("kill", "node-1")
    admin = {**anybody, "QUORUS_KEY_FILE": str(tmp_path / "admin.key")}
    assert "first" in run(programs / "quorus", "runs", "list", env=admin)
    run(programs / "quorus", "start", "hello", "--input", '{"name": "Bob"}', "--wait", "--timeout=2m", env=admin)
