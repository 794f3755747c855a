"""Pulls from a real registry on loopback, which asks for a login."""

import json
from base64 import b64encode

import pytest
from support import run, until
from workers import BUSYBOX, create, free_ports

USER, PASSWORD = "ada", "right"
# The registry takes only bcrypt, which Python lacks. This is PASSWORD.
HASH = "$2b$05$abcdefghijklmnopqrstuu8xaCxxL82bnl.UY74PMksDxIJShppPC"


@pytest.fixture
def registry(cluster, tmp_path):
    """The address of a registry that has the image `team/busybox:1`. Its port is new, so no machine has an image of that name."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    (tmp_path / "users").write_text(f"{USER}:{HASH}\n")
    settings = {
        "version": "0.1",
        "http": {"addr": address},
        "storage": {"filesystem": {"rootdirectory": str(tmp_path / "registry")}},
        "auth": {"htpasswd": {"realm": "test", "path": str(tmp_path / "users")}},
    }
    (tmp_path / "registry.yaml").write_text(json.dumps(settings))
    cluster.spawn("docker-registry", "serve", tmp_path / "registry.yaml")
    until("the registry answers", lambda: run("curl", "-fsu", f"{USER}:{PASSWORD}", f"http://{address}/v2/", check=False))
    run("podman", "push", "--tls-verify=false", f"--creds={USER}:{PASSWORD}", BUSYBOX, f"docker://{address}/team/busybox:1")
    return address


def start_worker(runtime, registry, password, folder):
    """Starts a worker with this password, for the queue of the same name."""
    login = json.dumps({"auths": {registry: {"auth": b64encode(f"{USER}:{password}".encode()).decode()}}})
    flags = [f"--queue={password}", f"--allow-image={registry}/*"]
    folder.mkdir()
    if runtime.is_pods:
        create(runtime.namespace, "Secret", password, type="kubernetes.io/dockerconfigjson", stringData={".dockerconfigjson": login})
        (folder / "template.json").write_text(json.dumps({"spec": {"imagePullSecrets": [{"name": password}]}}))
        runtime.worker(*flags, "--template", folder / "template.json")
    else:
        (folder / "config.json").write_text(login)
        # Docker and containerd use plain HTTP on loopback by themselves.
        (folder / "registries.conf").write_text(f'[[registry]]\nlocation = "{registry}"\ninsecure = true\n')
        podman = {"REGISTRY_AUTH_FILE": str(folder / "config.json"), "CONTAINERS_REGISTRIES_CONF": str(folder / "registries.conf")}
        runtime.worker(*flags, DOCKER_CONFIG=str(folder), **podman)


def test_an_image_is_pulled_with_a_login_and_a_wrong_login_is_named(cluster, runtime, registry, tmp_path):
    cluster.serve()
    for password in ["wrong", PASSWORD]:
        start_worker(runtime, registry, password, tmp_path / password)

    def start(name, password, tag):
        given = {"image": f"{registry}/team/busybox:{tag}", "command": ["echo", "pulled"]}
        cluster.start(name, given, task={"type": "quorus.container", "queue": password})

    # The failures come first: an image that the machine has is not pulled again.
    for name, password, tag, causes in [("refused", "wrong", 1, ["unauthorized"]), ("missing", PASSWORD, 2, ["not found", "manifest unknown"])]:
        start(name, password, tag)
        failure = cluster.failure(name)
        assert failure["type"] == "ImageUnavailable" and any(cause in failure["message"].lower() for cause in causes), failure
    start("pulled", PASSWORD, 1)
    assert cluster.end("pulled", "succeeded")["output"]["stdout"] == "pulled\n"
    until("nothing is left", lambda: not runtime.all())
