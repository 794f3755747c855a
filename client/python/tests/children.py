"""Functions for child processes, which import this module."""

import os
import subprocess
import sys
import time
from pathlib import Path

import quorus


def parent_and_own() -> tuple[int, int]:
    return os.getppid(), os.getpid()


def die_once(ctx: quorus.Context):
    pids = ctx.step("pids", parent_and_own)
    ctx.log("in the child")
    if ctx.attempt == 1:
        os._exit(7)
    return *pids, os.getpid()


def ignore_cancellation(notes: Path):
    with subprocess.Popen(["sleep", "600"]) as grandchild:
        notes.write_text(f"{os.getpid()}\n{grandchild.pid}\n")
        time.sleep(600)


def hold_the_interpreter(notes: Path):
    notes.write_text(f"{os.getpid()}\n")
    sum(range(10**11))


if __name__ == "__main__":
    worker = quorus.Worker(queues=sys.argv[1])
    worker.task(process=True)(hold_the_interpreter)
    worker.run()
