"""Checks of the rendered chart. They need no Kubernetes; scripts/chart.sh runs them."""

import base64
import json
import re
import subprocess
import tomllib
from pathlib import Path

import pytest
import yaml

CHART = Path(__file__).parent / "quorus"
ROOT = Path(__file__).parents[2]
POD_WORKERS = {"kind": "pod", "pods": {"namespace": "steps", "allowImages": ["busybox"]}}
EVERYTHING = {
    "nodes": {"replicas": 5, "spread": "required", "podLabels": {"team": "a"}, "tolerations": [{"operator": "Exists"}]},
    "workers": {"build": {"queues": ["build", "test"]}, "steps": POD_WORKERS},
    "files": {"url": "s3://files/quorus", "secret": "files"},
    "backup": {"to": "s3://backups/quorus", "secret": "backups"},
    "monitoring": {"podMonitor": True, "rules": True, "runbookUrl": "https://wiki.example.org/quorus/"},
}


def helm(values, *command):
    return subprocess.run(["helm", *command, "--values", "-"], input=json.dumps(values), capture_output=True, text=True, check=False)


def render(values):
    """The objects of the release `quorus`, by `KIND/NAME`."""
    done = helm(values, "template", "quorus", CHART, "--namespace", "flows")
    assert done.returncode == 0, done.stderr
    return {f"{found['kind']}/{found['metadata']['name']}": found for found in yaml.safe_load_all(done.stdout) if found}


def pod_of(found):
    return found["spec"]["template"]["spec"]


def args_of(found):
    return pod_of(found)["containers"][0]["args"]


@pytest.fixture(scope="module")
def default():
    return render({})


@pytest.fixture(scope="module")
def everything():
    return render(EVERYTHING)


def test_helm_finds_no_mistake():
    done = helm(EVERYTHING, "lint", "--strict", CHART)
    assert done.returncode == 0, done.stdout


def test_the_chart_has_the_version_of_the_programs():
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == version


def test_all_nodes_have_one_command_line_that_lists_each_of_them(everything):
    nodes = everything["StatefulSet/quorus"]
    addresses = [f"quorus-{ordinal}.quorus-nodes.flows.svc.cluster.local:7401" for ordinal in range(5)]
    assert {"--init=true", "--join=" + ",".join(addresses), "--advertise=" + addresses[0].replace("quorus-0", "$(POD)")} <= set(
        args_of(nodes)
    )
    assert nodes["spec"]["podManagementPolicy"] == "Parallel"
    assert everything["Service/" + nodes["spec"]["serviceName"]]["spec"]["publishNotReadyAddresses"]
    assert pod_of(nodes)["containers"][0]["readinessProbe"]["httpGet"]["path"] == "/readyz?replicas"


def test_nodes_are_spread_over_zones_and_machines_and_evicted_one_at_a_time(default, everything):
    for objects, otherwise in ((default, "ScheduleAnyway"), (everything, "DoNotSchedule")):
        nodes = objects["StatefulSet/quorus"]
        selector = nodes["spec"]["selector"]
        assert pod_of(nodes)["topologySpreadConstraints"] == [
            {"topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": otherwise, "labelSelector": selector}
            for key in ("topology.kubernetes.io/zone", "kubernetes.io/hostname")
        ]
        assert objects["PodDisruptionBudget/quorus"]["spec"] == {"maxUnavailable": 1, "selector": selector}


def test_a_selector_finds_only_its_own_pods(everything):
    owners = {name: found["spec"] for name, found in everything.items() if "template" in found.get("spec", {})}

    def selected(labels):
        return [name for name, spec in owners.items() if labels.items() <= spec["template"]["metadata"]["labels"].items()]

    for name, spec in owners.items():
        assert name.startswith("Job/") or selected(spec["selector"]["matchLabels"]) == [name]
    for service in ("Service/quorus", "Service/quorus-nodes"):
        assert selected(everything[service]["spec"]["selector"]) == ["StatefulSet/quorus"]


