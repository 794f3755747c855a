"""The clients behind real nginx and HAProxy, with the configurations of the manual. Also grpcurl, and the example for Java."""

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from conftest import chosen_libraries

from harness import PROGRAMS, ROOT, Cluster, Gate, Process, checked, run, until

pytestmark = pytest.mark.long

MANUAL = (ROOT / "docs/operate/proxies.md").read_text()
JAVA = ["java", "-jar", str(ROOT / "examples/java/target/start-and-watch.jar")]
QUORUS = str(PROGRAMS / "quorus")
# The proxy, and what it does with TLS.
SETUPS = [(kind, tls) for kind in ("nginx", "haproxy") for tls in ("plain", "ended", "passed")]
STEP_SECONDS = 180


def program(name):
    found = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    assert found, f"{name} is missing; `scripts/needs.sh proxies` installs it"
    return found


def example(language):
    return re.search(f"```{language}\n(.*?)```", MANUAL, re.DOTALL)[1]


class Proxy:
    """A running proxy. `edit` changes the configuration of the manual."""

    def __init__(self, stack, folder, kind, tls, cluster, upstreams=None, edit=str, ends_streams=True):
        self.ends_streams = ends_streams
        self.kind, self.tls, self.folder, self.cluster = kind, tls, folder, cluster
        self.upstreams = upstreams or [node["grpc"] for node in cluster.nodes.values()]
        folder.mkdir()
        # Both proxies can share the port with this socket, which keeps others from taking it.
        reserved = stack.enter_context(socket.socket())
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{reserved.getsockname()[1]}"
        self.variables = cluster.variables | {"QUORUS_ENDPOINTS": f"http{'s' * (tls != 'plain')}://{self.address}"}
        if tls == "ended":
            self.certify()
        self.configure(edit)
        if kind == "nginx":
            command = [program("nginx"), "-p", str(folder), "-c", "proxy.conf", "-e", "stderr"]
        else:
            command = [program("haproxy"), "-W", "-db", "-f", str(folder / "proxy.conf")]
        self.process = stack.enter_context(Process(command, {}, folder / kind))
        until("the proxy listens", self.listens, self.process)

    def listens(self):
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", int(self.address.split(":")[1]))) == 0

    def certify(self):
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
        leaf = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE -CA own-ca.pem -CAkey own-ca.key"
        for command in (
            f"{new} -subj /CN=authority -keyout own-ca.key -out own-ca.pem",
            f"{new} -subj /CN=proxy -keyout proxy.key -out proxy.pem {leaf}",
        ):
            subprocess.run(command.split(), cwd=self.folder, check=True, capture_output=True)
        both = "".join((self.folder / name).read_text() for name in ("proxy.pem", "proxy.key"))
        (self.folder / "proxy-and-key.pem").write_text(both)
        shutil.copy(self.cluster.variables["QUORUS_CA_FILE"], self.folder / "ca.pem")
        self.variables["QUORUS_CA_FILE"] = str(self.folder / "own-ca.pem")

    def configure(self, edit):
        text = edit(example(self.kind))
        if self.kind == "nginx":
            if self.tls == "plain":
                text = re.sub(r".*ssl_.*\n", "", text).replace(" ssl ", " ").replace("grpcs:", "grpc:")
            text = f"http {{ access_log off; client_body_temp_path body; {text} }}"
            if self.tls == "passed":
                upstream = re.search(r"upstream.*?}", text, re.DOTALL)[0]
                text = f"stream {{ {upstream} server {{ listen 443; proxy_pass quorus; }} }}"
            # A reload ends the old streams, as that of an ingress controller does.
            head = "load_module /usr/lib/nginx/modules/ngx_stream_module.so; events {}"
            head += " worker_shutdown_timeout 1s;" * self.ends_streams
            text = f"{head} daemon off; pid nginx.pid; {text}".replace("listen 443", f"listen {self.address}")
        else:
            if self.tls != "ended":
                text = re.sub(r" ssl .*", " proto h2" if self.tls == "plain" else "", text)
            if self.tls == "passed":
                text = text.replace("mode http", "mode tcp")
            text = f"global\n maxconn 500\n hard-stop-after 1s\n{text}".replace("bind :443", f"bind {self.address}")
        for number, upstream in enumerate(self.upstreams, 1):
            text = text.replace(f"node-{number}:7401", upstream)
        (self.folder / "proxy.conf").write_text(text.replace("/etc/quorus", str(self.folder)))

    def reload(self, edit=str):
        self.configure(edit)
        self.process.popen.send_signal(signal.SIGHUP if self.kind == "nginx" else signal.SIGUSR2)

    def spawn(self, stack, name, *command, **variables):
        return stack.enter_context(Process(command, self.variables | variables, self.folder / name))


