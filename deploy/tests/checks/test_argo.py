"""The definitions in deploy/tests/argo are imported, and run as pods.

The annotation `expect` of a definition has the `input` of its run, and what Argo's documentation and source say of the result: its
`status`, members of its `output`, and texts that are `logged` or `not_logged`.
"""

import json
import re

import pytest
from support import ROOT, run, until
from workers import BUSYBOX, ENDED, HOST, create, free_ports

EXPECTED = re.compile(r"^  name: (\S+)\n  annotations:\n    expect: '(.*)'$", re.MULTILINE)
# Serves the current folder. Below /private, it serves the same after a login.
SERVER = """
import base64, http.server, sys
class Files(http.server.SimpleHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/private/") and self.headers["Authorization"] != "Basic " + base64.b64encode(b"ada:a $b").decode():
            self.send_response(401)
            self.send_header("WWW-Authenticate", "Basic")
            return self.end_headers()
        self.path = self.path.removeprefix("/private")
        super().do_GET()
http.server.ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Files).serve_forever()
"""
REPOSITORY = """git init -q --initial-branch=main work; cd work
commit() { echo $1 >version; git add version; git -c user.name=a -c user.email=a@example.org commit -qm $1; }
commit first; git branch release; commit tagged; git tag v1; commit second
git clone -q --bare . ../shop.git; git -C ../shop.git update-server-info"""


def prepare(pods, s3, folder):
    """Makes the objects that the definitions name."""
    create(pods.namespace, "Secret", "units", stringData={"unit": "boxes"})
    create(pods.namespace, "Secret", "s3", stringData=s3)
    create(pods.namespace, "Secret", "artifact-repository", stringData={**s3, "S3_BUCKET": "files"})
    create(pods.namespace, "Secret", "git", stringData={"user": "ada\n", "password": "a $b"})
    run("sh", "-ec", REPOSITORY, cwd=folder)
    create(pods.namespace, "ServiceAccount", "robot")
    pods.kubectl("create", "role", "robot", "--verb=create,get,patch,delete", "--resource=jobs,configmaps")
    pods.kubectl("create", "rolebinding", "robot", "--role=robot", f"--serviceaccount={pods.namespace}:robot")
    (folder / "given").write_text("on the claim")
    folder.chmod(0o777)
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": pods.namespace}
    create(pods.namespace, "PersistentVolume", pods.namespace, spec={**common, "capacity": {"storage": "1Mi"}, "hostPath": {"path": str(folder)}})
    create(pods.namespace, "PersistentVolumeClaim", "data-north", spec={**common, "resources": {"requests": {"storage": "1Mi"}}})


@pytest.mark.timeout(1800)
def test_imported_definitions_have_the_results_of_argo(cluster, pods, s3, image, tmp_path):
    served, (port,) = tmp_path / "served", free_ports(1)
    served.mkdir()
    (served / "page.txt").write_text("served")
    cluster.spawn("env", "--chdir", served, "python3", "-c", SERVER, HOST, port)
    cluster.environment["QUORUS_HTTP_ALLOW_PRIVATE"] = f"{HOST}/32"
    cluster.serve()
    prepare(pods, s3, served)
    text = "".join(file.read_text() for file in sorted((ROOT / "deploy/tests/argo").glob("*.yaml")))
    for word, value in {"IMAGE": BUSYBOX, "SERVER": f"http://{HOST}:{port}", "ENDPOINT": s3["AWS_ENDPOINT_URL"].removeprefix("http://")}.items():
        text = text.replace(word, value)
    imported = json.loads(cluster.quorus("import", "argo", "-", "--to", tmp_path / "to", "--quorus-image", image, "-o", "json", input=text, check=False))
    assert [obstacle["message"] for one in imported["documents"] for obstacle in one.get("obstacles", [])] == ["`daemon` can't be converted"]
    cluster.quorus("apply", "-f", tmp_path / "to/definitions")
    pods.worker("--files-image", image, "--files-secret=s3", "--profiles", tmp_path / "to/profiles")
    cluster.worker("exec")

    expected = {name: json.loads(written.replace("''", "'")) for name, written in EXPECTED.findall(text)}
    assert len(expected) == text.count("    expect: ") >= 20
    for name in sorted(expected, key=lambda name: (name == "given-file", name != "no-command")):
        given = expected[name].pop("input", {})
        if name == "given-file":
            given["file_file"] = cluster.end("no-command", "succeeded", 900)["output"]["folder_file"]
        cluster.quorus("start", name, "--id", name, "--input", json.dumps(given))

    wrong = {}
    for name, wanted in expected.items():
        until(f"the run {name} ends", lambda name=name: cluster.describe(name)["status"] in ENDED, 900)
        ended, log = cluster.describe(name), cluster.logs(name)
        found = {
            "status": ended["status"],
            "output": {member: (ended.get("output") or {}).get(member) for member in wanted.get("output", {})},
            "logged": [line for line in wanted.get("logged", []) if line in log],
            "not_logged": [line for line in wanted.get("not_logged", []) if line not in log],
        }
        if found != {"status": "succeeded", "output": {}, "logged": [], "not_logged": [], **wanted}:
            wrong[name] = (found, ended.get("failure"), log)
    assert not wrong, json.dumps(wrong, indent=1)
    assert run("kubectl", "get", "jobs", "--namespace", pods.namespace, "--output=name").count("/bad-") == 2
