"""Pods on a cluster with quotas, webhooks, many steps and a machine that is lost."""

import json
import os
import ssl
import threading
import time
from base64 import b64encode
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from support import ROOT, run, until
from workers import BUSYBOX, COUNT, HOST, counted_once, create, script

CONTROL = ROOT / "deploy/tests/sandbox/control.sh"
AGAIN = {"max_attempts": 3, "initial_interval": "1ms"}


class Webhook:
    """An admission webhook for the pods of a namespace. It denies those whose name has `denied`. Calls fail while it is down."""

    def __init__(self, namespace, folder, operations):
        key, certificate = folder / "webhook.key", folder / "webhook.crt"
        subject = ["-subj", "/CN=webhook", "-addext", f"subjectAltName=IP:{HOST}"]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *subject, "-keyout", key, "-out", certificate)
        self.name, self.is_down, self.calls = namespace, False, 0
        webhook = self

        class Review(BaseHTTPRequestHandler):
            def do_POST(self):
                review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                webhook.calls += 1
                if webhook.is_down:
                    return self.connection.close()
                request = review.pop("request")
                status = {"message": "\n\nresource was blocked\n\nrequire-team:\n  check: a label is missing\n"}
                review["response"] = {"uid": request["uid"], "allowed": "denied" not in request["name"], "status": status}
                body = json.dumps(review).encode()
                self.send_response(200)
                self.send_header("Content-Type", "application/json")
                self.end_headers()
                return self.wfile.write(body)

            def log_message(self, *_):
                pass

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, key)
        self.server = ThreadingHTTPServer((HOST, 0), Review)
        self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        hook = {
            "name": "pods.example.org",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "clientConfig": {"url": f"https://{HOST}:{self.server.server_port}", "caBundle": b64encode(certificate.read_bytes()).decode()},
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": operations}],
        }
        create(namespace, "ValidatingWebhookConfiguration", self.name, "admissionregistration.k8s.io/v1", webhooks=[hook])
        sample = ["kubectl", "--namespace", namespace, "run", "sample", "--image=sample", "--dry-run=server"]
        until("the webhook is called", lambda: run(*sample) and self.calls)

    def close(self):
        run("kubectl", "delete", "validatingwebhookconfiguration", self.name)
        self.server.shutdown()


@pytest.fixture
def webhook(pods, tmp_path):
    webhook = Webhook(pods.namespace, tmp_path, ["CREATE", "UPDATE"])
    yield webhook
    webhook.close()


@pytest.fixture
def far(kubernetes):
    """The name of a second machine. Only pods that tolerate it run there."""
    run(CONTROL, "add-machine")
    yield "far"
    run(CONTROL, "remove-machine")


def objects(pods):
    return json.loads(pods.kubectl("get", "pods", "--selector=quorus/key", "--output=json"))["items"]


def pod_of(pods, run_id):
    return next((pod for pod in objects(pods) if pod["metadata"]["annotations"]["quorus/run"] == run_id), None)


def profiles(folder, **written):
    (folder / "profiles").mkdir()
    for name, profile in written.items():
        (folder / f"profiles/{name}.yaml").write_text(json.dumps(profile))
    return ["--profiles", folder / "profiles"]