def start_cluster(stack, folder, secure):
    folder.mkdir()
    flags = ["--shards=1", *(["--tls-names=quorus.example.org,127.0.0.1"] if secure else [])]
    cluster = stack.enter_context(Cluster.start(folder, secure=secure, flags=flags))
    for name, step in {
        "hold": {"task": {"type": "hold", "queue": "chaos"}, "with": "${input}"},
        **{f"echo-{queue}": {"task": {"type": "echo", "queue": queue}, "with": "${input}"} for queue in ("a", "b", "c", "d")},
    }.items():
        spec = {"steps": [{"id": "only", **step}], "output": "${steps.only.output}"}
        workflow = {"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": name}, "spec": spec}
        cluster.quorus("apply", "-f", "-", stdin=json.dumps(workflow))
    return cluster


@pytest.fixture
def stack(tmp_path):
    """Needs `tmp_path`, so that pytest removes that folder only after the processes have ended."""
    with contextlib.ExitStack() as processes:
        yield processes


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with contextlib.ExitStack() as processes:
        yield start_cluster(processes, tmp_path_factory.mktemp("proxies") / "open", secure=False)


@pytest.fixture(scope="module")
def long_waits(request, tmp_path_factory):
    """All clients wait for a long step behind all proxies at the same time. Has the clients of each setup."""
    folder, libraries = tmp_path_factory.mktemp("proxies"), chosen_libraries(request.config)
    # The first build downloads Maven's plugins, which can take longer than `run` waits.
    build = [program("mvn"), "--quiet", "--file", str(ROOT / "examples/java/pom.xml"), "package"]
    subprocess.run(build, check=True, timeout=900)
    with contextlib.ExitStack() as processes:
        clusters = {secure: start_cluster(processes, folder / f"secure-{secure}", secure) for secure in (False, True)}
        keys = {False: {}, True: {"QUORUS_KEY": clusters[True].key("crew", "--queue=chaos")}}
        # The gates are closed at first, so all streams go to node 1.
        gates = {secure: [Gate(cluster.nodes[number]["grpc"]) for number in (2, 3)] for secure, cluster in clusters.items()}
        end, waits = folder / "end", {}
        for kind, tls in SETUPS:
            name, secure = f"{kind}-{tls}", tls != "plain"
            upstreams = [clusters[secure].nodes[1]["grpc"], *(gate.endpoint.removeprefix("https://") for gate in gates[secure])]
            proxy = Proxy(processes, folder / name, kind, tls, clusters[secure], upstreams)
            notes = proxy.folder / "notes"
            notes.touch()
            given = json.dumps({"notes": str(notes), "until": str(end)})
            clients = {
                "cli": proxy.spawn(processes, "cli", QUORUS, "start", "hold", "--id", name, "--input", given, "--wait"),
                "java": proxy.spawn(processes, "java", *JAVA, "hold", f"{name}-java", given),
            }
            for library in libraries:
                proxy.spawn(processes, f"{library.name}-worker", *library.command, "worker", "--concurrency", "1", **keys[secure])
                checked(run([*library.command, "start", "hold", f"{name}-{library.name}", "once"], proxy.variables, given))
                clients[library.name] = proxy.spawn(processes, library.name, *library.command, "result", f"{name}-{library.name}")
            # The command line and Java have no worker of their own.
            proxy.spawn(processes, "spare", *libraries[0].command, "worker", "--concurrency", "2", **keys[secure])
            until("all steps have begun", lambda n=notes, c=clients: n.read_text().count("begin") == len(c), *clients.values())
            waits[kind, tls] = SimpleNamespace(proxy=proxy, clients=clients, notes=notes)

        # The streams are quiet for longer than the timeouts of the proxies, before and after the faults.
        time.sleep(STEP_SECONDS * 0.4)
        for secure, cluster in clusters.items():
            for gate in gates[secure]:
                gate.open()
            cluster.send(1, signal.SIGKILL)
        time.sleep(STEP_SECONDS * 0.2)
        for wait in waits.values():
            wait.proxy.reload()
        time.sleep(STEP_SECONDS * 0.4)
        end.touch()
        yield waits


@pytest.mark.parametrize("setup", SETUPS, ids="-".join)
def test_each_client_gets_the_result_of_a_long_step_although_its_node_is_killed(long_waits, setup):
    wait = long_waits[setup]
    ends = {name: (client.wait(), client.out.read_text() + client.err.read_text()) for name, client in wait.clients.items()}
    assert {name: end for name, end in ends.items() if end[0] != 0 or "succeeded" not in end[1].lower()} == {}
    assert wait.notes.read_text().splitlines() == ["begin 1"] * len(ends)


