"""Installs the package outside of the checkout, and runs the samples of the manual with it."""

import os
import re
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from support import LIBRARY, PATIENCE, ROOT, running

import quorus

WHEELS = Path(sys.prefix) / "wheels"
"""`scripts/python.sh install` downloads them."""


def run(*command, cwd=None, **variables):
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | variables
    done = subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def install(folder, *requirements):
    """Makes a virtual environment, and returns its interpreter. Dependencies must be wheels, so nothing is compiled."""
    run(sys.executable, "-m", "venv", "--without-pip", folder)
    python = folder / "bin/python"
    pip = [sys.executable, "-m", "pip", "--python", python, "install", "--no-compile", "--no-cache-dir"]
    run(*pip, "--no-index", "--find-links", WHEELS, *requirements)
    return python


def python_blocks(path):
    return re.findall(r"^```python\n(.*?)^```$", path.read_text(), re.DOTALL | re.MULTILINE)


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    """An environment with the wheel, which is built from the source distribution."""
    folder = tmp_path_factory.mktemp("package")
    run(sys.executable, "-m", "build", "--no-isolation", "--outdir", folder, LIBRARY)
    (wheel,) = folder.glob("quorus_sdk-*-py3-none-any.whl")
    return install(folder / "venv", wheel, "pytest")


@pytest.fixture(scope="module")
def samples(tmp_path_factory):
    """A folder with the files of the manual. A further block of a file goes before its main part."""
    folder, manual = tmp_path_factory.mktemp("samples"), ROOT / "docs/python.md"
    found = re.findall(r"<!-- sample: (\S+) -->\n```\w+\n(.*?)^```$", manual.read_text(), re.DOTALL | re.MULTILINE)
    assert [text for name, text in found if name.endswith(".py")] == python_blocks(manual), "a block has no file"
    for name, text in found:
        file, main = folder / name, 'if __name__ == "__main__":'
        file.write_text(file.read_text().replace(main, f"{text}\n\n{main}") if file.exists() else text)
    (folder / "hello.py").write_text(python_blocks(LIBRARY / "README.md")[0])
    (folder / "readme.py").write_text(python_blocks(ROOT / "README.md")[0])
    return folder


@pytest.mark.slow
def test_the_samples_of_the_manual_run(python, samples, quorus_cluster, client):
    variables = {"QUORUS_ENDPOINTS": quorus_cluster.endpoints[0], "PYTHONPATH": ""}
    with running(python, "payments.py", cwd=samples, **variables) as worker:
        assert run(python, "shop.py", cwd=samples, **variables) == "shipped r-ada\n"
        followed = run(python, "follow.py", cwd=samples, **variables)
        assert "step_leased pay" in followed
        assert "CardDeclined" in followed
        deliver = runpy.run_path(str(samples / "payments.py"))["deliver"]
        tasks = quorus.Workflow("samples", defaults={"task": {"queue": "payments"}})
        tasks.output = tasks.step("lines", "import", ["a", "b"]).output
        client.apply(tasks)
        assert client.start(tasks).result(timeout=PATIENCE) == 2
        assert run(python, "buy.py", cwd=samples, **variables).startswith("reserved\nstock for bo: shipped ")
        assert run(python, "deposit.py", cwd=samples, **variables) == "750\n"
        assert run(python, "before_deploy.py", cwd=samples, **variables) == "0 open runs fit\n"
        assert client.start(deliver, {"number": "7", "cents": 1}).result(timeout=PATIENCE) == "shipped 7"
        worker.terminate()
        assert worker.wait(PATIENCE) == 0


@pytest.mark.slow
def test_the_fixtures_come_with_the_package(python, samples):
    assert "2 passed" in run(python, "-m", "pytest", cwd=samples, QUORUS_ENDPOINTS="not used", QUORUS_KEY="not used")


def test_the_workflow_of_the_manual_equals_its_yaml(samples, client):
    built = runpy.run_path(str(samples / "restock.py"))["restock"]
    assert client.apply(built).digest == client.apply(samples / "restock.yaml").digest


def test_the_template_of_the_manual_is_valid(samples, client):
    assert not client.apply(runpy.run_path(str(samples / "audit.py"))["audit"]).warnings


@pytest.mark.slow
def test_the_samples_pass_strict_type_checks_and_mistakes_do_not(python, samples):
    # With --strict, a comment that ignores no error is an error itself.
    (samples / "mistakes.py").write_text(
        "import quorus, payments, shop\n"
        "def wrong(ctx: quorus.Context, run: quorus.RunHandle) -> None:\n"
        "    ctx.step('a', payments.reserve, 5)  # type: ignore[arg-type]\n"
        "    run.result(payments.Receipt).total  # type: ignore[attr-defined]\n"
        "    shop.shop.step('a', 'b', retry={'max_attempts': 'many'})  # type: ignore[typeddict-item]\n"
    )
    run(sys.executable, "-m", "mypy", "--strict", "--python-executable", python, ".", cwd=samples)


@pytest.mark.slow
def test_it_installs_from_a_git_url(samples, quorus_cluster, tmp_path):
    repository = tmp_path / "repository"
    shutil.copytree(LIBRARY, repository / "client/python", ignore=shutil.ignore_patterns(".venv"))
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.org"]
    for command in (["init"], ["add", "."], ["commit", "--no-gpg-sign", "--message=test"]):
        run(*git, *command, cwd=repository)
    python = install(tmp_path / "venv", f"git+{repository.as_uri()}#subdirectory=client/python")
    assert run(python, "hello.py", cwd=samples, QUORUS_ENDPOINTS=quorus_cluster.endpoints[0]) == "Hello, world!\n"


def test_the_descriptors_are_those_of_the_api(tmp_path):
    run(sys.executable, LIBRARY / "tools/descriptors.py", tmp_path / "api.binpb")
    is_current = (tmp_path / "api.binpb").read_bytes() == (LIBRARY / "src/quorus/api.binpb").read_bytes()
    assert is_current, "the API has changed: run `scripts/python.sh descriptors`"


def test_the_version_is_that_of_the_programs():
    assert f'\nversion = "{quorus.__version__}"\n' in (ROOT / "Cargo.toml").read_text()
