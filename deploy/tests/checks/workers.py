"""A node, and workers for containers and pods, as processes that a check can kill."""

import json
import os
import socket
import subprocess

from support import run, until

# Pods and containers reach the sandbox at this address.
HOST = "10.250.0.1"
BUSYBOX = "localhost/busybox:test"
ENDED = {"succeeded", "failed", "cancelled", "terminated"}

# The least rights that the manual names.
ROLE = [
    {"apiGroups": [""], "resources": ["pods"], "verbs": ["create", "get", "list", "patch", "delete"]},
    {"apiGroups": [""], "resources": ["pods/log"], "verbs": ["get"]},
    {"apiGroups": [""], "resources": ["secrets"], "verbs": ["create"]},
]


# Prints a line each half second. SIGUSR1 lets it succeed. The first line tells one execution from another.
COUNT = """echo "execution $(cat /proc/sys/kernel/random/uuid)"; trap 'echo finished; exit 0' USR1; trap 'echo stopping; exit 1' TERM
i=0; while :; do i=$((i + 1)); echo "line $i."; sleep 0.5; done"""


def free_ports(count):
    sockets = [socket.create_server(("", 0)) for _ in range(count)]
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports


def script(path, text):
    path.write_text("#!/bin/sh\n" + text)
    path.chmod(0o755)
    return path


def create(namespace, kind, name, api="v1", **members):
    manifest = {"apiVersion": api, "kind": kind, "metadata": {"name": name}, **members}
    run("kubectl", "create", "--namespace", namespace, "--filename=-", input=json.dumps(manifest))


def account(namespace, folder):
    """Makes the service account `worker`. Returns a kubeconfig that gets its token from a plugin."""
    create(namespace, "ServiceAccount", "worker")
    create(namespace, "Role", "worker", "rbac.authorization.k8s.io/v1", rules=ROLE)
    kubectl = ["kubectl", "--namespace", namespace]
    run(*kubectl, "create", "rolebinding", "worker", "--role=worker", f"--serviceaccount={namespace}:worker")
    api = "client.authentication.k8s.io/v1"
    credential = {"apiVersion": api, "kind": "ExecCredential", "status": {"token": run(*kubectl, "create", "token", "worker")}}
    plugin = script(folder / "plugin", f"echo '{json.dumps(credential)}'")
    config = json.loads(run("kubectl", "config", "view", "--raw", "--flatten", "--minify", "--output=json"))
    config["users"][0]["user"] = {"exec": {"apiVersion": api, "command": str(plugin), "interactiveMode": "Never"}}
    config["contexts"][0]["context"]["namespace"] = namespace
    (folder / "kubeconfig").write_text(json.dumps(config))
    return folder / "kubeconfig"


class Cluster:
    """One node. `close` ends it, and all processes that were started with it."""

    def __init__(self, programs, folder):
        self.programs, self.folder, self.processes = programs, folder, []
        self.environment = {**os.environ, "XDG_STATE_HOME": str(folder / "state"), "QUORUS_SECRET_WORD": "very-secret\nvalue"}
        self.port, self.http_port = free_ports(2)
        self.environment["QUORUS_ENDPOINTS"] = f"http://{HOST}:{self.port}"

    def serve(self, *flags):
        addresses = ["--listen", f"{HOST}:{self.port}", "--http-listen", f"127.0.0.1:{self.http_port}"]
        self.spawn(self.programs / "quorusd", "serve", "--init", "--shards=1", "--data-dir", self.folder / "data", *addresses, *flags)
        until("the node is ready", lambda: run("curl", "-fs", f"http://127.0.0.1:{self.http_port}/readyz", check=False))

    def spawn(self, *command, **variables):
        with (self.folder / f"process-{len(self.processes)}.log").open("w") as log:
            environment = {**self.environment, **variables}
            self.processes.append(subprocess.Popen([str(word) for word in command], env=environment, stdout=log, stderr=log))
        return self.processes[-1]

    def worker(self, *arguments, **variables):
        return self.spawn(self.programs / "quorus", "worker", *arguments, **variables)

    def close(self):
        for process in reversed(self.processes):
            process.terminate()
            try:
                process.wait(45)
            except subprocess.TimeoutExpired:
                process.kill()

    def quorus(self, *words, **options):
        return run(self.programs / "quorus", *words, env=self.environment, **options)

    def start(self, name, given, **fields):
        """Starts a run whose step `only` has this `with`."""
        step = {"id": "only", "task": {"type": "quorus.container"}, "with": {"image": BUSYBOX, **given}, "retry": {"max_attempts": 1}}
        self.start_steps(name, [{**step, **fields}])

    def start_steps(self, name, steps, output="${steps.only.output}"):
        workflow = {"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": name}, "spec": {"steps": steps, "output": output}}
        (self.folder / f"{name}.yaml").write_text(json.dumps(workflow))
        self.quorus("start", "-f", self.folder / f"{name}.yaml", "--id", name)

    def describe(self, name):
        return json.loads(self.quorus("runs", "describe", name, "-o", "json"))

    def step(self, name):
        return next(step for step in self.describe(name)["steps"] if step["step"] == "only")

    def end(self, name, status, seconds=180):
        until(f"the run {name} ends", lambda: self.describe(name)["status"] in ENDED, seconds)
        ended = self.describe(name)
        assert ended["status"] == status, (ended, self.logs(name))
        return ended

    def failure(self, name):
        self.end(name, "failed")
        return self.step(name)["failure"]

    def logs(self, name):
        return self.quorus("runs", "logs", name)

    def until_logged(self, name, text):
        until(f"the log of {name} has {text!r}", lambda: text in self.logs(name))