def test_the_command_line_waits_for_the_output_of_a_run_that_has_ended(request, stack, tmp_path, cluster):
    def refusing(text):
        return text.replace("location / {", "location = /quorus.v1.RunService/GetRun { return 503; } location / {")

    proxy = Proxy(stack, tmp_path / "proxy", "nginx", "plain", cluster, edit=refusing)
    cluster.quorus("start", "echo-a", "--id", "ended", "--input", "7")
    proxy.spawn(stack, "worker", *chosen_libraries(request.config)[0].command, "worker", "--queue", "a")
    wait = proxy.spawn(stack, "wait", QUORUS, "runs", "wait", "ended")
    # Longer than the time limit of one call.
    time.sleep(20)
    proxy.reload()
    assert (wait.wait(), wait.out.read_text()) == (0, "7\n"), wait.err.read_text()


def test_watches_leave_a_frozen_node_behind_nginx(request, stack, tmp_path):
    def first_node_first(text):
        text = text.replace("node-2:7401", "node-2:7401 backup").replace("node-3:7401", "node-3:7401 backup")
        return text.replace("location / {", "grpc_read_timeout 1h; location / {")

    cluster = start_cluster(stack, tmp_path / "cluster", secure=False)
    proxy = Proxy(stack, tmp_path / "proxy", "nginx", "plain", cluster, edit=first_node_first, ends_streams=False)
    cluster.quorus("start", "echo-a", "--id", "watched", "--input", "7")
    libraries = chosen_libraries(request.config)
    watches = [proxy.spawn(stack, library.name, *library.command, "watch", "watched") for library in libraries]
    for watch in watches:
        until("the watch has shown an event", watch.out.read_text, watch)
    cluster.send(1, signal.SIGSTOP)
    stack.callback(cluster.send, 1, signal.SIGCONT)
    proxy.reload(lambda text: text.replace("node-1:7401", "node-1:7401 down"))
    proxy.spawn(stack, "worker", *libraries[0].command, "worker", "--queue", "a")
    for watch in watches:
        assert watch.wait() == 0, watch.err.read_text()


def test_calls_pass_a_frozen_node_behind_nginx(stack, tmp_path):
    def first_node_first(text):
        return text.replace("node-2:7401", "node-2:7401 backup").replace("node-3:7401", "node-3:7401 backup")

    cluster = start_cluster(stack, tmp_path / "cluster", secure=True)
    proxy = Proxy(stack, tmp_path / "proxy", "nginx", "ended", cluster, edit=first_node_first)
    cluster.send(1, signal.SIGSTOP)
    stack.callback(cluster.send, 1, signal.SIGCONT)
    checked(run([QUORUS, "start", "echo-a", "--id", "passed"], proxy.variables))
    assert "passed" in checked(run([QUORUS, "runs", "describe", "passed"], proxy.variables))


def test_haproxy_takes_a_frozen_node_for_dead(stack, tmp_path):
    cluster = start_cluster(stack, tmp_path / "cluster", secure=True)
    proxy = Proxy(stack, tmp_path / "proxy", "haproxy", "ended", cluster)
    cluster.send(1, signal.SIGSTOP)
    stack.callback(cluster.send, 1, signal.SIGCONT)
    log = proxy.process
    until("HAProxy has marked the node", lambda: "quorus/node-1 is DOWN" in log.out.read_text() + log.err.read_text(), log)
    checked(run([QUORUS, "start", "echo-a"], proxy.variables))


def test_errors_name_a_proxy_that_drops_the_key_or_needs_tls(stack, tmp_path):
    def dropping(text):
        return text.replace("location / {", 'location / { grpc_set_header authorization "";')

    cluster = start_cluster(stack, tmp_path / "cluster", secure=True)
    nginx = Proxy(stack, tmp_path / "nginx", "nginx", "ended", cluster, edit=dropping)
    assert "a proxy has removed the header `authorization`" in run([QUORUS, "runs", "list"], nginx.variables).stderr
    haproxy = Proxy(stack, tmp_path / "haproxy", "haproxy", "ended", cluster)
    plain = {"QUORUS_ENDPOINTS": f"http://{haproxy.address}"}
    assert "write https://" in run([QUORUS, "runs", "list", "--timeout", "2s"], plain).stderr


def test_a_running_worker_logs_the_answer_of_the_proxy(stack, tmp_path, cluster, library):
    proxy = Proxy(stack, tmp_path / "proxy", "nginx", "plain", cluster)
    worker = proxy.spawn(stack, "worker", *library.command, "worker", "--queue", "b")
    cluster.quorus("start", "echo-b", "--input", "1", "--wait")
    proxy.reload(lambda text: text.replace("location / {", "location / { return 503;"))
    until("the worker names the status", lambda: "HTTP 503" in worker.out.read_text() + worker.err.read_text(), worker)


