"""Tries the definitions, commands, settings and Rust samples of the last release's manual with today's programs.

`scripts/last-release.sh` unpacks that release, and runs the samples of the other libraries.
"""

import functools
import json
import os
import re
import subprocess
import textwrap
from pathlib import Path

import pytest

from harness import PROGRAMS, ROOT, Cluster, Process, checked, run, until

RELEASE = Path(os.environ["QUORUS_LAST_RELEASE"])
PAGES = [RELEASE / "README.md", *sorted(page for page in RELEASE.glob("docs/**/*.md") if "adr" not in page.parts)]

# A sample with one of these words may fail. The changelog has its upgrade step.
REMOVED = ["quorus/postgres-query", "quorus/postgres-execute", "quorus/sqlite"]

CALL = re.compile(r"(?:^ *|\$ |\$\(|\| )(quorus(?:d|-chaos)? [^#|;)\n]*)", re.MULTILINE)
HEADER = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: sample}\nspec:\n"


def blocks(language, pages=PAGES):
    """Yields the place and the text of each block."""
    for page in pages:
        text = page.read_text()
        for found in re.finditer(rf"^( *)```{language}\n(.*?)^\1```$", text, re.DOTALL | re.MULTILINE):
            line = text.count("\n", 0, found.start()) + 1
            yield f"{page.relative_to(RELEASE)}:{line}", textwrap.dedent(found[2])


def cases(samples):
    return [pytest.param(text, id=place) for place, text in samples if not any(word in text for word in REMOVED)]


def program(name, *arguments, stdin=""):
    return run([str(PROGRAMS / name), *arguments], {}, stdin)


@pytest.mark.parametrize("word", REMOVED)
def test_the_changelog_has_the_upgrade_step(word):
    newest = re.split(r"^## (?=\d)", (ROOT / "CHANGELOG.md").read_text(), flags=re.MULTILINE)[1]
    assert word in newest


def definitions():
    for place, text in blocks("yaml"):
        if re.search("^kind: (Drill|Stub|WorkflowTest)$", text, re.MULTILINE):
            continue
        if "api_version: quorus/v1" in text:
            yield place, text
        elif text.startswith("- "):
            yield place, f"{HEADER}  timeout: 1d\n  steps:\n{textwrap.indent(text, '    ')}"
        elif place.startswith("docs/language/"):
            steps = "" if "steps:" in text else "  steps: [{id: work, task: {type: t}}]\n"
            yield place, HEADER + textwrap.indent(text, "  ") + steps


@pytest.mark.parametrize("text", cases(definitions()))
def test_a_definition_is_valid(text):
    checked(program("quorus", "validate", "--file", "-", stdin=text))


def test_a_test_of_a_workflow_passes_and_a_stub_starts(tmp_path):
    names = ["workflow.yaml", "workflow.test.yaml", "stub.yaml"]
    for name, (_, text) in zip(names, blocks("yaml", [RELEASE / "docs/testing.md"]), strict=True):
        (tmp_path / name).write_text(text)
    assert "2 passed" in checked(program("quorus", "test", str(tmp_path)))
    serve = [str(PROGRAMS / "quorus"), "stub", "serve", "-f", "stub.yaml", "--listen=127.0.0.1:0"]
    with Process(serve, {}, tmp_path / "stub", tmp_path) as stub:
        until("the stub prints its address", lambda: "http://" in stub.out.read_text(), stub)


@pytest.mark.parametrize("verb", [["validate", "--file"], ["test"]], ids=["validate", "test"])
def test_the_examples_pass(verb):
    checked(program("quorus", *verb, str(RELEASE / "examples")))


def commands():
    for language in ("sh", "console"):
        for place, text in blocks(language):
            calls = CALL.findall(text.replace("\\\n", " "))
            yield from ((f"{place}-{number}", call) for number, call in enumerate(calls))


@functools.cache
def help_of(*words):
    return checked(program(*words, "--help"))


