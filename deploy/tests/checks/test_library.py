"""The template quorus/kubectl-apply, with a real API server."""

import json

from support import run
from workers import BUSYBOX

ODD = "--help 'a' \"b\" \\ $(echo c) ${1 + 1} {{.kind}} é日本\n---\nkind: Secret\n"


def pod(command, **fields):
    container = {"name": "main", "image": BUSYBOX, "command": ["sh", "-c", command], "resources": {"requests": {"cpu": "100m"}}, **fields}
    return {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container], "terminationGracePeriodSeconds": 0}}


def deployment(command):
    template = pod(command, readinessProbe={"exec": {"command": ["test", "-f", "/ready"]}, "periodSeconds": 1})
    spec = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}


def test_kubectl_apply_keeps_values_and_waits_for_its_objects(namespace, cluster):
    cluster.serve()
    cluster.worker("exec")

    def start(name, **given):
        given["namespace"] = namespace
        step = {"id": "only", "use": "quorus/kubectl-apply", "with": {key: f"${{input.{key}}}" for key in given}}
        spec = {"defaults": {"retry": {"max_attempts": 1}}, "steps": [step], "output": "${steps.only.output}"}
        file = cluster.folder / f"{name}.yaml"
        file.write_text(json.dumps({"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": name}, "spec": spec}))
        cluster.quorus("start", "-f", file, "--id", name, "--input", json.dumps(given))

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
