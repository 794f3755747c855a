"""Functions for child processes, which import this module."""

import multiprocessing
import os
import signal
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


def take_back(result: str, notes: Path):
    notes.write_text(f"{result}\n")


def wait_and_fail(notes: Path, ctx: quorus.Context):
    ctx.with_undo(take_back).step("take", str, "taken")
    ctx.publish("reply", ctx.receive("reply").value)
    raise quorus.TaskError("Refused", retryable=False)


def leave_a_pool():
    with multiprocessing.get_context("fork").Pool(1) as pool:
        pool.apply_async(time.sleep, (600,))
        return pool._pool[0].pid


def get_sigterm():
    os.kill(os.getpid(), signal.SIGTERM)
    return "alive"


if __name__ == "__main__":
    worker = quorus.Worker(queues=sys.argv[1])
    worker.task(process=True)(hold_the_interpreter)
    worker.task(leave_a_pool)
    worker.task(process=True)(get_sigterm)
    worker.run()