def test_a_game_day_with_a_webhook_that_is_down_a_restarted_api_server_and_a_lost_machine(cluster, pods, webhook, far, tmp_path):
    cluster.serve()
    pods.allow("pods", "watch")
    toleration = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5}
    soon = [{"key": f"node.kubernetes.io/{why}", **toleration} for why in ["unreachable", "not-ready"]]
    prefers = {"weight": 100, "preference": {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [far]}]}}
    spec = {"tolerations": [{"key": far, "operator": "Exists"}, *soon]}
    spec["affinity"] = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [prefers]}}
    pods.worker(*profiles(tmp_path, far={"namespaces": ["*"], "pod": {"spec": spec}}))
    # This one has no pods of its own, and sees claims that don't change.
    pods.worker("--queue=idle")
    cluster.start("near", {"command": COUNT}, retry=AGAIN)
    cluster.start("moves", {"command": COUNT, "profiles": ["far"]}, retry=AGAIN)
    for name in ["near", "moves"]:
        cluster.until_logged(name, "line 2.")
    before = {pod["metadata"]["uid"]: pod["spec"]["nodeName"] for pod in objects(pods)}
    assert sorted(before.values()) == [far, "sandbox"]

    def are_unharmed():
        return {pod["metadata"]["uid"] for pod in objects(pods) if "deletionTimestamp" not in pod["metadata"]} >= set(before)

    webhook.is_down = True
    cluster.start("meanwhile", {"command": ["true"]})
    # This is the fault: more than twice as long as a claim lasts.
    time.sleep(120)
    webhook.is_down = False
    cluster.end("meanwhile", "succeeded")
    assert are_unharmed() and "claims on pods can't be renewed" in (tmp_path / "process-1.log").read_text()

    run(CONTROL, "restart-api-server")
    cluster.start("after", {"command": ["true"]})
    cluster.end("after", "succeeded")
    assert are_unharmed()

    run(CONTROL, "cut-machine")
    until("the step has moved", lambda: cluster.logs("moves").count("execution ") == 2, 400)
    assert pod_of(pods, "moves")["spec"]["nodeName"] == "sandbox"
    for pod in objects(pods):
        pods.kubectl("exec", pod["metadata"]["name"], "--", "kill", "-USR1", "1", check=False)
    for name, attempts in [("near", 1), ("moves", 2)]:
        counted_once(cluster.end(name, "succeeded")["output"]["stdout"])
        events = json.loads(cluster.quorus("runs", "history", name, "-o", "json"))["events"]
        turns = [event["type"] for event in events if event["type"] in ["step_leased", "attempt_ended"]]
        assert turns == ["step_leased", "attempt_ended"] * attempts, events
    assert "has not confirmed the end" in cluster.quorus("runs", "history", "moves", "-o", "json")


def test_one_worker_follows_five_hundred_pods_with_few_processes_and_renews_each_claim(cluster, pods, tmp_path):
    cluster.serve()
    pods.allow("pods", "watch")
    (tmp_path / "template.yaml").write_text("spec: {schedulerName: none}")
    worker = pods.worker("--template", tmp_path / "template.yaml", concurrency=500)
    step = {"id": "one", "task": {"type": "quorus.container"}, "with": {"image": BUSYBOX}}
    cluster.start_steps("many", [{"id": "only", "for_each": {"in": "${range(500)}", "max_parallel": 500, "steps": [step]}}])

    def claims():
        listed = pods.kubectl("get", "pods", '--output=jsonpath={range .items[*]}{.metadata.uid} {.metadata.annotations.quorus/claim}{"\\n"}{end}')
        return dict(line.split() for line in listed.splitlines())

    until("there are 500 pods", lambda: len(claims()) == 500, 400)
    first, seen = claims(), {}
    for _ in range(8):
        # A claim that is older may end before the lease of a worker that dies.
        time.sleep(10)
        now = claims()
        assert now.keys() == first.keys() and not now.items() & seen.items()
        seen = now
    children = [Path(task, "children").read_text().split() for task in Path(f"/proc/{worker.pid}/task").iterdir()]
    assert sum(map(len, children)) == 1
    cluster.quorus("runs", "terminate", "many")
    until("the pods are gone", lambda: not claims(), 300)


