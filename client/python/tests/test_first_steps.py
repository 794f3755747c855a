"""Follows the README and the tutorial, with the programs and the Python library."""

import contextlib
import os
import re
import subprocess
import sys
from pathlib import Path

from support import PATIENCE, ROOT, until

DEV = "quorusd dev --nodes 3 --worker"


def blocks(page, language):
    return re.findall(rf"^```{language}\n(.*?)^```$", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE)


class Terminal:
    """Executes commands in an empty folder. It differs from a user's only in the ports."""

    def __init__(self, folder, stack):
        self.folder, self.stack, self.banner = folder / "work", stack, ""
        self.folder.mkdir()
        path = os.pathsep.join([os.environ["QUORUS_PROGRAMS"], str(Path(sys.executable).parent), os.environ["PATH"]])
        self.variables = {"PATH": path, "HOME": str(folder), "PYTHONPATH": os.environ["PYTHONPATH"]}

    def start(self, command, **options):
        process = subprocess.Popen(command.split(), cwd=self.folder, env=self.variables, text=True, **options)
        self.stack.enter_context(process)
        self.stack.callback(process.terminate)
        return process

    def run(self, command):
        """Returns the exit code, and all that the command prints."""
        if command == DEV:
            dev = self.start(f"{DEV} --port 0 --http-port 0 --quiet", stdout=subprocess.PIPE)
            while "Ctrl-C" not in self.banner:
                self.banner += next(dev.stdout)
            self.variables["QUORUS_ENDPOINTS"] = re.search(r"QUORUS_ENDPOINTS=(\S+)", self.banner)[1]
            return 0, self.banner
        if command.endswith("&"):
            self.start(command[:-1])
            return 0, ""
        if node := re.search(r"^ +1 +\S+ +(\S+) +(\d+)", self.banner, re.MULTILINE):
            command = command.replace("127.0.0.1:8401", node[1]).replace("PID", node[2])
        options = {"cwd": self.folder, "env": self.variables, "timeout": PATIENCE, "text": True}
        done = subprocess.run(["bash", "-c", command], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options)
        return done.returncode, done.stdout


def shows(printed, expected):
    """True if the expected texts are printed in their order. `…` stands for anything."""
    pieces = [piece.strip() for piece in re.split("[…\n]", expected)]
    return re.search(".*".join(re.escape(piece) for piece in pieces if piece), printed, re.DOTALL) is not None


def test_the_tutorial_works(tmp_path):
    with contextlib.ExitStack() as stack:
        terminal = Terminal(tmp_path, stack)
        (workflow,) = blocks("docs/tutorial.md", "yaml")
        (terminal.folder / "release.yaml").write_text(workflow)
        steps = re.split(r"^\$ ", "".join(blocks("docs/tutorial.md", "console")), flags=re.MULTILINE)[1:]
        assert len(steps) > 10
        for command, _, expected in (step.partition("\n") for step in steps):
            # A person is slower than the cluster.
            if command.startswith(("quorus runs why", "quorus cluster status")):
                until(lambda command=command, expected=expected: shows(terminal.run(command)[1], expected))
                continue
            code, printed = terminal.run(command)
            assert shows(printed, expected), f"{command}\n{printed}"
            codes = {"run                   failed": 3, "VIOLATED": 1}
            assert code == next((code for text, code in codes.items() if text in expected), 0), f"{command}\n{printed}"
        steps = terminal.run("quorus runs describe release-2")[1]
        assert re.findall(r"task +succeeded +(\d)", steps) == ["1", "1", "1"], steps


def test_the_samples_of_the_readme_work_together(tmp_path):
    with contextlib.ExitStack() as stack:
        terminal = Terminal(tmp_path, stack)
        texts = blocks("README.md", "yaml") + blocks("README.md", "python")
        for name, text in zip(["release.yaml", "greet.yaml", "worker.py"], texts, strict=True):
            (terminal.folder / name).write_text(text)
        commands = "".join(blocks("README.md", "sh")).splitlines()
        for command in (command for command in commands if not command.startswith(("make ", "export PATH"))):
            code, printed = terminal.run(command)
            assert code == 0, f"{command}\n{printed}"
            assert not command.startswith("curl") or '"run_id"' in printed, printed
        assert "Hello, Ada!" in printed