def has_commands(command):
    return re.search(r"^Usage: .*<COMMAND>", help_of(*command), re.MULTILINE)


@pytest.mark.parametrize("call", cases(commands()))
def test_a_command_and_its_flags_exist(call):
    name, *words = re.sub(r"""'[^']*'?|"[^"]*"?| -- .*""", " ", call).split()
    command = [name]
    for word in words:
        if has_commands(command) and word in re.findall(r"^  ([a-z][a-z-]*)", help_of(*command), re.MULTILINE):
            command.append(word)
    assert not has_commands(command) or {"--help", "--version"} & set(words), call
    known = re.findall(r"(?<![\w-])--?[a-zA-Z][\w-]*", help_of(*command))
    flags = {word.partition("=")[0] for word in words if re.match("--?[a-z]", word)}
    assert flags <= set(known), call


@pytest.mark.parametrize("text", cases(block for block in blocks("toml") if "[dependencies]" not in block[1]))
def test_settings_are_valid(text, tmp_path):
    (file := tmp_path / "quorus.toml").write_text(text)
    checked(program("quorusd", "config", "print", "--config", str(file)))


@pytest.fixture(scope="module")
def rustc():
    """Cargo would compile the library again for another folder. So rustc gets the files that cargo has built here."""
    build = ["scripts/cargo", "build", "--workspace", "--locked", "--bin=quorus", "--message-format=json"]
    messages = subprocess.run(build, cwd=ROOT, stdout=subprocess.PIPE, check=True, text=True).stdout.splitlines()
    built = [message for message in map(json.loads, messages) if message["reason"] == "compiler-artifact"]
    command = ["rustc", "--edition=2024", "--cap-lints=allow"]
    command += {f"-Ldependency={Path(file).parent}" for artifact in built for file in artifact["filenames"]}
    files = {artifact["target"]["name"]: artifact["filenames"] for artifact in built}
    for crate in ("quorus_sdk", "serde", "serde_json", "tokio"):
        command += [f"--extern={crate}={file}" for file in files[crate]]

    def compile_program(source, folder):
        (folder / "sample.rs").write_text(source)
        subprocess.run([*command, "sample.rs"], cwd=folder, check=True)
        return folder / "sample"

    return compile_program


WORKER, *FRAGMENTS = (text for _, text in blocks("rust", [RELEASE / "docs/workers.md"]))
FRAGMENTS += (text for _, text in blocks("rust", [RELEASE / "docs/operate/encryption.md"]))


def test_the_worker_in_rust_works(rustc, tmp_path):
    _, workflow = next(blocks("yaml", [RELEASE / "docs/workers.md"]))
    with Cluster.start(tmp_path, secure=False, flags=["--shards=1"]) as cluster:
        node = cluster.variables["QUORUS_ENDPOINTS"].split(",")[0]
        worker = rustc(re.sub(r"127\.0\.0\.1:740\d", node, WORKER), tmp_path)
        with Process([str(worker)], {}, tmp_path / "worker"):
            cluster.quorus("start", "-f", "-", "--id=pay-1", "--input", '{"customer": "ada"}', "--wait", stdin=workflow)
        assert "charging 1200 cents" in cluster.quorus("runs", "logs", "pay-1")


def test_the_fragments_in_rust_compile(rustc, tmp_path):
    source = WORKER + textwrap.dedent("""
        use quorus_sdk::*;
        async fn import_line(_: &str) -> Result<(), TaskError> { Ok(()) }
        async fn work() -> Result<Value, TaskError> { Ok(Value::Null) }
    """)
    for number, fragment in enumerate(FRAGMENTS):
        error = "TaskError" if "TaskError" in fragment else "Box<dyn std::error::Error>"
        source += f"async fn sample_{number}(context: TaskContext) -> Result<Value, {error}> {{\n"
        source += f"{fragment};\nOk(Value::Null)\n}}\n"
    rustc(source, tmp_path)
