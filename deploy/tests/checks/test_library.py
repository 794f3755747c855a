"""The templates quorus/kubectl and quorus/kubectl-apply, with a real API server."""

import json

from support import run, until
from workers import BUSYBOX

ODD = "--help 'a' \"b\" \\ $(echo c) ${1 + 1} {{.kind}} é日本\n---\nkind: Secret\n"
LARGE = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large"}, "data": {"text": "a" * 300_000}}


def pod(command, **fields):
    container = {"name": "main", "image": BUSYBOX, "command": ["sh", "-c", command], "resources": {"requests": {"cpu": "100m"}}, **fields}
    return {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container], "terminationGracePeriodSeconds": 0}}


def deployment(command):
    template = pod(command, readinessProbe={"exec": {"command": ["test", "-f", "/ready"]}, "periodSeconds": 1})
    spec = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}


def failing(naming, command="exit 1"):
    template = pod(command)
    template["spec"]["restartPolicy"] = "Never"
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {naming: "fails"}, "spec": {"backoffLimit": 0, "template": template}}


def adopts_without_the_server(namespace, apply):
    """An object that another tool has made is applied as by `kubectl apply`, so the tool can still change it without a conflict."""
    run("kubectl", "create", "configmap", "adopted", "--namespace", namespace, "--from-literal=a=1")
    apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "adopted"}, "data": {"b": "2"}})
    found = json.loads(run("kubectl", "get", "configmap/adopted", "--namespace", namespace, "--output=json", "--show-managed-fields"))
    assert found["data"] == {"a": "1", "b": "2"}
    assert {manager["operation"] for manager in found["metadata"]["managedFields"]} == {"Update"}


def test_kubectl_apply_keeps_values_and_waits_for_its_objects(namespace, cluster):
    cluster.serve()
    cluster.worker("exec")

    def start(name, **given):
        given["namespace"] = namespace
        step = {"id": "only", "use": "quorus/kubectl-apply", "with": {key: f"${{input.{key}}}" for key in given}}
        spec = {"defaults": {"retry": {"max_attempts": 1}}, "steps": [step], "output": "${steps.only.output}"}
        file = cluster.folder / f"{name}.yaml"
        file.write_text(json.dumps({"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": name}, "spec": spec}))
        cluster.quorus("start", "-f", file, "--id", name, "--input", "-", input=json.dumps(given))

    def applied(name, **given):
        start(name, **given)
        return cluster.end(name, "succeeded")["output"]["objects"]

    def fails(name, expected, **given):
        start(name, **given)
        cluster.end(name, "failed")
        assert expected in cluster.logs(name)

    def get(name):
        return json.loads(run("kubectl", "get", "--namespace", namespace, name, "--output=json"))

    notes = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "notes"}, "data": {"note": ODD}}
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "-a 'b' $(c) é"}}
    items = [notes, role, deployment("sleep 3; touch /ready; sleep 3600")]
    objects = applied("list", manifest={"apiVersion": "v1", "kind": "List", "items": items})
    assert objects == [
        {"kind": item["kind"], "api_version": item["apiVersion"], "namespace": namespace, "name": item["metadata"]["name"]} for item in items
    ]
    assert get("deployment/web")["status"]["readyReplicas"] == 1
    assert get("configmap/notes")["data"] == {"note": ODD}

    template = pod("sleep 2")
    template["spec"]["restartPolicy"] = "Never"
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "once"}, "spec": {"template": template}}
    applied("job", manifest=job, wait_for="condition=Complete")
    assert get("job/once")["status"]["succeeded"] == 1

    space = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}
    objects = applied("text", manifest=f"---\n{json.dumps(space)}\n---\n{json.dumps(deployment('sleep 3600'))}", wait_for="nothing")
    assert [(one["kind"], one["namespace"]) for one in objects] == [("Namespace", ""), ("Deployment", namespace)]
    fails("never-ready", "timed out", manifest=deployment("sleep 3600"), wait_seconds=2)
    fails("context", "--help", manifest=notes, context="--help")
    fails("invalid", "is invalid", manifest={**notes, "metadata": {"name": "--all"}})
    fails("failed-job", "has failed: Job has reached the specified backoff limit", manifest=failing("name"), wait_for="condition=Complete")
    fails("generated", "use quorus/kubectl with `action: create`", manifest=failing("generateName"))
    applied("large", manifest=LARGE)
    assert get("configmap/large")["data"] == LARGE["data"]
    applied("small-again", manifest={**LARGE, "data": {"other": "b"}})
    assert get("configmap/large")["data"] == {"other": "b"}
    applied("large-again", manifest=LARGE)
    applied("small-in-list", manifest={"apiVersion": "v1", "kind": "List", "items": [notes, {**LARGE, "data": {"third": "c"}}]})
    assert get("configmap/large")["data"] == {"third": "c"}
    adopts_without_the_server(namespace, lambda manifest: applied("adopted", manifest=manifest))


