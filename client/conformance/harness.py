"""Real clusters and the programs of the libraries, as processes."""

import contextlib
import http.client
import json
import os
import random
import shlex
import signal
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or Path.home() / ".cache/quorus/target")
PROGRAMS = Path(os.environ.get("QUORUS_PROGRAMS") or TARGET / "debug")
COMMANDS = {
    "rust": [str(PROGRAMS / "quorus-chaos"), "conformance"],
    "python": [str(ROOT / "scripts/python.sh"), "program"],
    "typescript": [str(ROOT / "scripts/typescript.sh"), "program"],
    "go": [str(ROOT / "scripts/go.sh"), "program"],
}
# Seconds after which a wait has failed, even on a busy machine.
PATIENCE = 120


@dataclass(frozen=True)
class Library:
    """A library, and the command that starts its program."""

    name: str
    command: Sequence[str]

    @classmethod
    def parse(cls, text: str) -> Library:
        """Reads `NAME=COMMAND`, or the name of a library of this repository."""
        name, _, command = text.partition("=")
        if not command and name not in COMMANDS:
            raise ValueError(f"expected NAME=COMMAND, or one of {', '.join(COMMANDS)}")
        return cls(name, shlex.split(command) or COMMANDS[name])


class Process:
    """A program that runs in the background. Its output goes to `NAME.out` and `NAME.err`."""

    def __init__(
        self, command: Sequence[str], variables: Mapping[str, str], files: Path, folder: Path | None = None
    ) -> None:
        self.out, self.err = files.with_suffix(".out"), files.with_suffix(".err")
        with self.out.open("w") as out, self.err.open("w") as err:
            self.popen = subprocess.Popen(
                command, cwd=folder, env=environment(variables), stdin=subprocess.DEVNULL, stdout=out, stderr=err
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.popen.terminate()
        try:
            self.popen.wait(15)
        except subprocess.TimeoutExpired:
            self.kill()

    def kill(self) -> None:
        self.popen.kill()
        self.popen.wait()

    def must_live(self) -> None:
        if self.popen.poll() is not None:
            raise RuntimeError(f"{self.out.stem} has ended with {self.popen.returncode}:\n{self.err.read_text()}")

    def wait(self) -> int:
        return self.popen.wait(PATIENCE)


class Cluster:
    """Three nodes of `quorusd dev`. `variables` lets programs use them."""

    def __init__(self, folder: Path, process: Process, secure: bool) -> None:
        self.folder = folder
        until("the cluster is ready", lambda: "Quorus is ready" in process.out.read_text(), process)
        self.nodes = {node["id"]: node for node in json.loads((folder / "dev.json").read_text())["nodes"]}
        scheme = "https" if secure else "http"
        self.endpoints = {number: f"{scheme}://{node['grpc']}" for number, node in self.nodes.items()}
        self.variables = {"QUORUS_ENDPOINTS": ",".join(self.endpoints.values())}
        if secure:
            self.variables["QUORUS_CA_FILE"] = str(folder / "trust/ca.pem")
            admin = [str(PROGRAMS / "quorusd"), "trust", "admin", "--data-dir", self.nodes[1]["data"]]
            self.variables["QUORUS_KEY"] = checked(run(admin, {})).strip()
            roles = ["--role=owner", "--role=cluster-admin", "--all-namespaces"]
            self.variables["QUORUS_KEY"] = self.key("suite", *roles, "--endpoints", self.endpoints[1])
        self._tls = ssl.create_default_context(cafile=folder / "trust/ca.pem") if secure else None
        self._idle: list[http.client.HTTPConnection] = []

    @classmethod
    @contextlib.contextmanager
    def start(
        cls, folder: Path, *, secure: bool, flags: Sequence[str], restart: bool = False, **variables: str
    ) -> Iterator[Cluster]:
        """`flags` and `variables` are those of each node. With `restart`, a node that dies is started again."""
        command = [str(PROGRAMS / "quorusd"), "dev", "--nodes=3", "--port=0", "--http-port=0", "--quiet"]
        command += ["--restart"] if restart else []
        command += ["--data", str(folder / "cluster"), *(["--secure"] if secure else []), "--", *flags]
        with Process(command, variables, folder / "quorusd") as process:
            cluster = cls(folder / "cluster", process, secure)
            yield cluster
            for connection in cluster._idle:
                connection.close()

    def quorus(self, *arguments: str, stdin: str = "") -> str:
        """What the command line prints."""
        return checked(run([str(PROGRAMS / "quorus"), *arguments], self.variables, stdin))

    def read(self, *arguments: str) -> Any:
        return json.loads(self.quorus(*arguments, "-o", "json"))

    def call(self, method: str, **request: Any) -> Any:
        """Calls the API with HTTP, which costs far less than a process. Repeats the call while nodes fail."""
        headers = {"Content-Type": "application/json"}
        if key := self.variables.get("QUORUS_KEY"):
            headers["Authorization"] = f"Bearer {key}"

        def answers() -> list[Any]:
            connection = self._connection()
            try:
                connection.request("POST", f"/v1/{method}", json.dumps(request), headers)
                response = connection.getresponse()
                body = response.read()
            except (OSError, http.client.HTTPException):
                connection.close()
                return []
            self._idle.append(connection)
            if response.status not in (200, 429, 503, 504):
                raise RuntimeError(f"{method} was refused: {body.decode()}")
            return [json.loads(body)] if response.status == 200 else []

        return until(f"a node answers {method}", answers)[0]

    def pages(self, method: str, field: str, **request: Any) -> Iterator[Any]:
        """The items of all pages of a list."""
        page = {"next_page_token": ""}
        while "next_page_token" in page:
            page = self.call(method, page_size=1000, page_token=page["next_page_token"], **request)
            yield from page.get(field, [])

    def _connection(self) -> http.client.HTTPConnection:
        with contextlib.suppress(IndexError):
            return self._idle.pop()
        address = random.choice(list(self.nodes.values()))["http"]
        if self._tls:
            return http.client.HTTPSConnection(address, timeout=PATIENCE, context=self._tls)
        return http.client.HTTPConnection(address, timeout=PATIENCE)

    def leader(self) -> int:
        """Waits until a node leads the only shard, and returns it."""

        def leaders() -> list[int]:
            shards = self.read("cluster", "status")["shards"]
            return [shard["leader_node"] for shard in shards if "shard" in shard and shard.get("leader_node")]

        return until("the shard has a leader", leaders)[0]

    def key(self, owner: str, *options: str) -> str:
        return self.quorus("auth", "keys", "create", owner, *options).strip()

    def send(self, node: int, number: signal.Signals) -> None:
        os.kill(self._processes()[node], number)

    def kill_leader(self, just_before: Callable[[], object] = lambda: None) -> None:
        """Kills the leader of the only shard, once all nodes run."""
        until("all nodes run", lambda: all(self._processes().values()))
        leader = self.leader()
        process = self._processes()[leader]
        just_before()
        os.kill(process, signal.SIGKILL)
        until("the leader has ended", lambda: self._processes()[leader] != process)

    def _processes(self) -> dict[int, int]:
        return {node["id"]: node["pid"] for node in json.loads((self.folder / "dev.json").read_text())["nodes"]}


class Gate:
    """An address that refuses connections until it is opened, and then passes them on to a node."""

    def __init__(self, node: str) -> None:
        host, _, port = node.rpartition(":")
        self._node = (host, int(port))
        self.answers_pass = threading.Event()
        self.answers_pass.set()
        self._listener = socket.socket()
        self._listener.bind(("127.0.0.1", 0))
        self.endpoint = f"https://127.0.0.1:{self._listener.getsockname()[1]}"

    def open(self) -> None:
        self._listener.listen()
        threading.Thread(target=self._accept, daemon=True).start()

    def stall(self) -> None:
        """Takes connections from now on, and never answers."""
        self._listener.listen()

    def _accept(self) -> None:
        while True:
            near, _ = self._listener.accept()
            threading.Thread(target=self._connect, args=(near,), daemon=True).start()

    def _connect(self, near: socket.socket) -> None:
        with contextlib.suppress(OSError), near, socket.create_connection(self._node) as far:
            back = threading.Thread(target=self._copy, args=(far, near, self.answers_pass), daemon=True)
            back.start()
            self._copy(near, far)
            back.join()

    @staticmethod
    def _copy(source: socket.socket, sink: socket.socket, may_pass: threading.Event | None = None) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                if may_pass:
                    may_pass.wait()
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


def environment(variables: Mapping[str, str]) -> dict[str, str]:
    """The environment of this process, without settings that could lead a program to another cluster."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("QUORUS_")}
    return {**inherited, **variables}


def run(command: Sequence[str], variables: Mapping[str, str], stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command,
        env=environment(variables),
        input=stdin,
        capture_output=True,
        encoding="utf-8",
        timeout=PATIENCE,
        check=False,
    )


def checked(ended: subprocess.CompletedProcess[str]) -> str:
    if ended.returncode != 0:
        raise RuntimeError(f"{shlex.join(ended.args)} has ended with {ended.returncode}:\n{ended.stdout}{ended.stderr}")
    return ended.stdout


def until[T](what: str, condition: Callable[[], T], *needed: Process) -> T:
    """Waits until the condition is true. Fails at once if a needed process ends."""
    deadline = time.monotonic() + PATIENCE
    while not (found := condition()):
        for process in needed:
            process.must_live()
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited in vain until {what}")
        time.sleep(0.1)
    return found