def test_a_cluster_is_secure_by_default_with_credentials_of_its_own(default):
    assert "--credentials-dir=/etc/quorus/credentials" in args_of(default["StatefulSet/quorus"])
    secret, other = default["Secret/quorus-credentials"], render({})["Secret/quorus-credentials"]
    assert secret["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"
    assert set(secret["data"]) == {"ca.pem", "ca.key", "join.secret", "admin.key", "metrics.key", "worker.key"}
    assert len({*secret["data"].values(), *other["data"].values()}) == 12
    assert re.fullmatch("quorus_[0-9a-f]{16}_[0-9a-f]{64}", base64.b64decode(secret["data"]["admin.key"]).decode())


def test_with_an_existing_secret_the_chart_is_rendered_the_same_each_time():
    values = {**EVERYTHING, "security": {"existingSecret": "mine"}}
    objects = render(values)
    assert objects == render(values)
    assert "quorus-credentials" not in json.dumps(objects)


def test_an_open_cluster_refers_to_no_credentials():
    assert "credentials" not in json.dumps(render({**EVERYTHING, "security": {"enabled": False}}))


def test_no_pod_has_privileges_and_only_the_worker_for_pods_can_call_kubernetes(everything):
    pods = {name: pod_of(found) for name, found in everything.items() if "template" in found.get("spec", {})}
    assert len(pods) == 5
    for name, pod in pods.items():
        assert pod["securityContext"]["runAsNonRoot"]
        assert pod["containers"][0]["securityContext"] == {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        }
        assert pod["automountServiceAccountToken"] == (name == "Deployment/quorus-worker-steps")
    assert [found["metadata"]["namespace"] for found in everything.values() if "Role" in found["kind"]] == ["steps", "steps"]


def test_a_worker_for_pods_may_list_events(everything):
    assert {"apiGroups": [""], "resources": ["events"], "verbs": ["list"]} in everything["Role/quorus-worker-steps.flows"]["rules"]


def test_workers_get_only_the_root_and_a_key_for_their_queues():
    objects = render({"workers": {"default": None, "build": {"queues": ["build", "test"]}, "gpu": {"keySecret": "own"}}})
    assert objects["ConfigMap/quorus-queues"]["data"]["worker.queues"] == "build\ntest"
    assert "Deployment/quorus-worker-default" not in objects
    for group, key in (("build", ("quorus-credentials", "worker.key")), ("gpu", ("own", "key"))):
        _, credentials = pod_of(objects[f"Deployment/quorus-worker-{group}"])["volumes"]
        secrets = [source["secret"] for source in credentials["projected"]["sources"]]
        files = [(secret["name"], item["key"]) for secret in secrets for item in secret["items"]]
        assert files == [("quorus-credentials", "ca.pem"), key]


def test_a_stopped_worker_has_time_for_the_grace_period_of_terraform(everything):
    minutes = re.findall(r"cancel_grace: (\d+)m", (ROOT / "node/shared/language/library/terraform.yaml").read_text())
    workers = everything["Deployment/quorus-worker-build"]
    assert "--shutdown-grace=50s" in args_of(workers)
    assert pod_of(workers)["terminationGracePeriodSeconds"] >= 50 + 60 * max(map(int, minutes)) + 5


def test_workers_give_their_tasks_back_before_they_are_killed_and_can_be_scaled_to_zero():
    objects = render({"workers": {"default": {"replicas": 0, "terminationGracePeriodSeconds": 300}}})
    workers = objects["Deployment/quorus-worker-default"]
    assert (workers["spec"]["replicas"], pod_of(workers)["terminationGracePeriodSeconds"]) == (0, 300)
    assert "--shutdown-grace=290s" in args_of(workers)
    objects = render({"workers": {"default": {"terminationGracePeriodSeconds": 360, "stopSeconds": 305}}})
    assert "--shutdown-grace=55s" in args_of(objects["Deployment/quorus-worker-default"])


def test_a_worker_for_pods_gets_profiles_pull_secrets_and_rights_for_volumes_only_if_asked(everything):
    profile = {"namespaces": ["ml"], "pod": {"spec": {"nodeSelector": {"pool": "gpu"}}}}
    pods = {**POD_WORKERS["pods"], "profiles": {"gpu": profile}, "runVolumes": {"enabled": True}}
    objects = render({"enabled": True, "image": {"pullSecrets": ["registry"]}, "workers": {"steps": {"kind": "pod", "pods": pods}}})
    assert yaml.safe_load(objects["ConfigMap/quorus-worker-steps-profiles"]["data"]["gpu.yaml"]) == profile
    assert yaml.safe_load(objects["ConfigMap/quorus-worker-steps"]["data"]["pod.yaml"])["spec"] == {"imagePullSecrets": [{"name": "registry"}]}
    assert {"--profiles=/etc/quorus/profiles", "--run-volumes", "--volume-size=10Gi"} <= set(args_of(objects["Deployment/quorus-worker-steps"]))
    role = "Role/quorus-worker-steps.flows"
    assert ["persistentvolumeclaims" in json.dumps(found[role]) for found in (objects, everything)] == [True, False]


def test_settings_become_flags():
    settings = {"limits.open_runs": 20000000, "otlp_sampling": 0.05, "log.steps": True, "http_allow_private": ["10.0.0.0/8", "fd00::/8"]}
    flags = {"--limits-open-runs=20000000", "--otlp-sampling=0.05", "--log-steps=true", "--http-allow-private=10.0.0.0/8,fd00::/8"}
    assert flags <= set(args_of(render({"nodes": {"settings": settings}})["StatefulSet/quorus"]))


def test_the_rules_are_those_of_the_example_and_prometheus_accepts_them(everything, tmp_path):
    example = (ROOT / "examples/observability/quorus.rules").read_text()
    assert (CHART / "files/quorus.rules").read_text() == example, "copy examples/observability/quorus.rules into the chart"
    rules = json.dumps(everything["PrometheusRule/quorus"]["spec"])
    assert rules.count('"alert"') == example.count("- alert:")
    assert "https://wiki.example.org/quorus/majority" in rules and "quorus_disk_free_bytes < 10000000000" in rules
    assert "runbook_url" not in json.dumps(render({"monitoring": {"rules": True}})["PrometheusRule/quorus"])
    (tmp_path / "rules").write_text(rules)
    subprocess.run(["promtool", "check", "rules", tmp_path / "rules"], check=True)


@pytest.mark.parametrize(
    ("values", "named"),
    [
        ({"replicas": 3}, "replicas"),
        ({"nodes": {"replicas": 0}}, "replicas"),
        ({"nodes": {"settings": {"join": "other:7401"}}}, "join"),
        ({"workers": {"default": {"queue": "a"}}}, "queue"),
        ({"backup": {"to": "/mnt/backup"}}, "backup"),
        ({"backup": {"to": "s3://a/b"}, "restore": {"from": "s3://a/b/"}}, "a place of its own"),
        ({"workers": {"steps": {"kind": "pod", "pods": {"namespace": "steps"}}}}, "workers.steps.pods.allowImages"),
        ({"workers": {"steps": {"kind": "pod", "pods": {"namespace": "flows"}}}}, "can read the Secrets"),
        ({"fullnameOverride": "a" * 41}, "fullnameOverride"),
    ],
)
def test_wrong_values_are_refused_and_named(values, named):
    done = helm(values, "template", "quorus", CHART, "--namespace", "flows")
    assert done.returncode != 0 and named in done.stderr, done.stderr