@pytest.mark.parametrize("status", [429, 502, 503])
def test_clients_and_workers_wait_while_a_proxy_refuses(request, stack, tmp_path, cluster, status):
    def refusing(text):
        return text.replace("location / {", f"access_log refused.log; location / {{ return {status};")

    proxy = Proxy(stack, tmp_path / "proxy", "nginx", "plain", cluster, edit=refusing)
    libraries = list(zip(chosen_libraries(request.config), "abcd", strict=False))
    workers = [proxy.spawn(stack, queue, *library.command, "worker", "--queue", queue) for library, queue in libraries]
    with ThreadPoolExecutor() as threads:
        starts = [
            threads.submit(run, [*library.command, "start", f"echo-{queue}", f"{status}-{queue}", "once"], proxy.variables, "1")
            for library, queue in libraries
        ]
        # Each program needs time to start, and none says when it was refused.
        time.sleep(6)
        assert f" {status} " in (proxy.folder / "refused.log").read_text()
        for worker in workers:
            worker.must_live()
        proxy.reload()
        for start, (library, queue) in zip(starts, libraries, strict=True):
            checked(start.result())
            result = checked(run([*library.command, "result", f"{status}-{queue}"], proxy.variables))
            assert json.loads(result) == {"status": "succeeded", "output": 1}


def test_an_outcome_that_the_proxy_refuses_blocks_no_other_task(stack, tmp_path, cluster, library):
    def limited(text):
        return text.replace("client_max_body_size 0;", "")

    proxy = Proxy(stack, tmp_path / "proxy", "nginx", "plain", cluster, edit=limited)
    large, name = json.dumps(os.urandom(600_000).hex()), f"large-{library.name}"
    refused = run([*library.command, "start", "echo-a", name, "once"], proxy.variables, large)
    assert json.loads(refused.stdout) == {"error": "PAYLOAD_TOO_LARGE"}

    worker = proxy.spawn(stack, "worker", *library.command, "worker", "--queue", "a")
    checked(run([*library.command, "start", "echo-a", name, "once"], cluster.variables, large))
    told = re.compile(r"an outcome of 12\d{5} bytes.*client_max_body_size 0")
    until("the worker names the size and the remedy", lambda: told.search(worker.out.read_text() + worker.err.read_text()), worker)
    for _ in range(5):
        cluster.quorus("start", "echo-a", "--input", "1", "--wait")
    proxy.reload()
    cluster.quorus("runs", "wait", name)
    events = cluster.read("runs", "history", name)["events"]
    assert [event["outcome"] for event in events if event["type"] == "attempt_ended"] == ["succeeded"]


def test_a_checkpoint_that_the_proxy_refuses_blocks_no_other_task(stack, tmp_path, cluster, library):
    if library.name == "rust":
        pytest.skip("its program has no durable functions")
    proxy = Proxy(stack, tmp_path / "proxy", "nginx", "plain", cluster, edit=lambda text: text.replace("client_max_body_size 0;", ""))
    worker, name = proxy.spawn(stack, "worker", *library.command, "worker", "--queue", "a"), f"journal-{library.name}"
    given = {"notes": str(tmp_path / "notes"), "calls": [{"step": "large", "bytes": 1_200_000}]}
    spec = {"steps": [{"id": "only", "task": {"type": "durable", "queue": "a"}, "with": given}]}
    workflow = {"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": name}, "spec": spec}
    cluster.quorus("start", "-f", "-", "--id", name, stdin=json.dumps(workflow))
    until("the worker names the size", lambda: "or an outcome of 12" in worker.out.read_text() + worker.err.read_text(), worker)
    for _ in range(5):
        cluster.quorus("start", "echo-a", "--input", "1", "--wait")
    proxy.reload()
    cluster.quorus("runs", "wait", name)
    assert (tmp_path / "notes").read_text() == "large\n"


def test_grpcurl_starts_and_watches_a_run_and_shows_the_details_of_an_error(cluster):
    program("grpcurl")
    script = re.search(r"```sh\n(grpcurl.*?)```", MANUAL, re.DOTALL)[1].replace("node-1:7401", cluster.nodes[1]["grpc"])
    refused = run(["sh", "-ec", script], {}).stderr
    assert '"reason": "WORKFLOW_NOT_FOUND"' in refused

    spec = {"steps": [{"id": "only", "set": "${input.n}"}]}
    workflow = {"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": "release"}, "spec": spec}
    cluster.quorus("apply", "-f", "-", stdin=json.dumps(workflow))
    assert "EVENT_TYPE_RUN_ENDED" in checked(run(["sh", "-ec", script], {}))