def test_profiles_give_steps_their_accounts_and_volumes(cluster, pods, tmp_path):
    cluster.serve()
    written = {}
    for name in ["reader", "writer"]:
        create(pods.namespace, "ServiceAccount", name)
        create(pods.namespace, "ConfigMap", name, data={"name": name})
        spec = {"serviceAccountName": name, "automountServiceAccountToken": True, "volumes": [{"name": "data", "configMap": {"name": name}}]}
        spec["containers"] = [{"name": "step", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]
        written[name] = {"namespaces": ["default"], "pod": {"spec": spec}}
    sidecar = {"name": "web", "image": BUSYBOX, "restartPolicy": "Always", "command": ["httpd", "-f", "-p", "8080", "-h", "/etc"]}
    sidecar["startupProbe"] = {"tcpSocket": {"port": 8080}, "periodSeconds": 1, "failureThreshold": 60}
    written["web"] = {"namespaces": ["*"], "pod": {"spec": {"initContainers": [sidecar]}}}
    flags = profiles(tmp_path, **written)
    pods.worker(*flags)
    cluster.environment["QUORUS_NAMESPACE"] = "other"
    cluster.start("refused", {"command": ["true"], "profiles": ["writer"]})
    assert cluster.failure("refused")["type"] == "ProfileNotAllowed" and pods.created() == 0
    del cluster.environment["QUORUS_NAMESPACE"]

    who = "cat /data/name; wget -qO /dev/null 127.0.0.1:8080/hosts && cut -d . -f 2 /var/run/secrets/kubernetes.io/serviceaccount/token | base64 -d 2>&-"
    for name in ["reader", "writer"]:
        cluster.start(name, {"command": f"{who}; true", "profiles": [name, "web"], "cpu": {"request": 0.05, "limit": 1}})
    for name in ["reader", "writer"]:
        said = cluster.end(name, "succeeded")["output"]["stdout"]
        assert said.startswith(name) and f'"serviceaccount":{{"name":"{name}"' in said, said

    (tmp_path / "profiles/broken.yaml").write_text("{namespaces: [a], pod: {spec: {serviceAccountName: missing}}}")
    assert pods.worker(*flags).wait() == 1
    assert "the profile `broken`" in (tmp_path / "process-2.log").read_text()


def test_profiles_loosen_neither_each_other_nor_the_template(cluster, pods, far, tmp_path):
    def only(key, operator, *values):
        terms = [{"matchExpressions": [{"key": key, "operator": operator, "values": values}]}]
        return {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}}

    cluster.serve()
    host = "kubernetes.io/hostname"
    specs = {"far": only(host, "In", far), "near": only(host, "In", "sandbox"), "other": only(host, "In", "other")}
    specs["unzoned"] = only("topology.kubernetes.io/zone", "DoesNotExist")
    template = {"spec": {**only(host, "In", far, "sandbox"), "tolerations": [{"key": far, "operator": "Exists"}]}}
    (tmp_path / "template.json").write_text(json.dumps(template))
    written = {name: {"namespaces": ["*"], "pod": {"spec": spec}} for name, spec in specs.items()}
    pods.worker("--template", tmp_path / "template.json", "--start-timeout=60s", *profiles(tmp_path, **written))
    for name, chosen, machine in [("both", ["near", "far", "unzoned"], far), ("within", ["other", "near"], "sandbox")]:
        cluster.start(name, {"command": COUNT, "profiles": chosen})
        cluster.until_logged(name, "line 2.")
        assert pod_of(pods, name)["spec"]["nodeName"] == machine
        cluster.quorus("runs", "terminate", name)
    cluster.start("beyond", {"command": ["true"], "profiles": ["other"]})
    cluster.start("neither", {"command": ["true"], "profiles": ["near", "unzoned"]})
    assert cluster.failure("beyond")["type"] == "ProfileNotAllowed"
    assert "didn't match Pod's node affinity" in cluster.failure("neither")["message"]
    until("nothing is left", lambda: not pods.all())


def test_with_strict_placement_no_profile_replaces_the_selector_of_the_template(cluster, pods, far, tmp_path):
    cluster.serve()
    host = "kubernetes.io/hostname"
    specs = {"far": {"nodeSelector": {host: far}}, "linux": {"nodeSelector": {"kubernetes.io/os": "linux"}}}
    specs |= {"named-far": {"nodeName": far}, "named-near": {"nodeName": "sandbox"}, "named-gone": {"nodeName": "gone"}}
    template = {"spec": {"nodeSelector": {host: "sandbox"}, "tolerations": [{"key": far, "operator": "Exists"}]}}
    (tmp_path / "template.json").write_text(json.dumps(template))
    written = {name: {"namespaces": ["*"], "pod": {"spec": spec}} for name, spec in specs.items()}
    pods.worker("--template", tmp_path / "template.json", "--strict-placement", *profiles(tmp_path, **written))
    for name in specs:
        cluster.start(name, {"command": ["true"], "profiles": [name]})
    assert cluster.failure("far")["type"] == "ProfileNotAllowed"
    refused = cluster.failure("named-far")
    assert refused["type"] == "Evicted"
    assert "NodeAffinity" in refused["message"]
    cluster.until_logged("named-gone", "waits: the machine `gone` of its `nodeName` has not accepted it yet")
    cluster.quorus("runs", "terminate", "named-gone")
    for name in ["linux", "named-near"]:
        cluster.end(name, "succeeded")
    until("nothing is left", lambda: not pods.all())