def test_kubectl_acts_once_and_waits_for_a_condition(namespace, cluster):
    cluster.serve()
    cluster.worker("exec", "--concurrency=4")

    def start(name, **given):
        given["namespace"] = namespace
        step = {"id": "only", "use": "quorus/kubectl", "with": {key: f"${{input.{key}}}" for key in given}}
        workflow = {"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": name}, "spec": {"steps": [step], "output": "${steps.only.output}"}}
        (cluster.folder / f"{name}.yaml").write_text(json.dumps(workflow))
        cluster.quorus("start", "-f", cluster.folder / f"{name}.yaml", "--id", name, "--input", "-", input=json.dumps(given))

    def done(name, **given):
        start(name, **given)
        return cluster.end(name, "succeeded")["output"]

    def failure(name, **given):
        start(name, **given)
        return cluster.failure(name)

    def jobs():
        return run("kubectl", "get", "--namespace", namespace, "jobs", "--output=name").split()

    ends = {"action": "create", "until": "status.succeeded > 0", "fail_if": "status.failed > 0"}
    assert failure("misspelt", manifest=failing("name"), **ends | {"until": "state.done"})["type"] == "InvalidInput"
    assert failure("bad-path", manifest=failing("name"), values={"a": "{.status["}, **ends)["type"] == "InvalidInput"
    assert not jobs()
    assert failure("failed", manifest=failing("generateName"), **ends)["type"] == "ObjectFailed"
    assert len(jobs()) == 1
    output = done("job", manifest=failing("generateName", "true"), values={"count": "{.status.succeeded}"}, **ends)
    assert (output["values"], output["object"]["status"]["succeeded"]) == ({"count": "1"}, 1)
    assert f"job.batch/{output['objects'][0]['name']}" in jobs()

    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}, "stringData": {"key": "hidden"}}
    assert "aGlkZGVu" not in json.dumps(done("secret", action="apply", manifest=secret))
    assert done("large", action="apply", manifest=LARGE)["object"]["data"] == LARGE["data"]
    small = done("small-again", action="apply", manifest={**LARGE, "data": {"other": "3"}})["object"]
    assert small["data"] == {"other": "3"} and "managedFields" not in small["metadata"]
    adopts_without_the_server(namespace, lambda manifest: done("adopted", action="apply", manifest=manifest))
    assert failure("no-number", action="get", arguments=["configmap", "large"], fail_if="data.other > 0")["type"] == "InvalidInput"
    both = {"apiVersion": "v1", "kind": "List", "items": [failing("generateName", "sleep 600"), failing("generateName")]}
    assert failure("second-fails", manifest=both, **ends)["type"] == "ObjectFailed"
    patch = [{"op": "move", "from": "/data/other", "path": "/data/text"}, {"op": "replace", "path": "/data/text", "value": ODD}]
    assert done("patch", action="patch", patch_type="json", arguments=["configmap", "large"], manifest=patch)["object"]["data"] == {"text": ODD}
    assert failure("late", action="get", arguments=["secret", "login"], until="has(status.ready)", within="3s")["type"] == "QuorusStepTimeout"
    start("deleted", action="get", arguments=["configmap", "large"], until="data.text == 'never'")
    until("it waits", lambda: "`until` is false" in cluster.logs("deleted"))
    for name in ["delete", "delete-again"]:
        done(name, action="delete", arguments=["configmap", "large"])
    assert cluster.failure("deleted")["type"] == "ObjectMissing"
    start("replaced", action="get", arguments=["configmap", "adopted"], until="data.a == 'new'")
    until("it waits", lambda: "`until` is false" in cluster.logs("replaced"))
    other = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "adopted"}, "data": {"a": "new"}}
    run("kubectl", "replace", "--force", "--namespace", namespace, "--filename=-", input=json.dumps(other))
    assert cluster.failure("replaced")["type"] == "ObjectMissing"


def test_the_templates_for_kubectl_work_with_encrypted_outputs(namespace, cluster, tmp_path):
    cluster.serve()
    (tmp_path / "keys").write_text("k1:" + run("openssl", "rand", "-base64", "32"))
    (tmp_path / "keys").chmod(0o600)
    cluster.worker("exec", "--keys", tmp_path / "keys", "--encrypt=stdout,stderr,json,results.object,results.values")
    notes = {"namespace": namespace, "manifest": {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "notes"}, "data": {"a": "b"}}}
    steps = [
        {"id": "apply", "use": "quorus/kubectl-apply", "with": notes},
        {"id": "get", "needs": ["apply"], "use": "quorus/kubectl", "with": {**notes, "action": "get"}},
        {"id": "wait", "needs": ["apply"], "use": "quorus/kubectl", "with": {**notes, "action": "get", "until": "data.a == 'b'"}},
    ]
    cluster.start_steps("encrypted", steps, ["${steps.get.output.object}", "${steps.wait.output.object}"])
    assert [type(value) for value in cluster.end("encrypted", "succeeded")["output"]] == [str, str]
