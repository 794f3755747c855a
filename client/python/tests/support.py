import contextlib
import os
import subprocess
import time
from pathlib import Path

LIBRARY = Path(__file__).resolve().parents[1]
ROOT = LIBRARY.parents[1]
PATIENCE = 120


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition did not come true"
        time.sleep(0.02)
    return result


def failure_of(run):
    ended = run.wait(timeout=PATIENCE)
    assert ended.status == "failed"
    return ended.steps["work"].failure


def log_of(run, part):
    """Returns the log as soon as it has this part. Lines are stored apart from the run."""
    return until(lambda: part in (text := "\n".join(line.text for line in run.logs())) and text)


def lines_of(path):
    return path.read_text().splitlines() if path.exists() else []


def is_alive(pid):
    state = subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True, text=True).stdout.strip()
    return bool(state) and not state.startswith("Z")


@contextlib.contextmanager
def running(*command, cwd=None, **variables):
    with subprocess.Popen(command, cwd=cwd, env=os.environ | variables) as process:
        try:
            yield process
        finally:
            process.kill()
