"""`quorus drill` with steps of a function that run side by side, and with checkpoints."""

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from support import PATIENCE

pytestmark = pytest.mark.slow

WORKER = """
import asyncio, time, quorus

worker = quorus.Worker()

def write(name, mode="w", after=0):
    time.sleep(after)
    with open(f"state/{name}", mode) as file:
        file.write("x")

@worker.task("branches")
async def branches(ctx: quorus.AsyncContext):
    await asyncio.gather(ctx.step("safe", write, "safe"), ctx.step("blind", write, "blind", "a", 0.3))

@worker.task("pieces")
def pieces(ctx: quorus.Context):
    for piece in range(ctx.last_checkpoint(int) or 0, 3):
        write(piece, "a" if piece == 2 else "w")
        ctx.checkpoint(piece + 1)

worker.run()
"""


def drill(folder, task_type):
    spec = {"steps": [{"id": "f", "task": {"type": task_type}}]}
    workflow = {"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": "x"}, "spec": spec}
    (folder / "x.json").write_text(json.dumps(workflow))
    (folder / "worker.py").write_text(WORKER)
    command = [Path(os.environ["QUORUS_PROGRAMS"]) / "quorus", "drill", "x.json", "--only", "repeat", "-o", "json"]
    command += ["--worker", shlex.join([sys.executable, "worker.py"])]
    command += ["--reset", "rm -rf state; mkdir state", "--observe", "grep -r '' state | sort"]
    ended = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=PATIENCE)
    assert ended.returncode == 1, ended.stderr + ended.stdout
    return json.loads(ended.stdout)["findings"]


def test_a_step_is_not_blamed_for_the_one_beside_it(tmp_path):
    assert [finding["step"] for finding in drill(tmp_path, "branches")] == ["f(blind)"]


def test_the_last_checkpoint_is_lost_too(tmp_path):
    assert [finding["trial"] for finding in drill(tmp_path, "pieces")] == ["repeat:f(checkpoint#3)"]