def test_a_profile_can_have_privileges_an_octal_mode_and_a_smaller_limit(cluster, pods, tmp_path):
    cluster.serve()
    create(pods.namespace, "Secret", "key", stringData={"key": "a"})
    flags = profiles(tmp_path)
    # The sandbox allows no privileged pod. Kubernetes has the same rule for this capability. No step uses the profile.
    (tmp_path / "profiles/admin.yaml").write_text(
        "{namespaces: ['*'], pod: {spec: {containers: [{name: step, securityContext: {capabilities: {add: [CAP_SYS_ADMIN]}}}]}}}"
    )
    step = "{name: step, volumeMounts: [{name: key, mountPath: /key}], resources: {limits: {memory: 64Mi}}}"
    spec = f"volumes: [{{name: key, secret: {{secretName: key, defaultMode: 0400}}}}], containers: [{step}]"
    (tmp_path / "profiles/key.yaml").write_text(f"{{namespaces: ['*'], pod: {{spec: {{{spec}}}}}}}")
    pods.worker("--max-memory=8GiB", *flags)
    cluster.start("small", {"command": f"stat -Lc 'mode %a' /key/key; {COUNT}", "profiles": ["key"]})
    cluster.until_logged("small", "mode 400")
    assert pod_of(pods, "small")["spec"]["containers"][0]["resources"]["limits"] == {"memory": str(64 << 20)}
    cluster.quorus("runs", "terminate", "small")