class Engine:
    """podman or Docker."""

    is_pods = False

    def __init__(self, cluster, program):
        self.cluster, self.program = cluster, program

    def worker(self, *flags, **variables):
        flags = ["--allow-image=localhost/*", "--allow-image=127.0.0.1:1/*", "--run-option=--network=none", *flags]
        return self.cluster.worker("container", "--engine", self.program, "--concurrency=4", *flags, **variables)

    def names(self, *flags):
        """The containers of this check's runs."""
        listed = run(self.program, "ps", *flags, "--filter=label=quorus/key", "--format={{.Names}}")
        return [name for name in listed.split() if name.startswith("quorus-only-")]

    def all(self):
        return self.names("--all")

    def volumes(self):
        def listed():
            command = [self.program, "volume", "ls", "--quiet", "--filter=label=quorus/run"]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            # podman fails if a volume is deleted while it lists them.
            return "no such volume" not in done.stderr and done

        done = until("the volumes are listed", listed)
        assert done.returncode == 0, done.stderr
        return done.stdout.split()

    def finish(self):
        (name,) = self.names()
        run(self.program, "kill", "--signal=USR1", name)


class Pods:
    is_pods = True

    def __init__(self, cluster, namespace):
        self.cluster, self.namespace = cluster, namespace
        self.kubeconfig = account(namespace, cluster.folder)
        # On a busy machine, a pod without a request gets almost no CPU.
        create(namespace, "LimitRange", "cpu", spec={"limits": [{"type": "Container", "defaultRequest": {"cpu": "150m"}}]})

    def worker(self, *flags, concurrency=4, **variables):
        flags = ["--allow-image=localhost/*", "--allow-image=127.0.0.1:1/*", f"--concurrency={concurrency}", *flags]
        return self.cluster.worker("pod", *flags, KUBECONFIG=str(self.kubeconfig), **variables)

    def allow(self, resource, *verbs):
        """Adds to the worker's Role."""
        rule = {"apiGroups": [""], "resources": [resource], "verbs": verbs}
        self.kubectl("patch", "role", "worker", "--type=json", "--patch", json.dumps([{"op": "add", "path": "/rules/-", "value": rule}]))

    def volumes(self):
        return self.kubectl("get", "persistentvolumeclaims", "--output=name").split()

    def kubectl(self, *words, **options):
        return run("kubectl", "--namespace", self.namespace, *words, **options)

    def all(self):
        return self.kubectl("get", "pods,secrets", "--selector=app.kubernetes.io/managed-by=quorus", "--output=name").split()

    def pod(self):
        (name,) = [name for name in self.all() if name.startswith("pod/")]
        return name

    def finish(self):
        self.kubectl("exec", self.pod(), "--", "kill", "-USR1", "1", check=False)

    def created(self):
        """How many pods there have been."""
        return len(self.kubectl("get", "events", "--field-selector=reason=Scheduled", "--output=name").split())


def counted_once(log):
    """Checks that a log of COUNT is that of one execution, and has each of its lines once."""
    numbers = [int(line.rpartition("line ")[2].rstrip(".")) for line in log.splitlines() if "line " in line]
    assert log.count("execution ") == 1 and numbers == list(range(1, len(numbers) + 1)), log
