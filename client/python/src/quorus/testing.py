"""Helps to test.

:func:`play` runs a function in memory, :func:`replay` checks it against real journals, and :class:`DevCluster` starts
real nodes.
"""

import contextlib
import os
import re
import shutil
import subprocess
import sysconfig
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Self

from quorus._client.asynchronous import AsyncClient
from quorus._client.blocking import Client
from quorus._client.nodes import Connection
from quorus._durable.play import Played, Send, play
from quorus._durable.replay import replay
from quorus._errors import ConfigError, Unavailable
from quorus._worker.worker import Worker

__all__ = ["DevCluster", "Played", "Send", "play", "replay"]

_START_TIMEOUT = 120.0
_STOP_TIMEOUT = 30.0


class DevCluster:
    """Runs ``quorusd dev`` on free ports of this machine, with data that is deleted at the end.

    The program is looked for in the folder ``QUORUS_PROGRAMS``, on the ``PATH``, and among the scripts of this Python
    environment. Variables that name another cluster or a key are ignored.

    Example:
        >>> with DevCluster() as cluster, cluster.serving(worker), cluster.client() as client:
        ...     client.apply(shop)

    Args:
        nodes: The number of nodes.
        flags: Flags for each node, as for ``quorusd serve``, such as ``--lease=3s``.

    Attributes:
        endpoints: The addresses of the nodes, once they have started.
        pids: Their process ids, for tests that kill or freeze one.
    """

    def __init__(self, nodes: int = 1, *, flags: Sequence[str] = ()) -> None:
        self.endpoints: list[str] = []
        self.pids: list[int] = []
        self._nodes = nodes
        self._flags = flags
        self._cleanup = contextlib.ExitStack()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self.stop()

    def start(self) -> None:
        """Start the nodes, and wait until they serve."""
        with contextlib.ExitStack() as cleanup:
            folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="quorus-")))
            command = [_program(), "dev", f"--nodes={self._nodes}", f"--data={folder / 'data'}", "--quiet"]
            command += ["--port=0", "--http-port=0", "--", *self._flags]
            environment = {name: value for name, value in os.environ.items() if not _is_setting(name)}
            # Fewer shards start sooner. A flag takes precedence.
            environment["QUORUS_SHARDS"] = "2"
            output = folder / "output"
            with output.open("wb") as file:
                process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, env=environment)
            cleanup.callback(_end, process)
            self._wait_until_ready(process, output)
            self._cleanup = cleanup.pop_all()

    def stop(self) -> None:
        """Stop the nodes, and delete their data."""
        self._cleanup.close()

    def client(self, **options: Any) -> Client:
        """Return a client of this cluster. ``options`` are those of :class:`Client`."""
        return Client(self.endpoints, **{"key": "", "region": "", "namespace": "default", **options})

    def async_client(self, **options: Any) -> AsyncClient:
        """Return a client of this cluster for ``asyncio``."""
        return AsyncClient(self.endpoints, **{"key": "", "region": "", "namespace": "default", **options})

    @contextlib.contextmanager
    def serving(self, worker: Worker) -> Iterator[Worker]:
        """Let a worker execute the tasks of this cluster, whatever endpoints and key it was built with."""
        worker._start(Connection(self.endpoints, key="", region=""), _START_TIMEOUT)
        try:
            yield worker
        finally:
            worker.stop(grace=0)

    def _wait_until_ready(self, process: subprocess.Popen[bytes], output: Path) -> None:
        deadline = time.monotonic() + _START_TIMEOUT
        while "QUORUS_ENDPOINTS=" not in (text := output.read_text(errors="replace")):
            if process.poll() is not None or time.monotonic() > deadline:
                raise Unavailable(f"`quorusd dev` did not start:\n{output.read_text(errors='replace')}")
            time.sleep(0.02)
        nodes = re.findall(r"^ +\d+ +(\S+:\d+) +\S+ +(\d+) ", text, re.MULTILINE)
        self.endpoints, self.pids = [address for address, _ in nodes], [int(pid) for _, pid in nodes]


def _program() -> str:
    places = [os.environ.get("QUORUS_PROGRAMS"), os.environ.get("PATH"), sysconfig.get_path("scripts")]
    if found := shutil.which("quorusd", path=os.pathsep.join(filter(None, places))):
        return found
    raise ConfigError("the program quorusd is not installed: put it on the PATH, or set QUORUS_PROGRAMS to its folder")


def _is_setting(name: str) -> bool:
    """Nodes read their settings from ``QUORUS_...``. Those of secrets stay, for ``http`` steps."""
    return name.startswith("QUORUS_") and not name.startswith(("QUORUS_SECRET_", "QUORUS_VAULT_"))


def _end(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.wait(_STOP_TIMEOUT)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
