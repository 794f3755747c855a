"""What all checks use to run programs and to wait."""

import re
import subprocess
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]


def run(*command, check=True, **options):
    """Returns what the command printed. If it fails, the check fails with its output."""
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True, check=False, **options)
    assert not check or done.returncode == 0, f"{done.args} ended with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def manual_block(page, beginning):
    """The only block of code in a page of the manual that has this beginning."""
    (block,) = re.findall(rf"```\w+\n({re.escape(beginning)}.*?)```", (ROOT / page).read_text(), re.DOTALL)
    return block


def until(what, condition, seconds=120):
    """Calls `condition` until it returns something true, and returns that."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"waited {seconds} s in vain for: {what}"
        time.sleep(0.3)
    return result