@pytest.mark.parametrize("may_list_events", [True, False])
def test_a_pod_that_lacks_a_volume_says_so_if_the_role_allows_it(cluster, pods, tmp_path, may_list_events):
    cluster.serve()
    if may_list_events:
        pods.allow("events", "list")
    spec = {"volumes": [{"name": "data", "configMap": {"name": "absent"}}]}
    spec["containers"] = [{"name": "step", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]
    pods.worker("--start-timeout=30s", *profiles(tmp_path, data={"namespaces": ["*"], "pod": {"spec": spec}}))
    cluster.start("waits", {"command": ["true"], "profiles": ["data"]})
    failure = cluster.failure("waits")
    cause = 'configmap "absent" not found' if may_list_events else "it may still be pulling its image"
    assert failure["type"] == "ContainerNotStarted" and cause in failure["message"], failure
    assert ("may not list events" in (tmp_path / "process-1.log").read_text()) != may_list_events
    until("nothing is left", lambda: not pods.all())


def test_a_pod_that_a_webhook_denies_fails_at_once_with_the_whole_reason(cluster, pods, webhook, tmp_path):
    cluster.serve()
    pods.worker()
    step = {"id": "denied", "task": {"type": "quorus.container"}, "with": {"image": BUSYBOX}, "retry": {"max_attempts": 1}}
    cluster.start_steps("denied", [step], "1")
    message = cluster.end("denied", "failed", 60)["failure"]["message"]
    assert "denied the request: resource was blocked require-team: check: a label is missing" in message
    wrong = {"dnsPolicy": "a", "hostname": "A B", "subdomain": "A B", "activeDeadlineSeconds": 0}
    (tmp_path / "template.json").write_text(json.dumps({"spec": wrong}))
    assert pods.worker("--template", tmp_path / "template.json").wait() == 1


def test_a_pod_with_copies_fits_a_quota(cluster, pods, image):
    cluster.serve()
    pods.kubectl("delete", "limitrange", "cpu")
    hard = {f"{kind}.{name}": amount for kind in ["requests", "limits"] for name, amount in [("cpu", "4"), ("memory", "4Gi")]}
    create(pods.namespace, "ResourceQuota", "all", spec={"hard": hard})
    pods.worker("--files-image", image)
    cluster.start("fits", {"command": "echo 1 >$QUORUS_RESULTS/a", "results": {"a": {}}, "cpu": 0.2, "memory": "32MiB"})
    assert cluster.end("fits", "succeeded")["output"]["results"] == {"a": "1"}


def test_a_log_that_the_kubelet_has_lost_is_no_output(cluster, pods, tmp_path):
    cluster.serve()
    worker = pods.worker("--keep-running")
    cluster.start("gone", {"command": COUNT})
    cluster.until_logged("gone", "line 2.")
    worker.terminate()
    worker.wait()
    pods.finish()
    until("the pod has ended", lambda: pod_of(pods, "gone")["status"]["phase"] == "Succeeded")
    (log,) = Path("/var/log/pods").glob(f"{pods.namespace}_*/step/0.log")
    log.unlink()
    assert pods.kubectl("logs", pods.pod()), "the kubelet answers with its error, as if that were the log"
    pods.worker("--keep-running")
    cluster.end("gone", "failed")
    output = cluster.step("gone")["output"]
    assert (output["stdout"], output["stdout_truncated"]) == ("", True), output


def test_a_drain_waits_for_a_step_unless_it_is_forced(cluster, pods):
    cluster.serve()
    pods.worker()
    cluster.start("drained", {"command": COUNT})
    cluster.until_logged("drained", "line 2.")
    drain = ["kubectl", "drain", "sandbox", "--pod-selector=quorus/key", "--delete-emptydir-data"]
    try:
        assert "declare no controller" in run("sh", "-c", '! "$@" 2>&1', "sh", *drain)
        run(*drain, "--force")
    finally:
        run("kubectl", "uncordon", "sandbox")
    assert cluster.failure("drained")["type"] == "Evicted"


def test_a_worker_goes_on_if_its_connection_is_killed_and_its_plugin_is_asked_again(cluster, pods, tmp_path):
    cluster.serve()
    plugin = tmp_path / "plugin"
    script(plugin, f"echo >>{tmp_path}/asked\n" + plugin.read_text())
    worker = pods.worker()
    cluster.start("long", {"command": COUNT})
    cluster.until_logged("long", "line 2.")
    asked = (tmp_path / "asked").read_text()
    run("kill", "-KILL", run("pgrep", "--parent", worker.pid))
    cluster.until_logged("long", "line 30.")
    pods.finish()
    counted_once(cluster.end("long", "succeeded")["output"]["stdout"])
    assert (tmp_path / "asked").read_text() != asked


def test_certificates_that_kubectl_takes_work_and_a_stranger_is_refused(cluster, pods, tmp_path):
    authority = Path(os.environ["QUORUS_SANDBOX"], "kubernetes")
    key, request, certificate = (tmp_path / name for name in ["user.key", "user.csr", "user.crt"])
    run("openssl", "req", "-newkey", "rsa:2048", "-nodes", "-subj", "/O=system:masters/CN=ada", "-keyout", key, "-out", request)
    run("openssl", "x509", "-req", "-in", request, "-CA", authority / "api.crt", "-CAkey", authority / "api.key", "-out", certificate)
    assert "Version: 1" in run("openssl", "x509", "-text", "-in", certificate)
    config = json.loads(pods.kubeconfig.read_text())
    server = config["clusters"][0]["cluster"]
    server["tls-server-name"] = "self-signed"
    cluster.serve()
    for queue, user in [("token", config["users"][0]["user"]), ("old", {"client-certificate": str(certificate), "client-key": str(key)})]:
        config["users"][0]["user"] = user
        pods.kubeconfig = tmp_path / queue
        pods.kubeconfig.write_text(json.dumps(config))
        pods.worker("--queue", queue)
        cluster.start(queue, {"command": ["true"]}, task={"type": "quorus.container", "queue": queue})
        cluster.end(queue, "succeeded")

    run("openssl", "req", "-x509", "-key", key, "-subj", "/CN=authority", "-out", tmp_path / "other.crt")
    server["certificate-authority-data"] = b64encode((tmp_path / "other.crt").read_bytes()).decode()
    pods.kubeconfig.write_text(json.dumps(config))
    assert pods.worker().wait() == 1 and "certificate" in (tmp_path / "process-3.log").read_text()


def test_a_pod_that_fails_keeps_its_report(cluster, pods, image, tmp_path):
    cluster.serve()
    storage = tmp_path / "files"
    storage.mkdir()
    storage.chmod(0o777)
    files = {"name": "files", "volumeMounts": [{"name": "storage", "mountPath": str(storage)}]}
    template = {"spec": {"volumes": [{"name": "storage", "hostPath": {"path": str(storage)}}], "containers": [files]}}
    (tmp_path / "template.json").write_text(json.dumps(template))
    pods.worker("--template", tmp_path / "template.json", "--files-image", image, "--files", storage)
    for name, code in [("fails", 1), ("passes", 0)]:
        cluster.start(name, {"command": f"echo {name} >$QUORUS_OUT/report; exit {code}", "files": {"out": ["report"]}})
    failure = cluster.failure("fails")
    assert failure["type"] == "ExitCode" and failure["details"]["files"]["report"]["bytes"] == 6, failure
    cluster.end("passes", "succeeded")
    until("nothing is left", lambda: not pods.all())
    assert sorted(report.read_text() for report in storage.rglob("report")) == ["fails\n", "passes\n"]
