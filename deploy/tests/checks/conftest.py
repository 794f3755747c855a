"""Fixtures of all checks. deploy/tests/run.sh starts pytest in a sandbox."""

import json
import os
import secrets
import shutil
from pathlib import Path

import pytest
from machine import Machine
from support import ROOT, run, until
from workers import HOST, Cluster, Engine, Pods, free_ports

SANDBOX = ROOT / "deploy/tests/sandbox.sh"


def pytest_configure():
    if not Path("/run/quorus-sandbox").exists():
        raise pytest.UsageError("these checks run only in a sandbox: use deploy/tests/run.sh")


@pytest.fixture(scope="session")
def programs():
    """The folder with `quorusd` and `quorus`."""
    return Path(os.environ["QUORUS_PROGRAMS"])


@pytest.fixture(scope="session")
def packages():
    """The folder with the archive, the .deb, the wheel and the image."""
    return Path(os.environ["QUORUS_PACKAGES"])


@pytest.fixture(scope="session")
def image(packages):
    """The name of Quorus's image. podman has it, and so does Kubernetes whenever it runs."""
    (archive,) = packages.glob("*.image.tar")
    loaded = Path("/run/quorus-image")
    edition = f"{archive} {archive.stat().st_mtime_ns}"
    if not loaded.exists() or loaded.read_text() != edition:
        run(SANDBOX, "load", archive)
        loaded.write_text(edition)
    return "localhost/quorus:" + archive.name.split("-")[1]


@pytest.fixture(scope="session")
def debian():
    return run("podman", "import", "--quiet", os.environ["QUORUS_SYSTEMD_ROOT"])


@pytest.fixture
def machine(debian, packages):
    # systemd needs SYS_ADMIN for the mounts of a hardened unit. The masked units would set up the kernel and its devices.
    masks = [f"systemd.mask=systemd-{unit}.service" for unit in ["sysctl", "binfmt", "modules-load", "pstore", "random-seed"]]
    options = ["--systemd=always", "--cap-add=SYS_ADMIN", "--network=none", f"--volume={packages}:/packages:ro"]
    machine = Machine(run("podman", "run", "--detach", *options, debian, "/lib/systemd/systemd", *masks))
    until("systemd has started", lambda: machine.sh("systemctl is-system-running", check=False) in {"running", "degraded"})
    yield machine
    print(machine.sh("journalctl --no-pager --lines 100 --unit 'quorus*'", check=False))
    run("podman", "rm", "--force", "--time=0", machine.container)


@pytest.fixture(scope="session")
def kubernetes():
    """Starts Kubernetes. `kubectl` and `helm` are its administrators."""
    run(SANDBOX, "kubernetes")


@pytest.fixture
def namespace(kubernetes):
    """A new namespace of Kubernetes, which is deleted afterwards."""
    name = f"check-{secrets.token_hex(3)}"
    run("kubectl", "create", "namespace", name)
    run("kubectl", "wait", "--for=create", "--namespace", name, "serviceaccount/default", "--timeout=120s")
    yield name
    run("kubectl", "delete", "namespace", name, "--wait=false")


@pytest.fixture
def cluster(programs, tmp_path):
    cluster = Cluster(programs, tmp_path)
    yield cluster
    cluster.close()


@pytest.fixture
def pods(namespace, cluster):
    yield Pods(cluster, namespace)
    # The workers need their namespace to stop.
    cluster.close()


@pytest.fixture
def s3(cluster, tmp_path):
    """Starts SeaweedFS with the bucket `files`. Returns the variables that give access to it."""
    ports, folder = free_ports(8), tmp_path / "weed"
    folder.mkdir()
    identity = {"name": "test", "credentials": [{"accessKey": "quorus", "secretKey": "quorus-secret"}], "actions": ["Admin"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    flags = [f"-ip={HOST}", f"-ip.bind={HOST}", "-master.telemetry=false", "-filer", "-s3", "-s3.port.iceberg=0", f"-dir={folder}"]
    flags += ["-master.volumeSizeLimitMB=256", "-volume.max=40", f"-s3.config={folder}/s3.json"]
    for index, part in enumerate(["master", "volume", "filer", "s3"]):
        flags += [f"-{part}.port={ports[2 * index]}", f"-{part}.port.grpc={ports[2 * index + 1]}"]
    server = cluster.spawn("weed", "server", *flags)
    until("the storage answers", lambda: run("curl", "-sw%{http_code}", f"http://{HOST}:{ports[6]}/status", check=False).endswith("200"))
    run("curl", "-fs", "-XPOST", f"http://{HOST}:{ports[4]}/buckets/files/")
    access = {"AWS_ACCESS_KEY_ID": "quorus", "AWS_SECRET_ACCESS_KEY": "quorus-secret", "AWS_ALLOW_HTTP": "true"}
    access["AWS_ENDPOINT_URL"] = f"http://{HOST}:{ports[6]}"
    cluster.environment.update(access, QUORUS_FILES="s3://files/quorus")
    yield access
    server.kill()
    server.wait()
    shutil.rmtree(folder)
    for port in ports[1::2]:
        for left in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):
            left.unlink()


@pytest.fixture(params=["podman", "docker"])
def engine(request, cluster):
    return Engine(cluster, request.param)


@pytest.fixture(params=["podman", "docker", "pods"])
def runtime(request, cluster):
    return request.getfixturevalue("pods") if request.param == "pods" else Engine(cluster, request.param)
