"""The package `quorus-tools`, and what a user can do without a checkout."""

import csv
import json
import os
import shutil
import sys
import zipfile

import pytest
from support import ROOT, manual_block, run

TOOLS = ["quorus-bench", "quorus-chaos"]
EXPERIMENTS = ROOT / "chaos/experiments"
BENCH = "quorus bench chain --cluster 3 --runs 50 --concurrency 8 --output json"
ORDER = """
api_version: quorus/v1
kind: Workflow
metadata: {name: order}
spec:
  steps:
    - id: reserve
      task: {type: exec}
      with: {command: [touch, "/home/ada/shop/stock-${input.n}"]}
      compensate:
        task: {type: exec}
        with: {command: [rm, -f, "/home/ada/shop/stock-${input.n}"]}
    - id: charge
      needs: [reserve]
      task: {type: exec}
      with: {command: [sh, -c, 'echo paid REDIRECTION "$0"', "/home/ada/shop/payments-${input.n}"]}
      compensate:
        task: {type: exec}
        with: {command: [rm, -f, "/home/ada/shop/payments-${input.n}"]}
"""
DRILL = "quorus drill order.yaml --input n=1 --observe 'grep -rc . /home/ada/shop | sort' --reset 'rm -f /home/ada/shop/*'"


@pytest.fixture(scope="module")
def prefix(packages, tmp_path_factory):
    """A folder like /usr/local, with the contents of the tools' archive."""
    (archive,) = packages.glob("quorus_tools-*.tar.gz")
    folder = tmp_path_factory.mktemp("tools")
    run("tar", "-xf", archive, "-C", folder, "--strip-components=1")
    return folder


@pytest.fixture
def ada(machine):
    """Runs a script on the machine, as a user who is not root."""
    machine.sh("useradd --create-home ada")
    return lambda script, **options: machine.sh('exec su --login ada --command "set -e; $0"', script, **options)


def install(machine, beginning):
    """Follows the lines with `sudo` in a block of the manual."""
    lines = manual_block("docs/install.md", beginning).splitlines()
    machine.sh("\n".join(["cd /packages", *(line.removeprefix("sudo ") for line in lines if line.startswith("sudo "))]))


def test_all_forms_of_the_tools_have_the_same_stripped_programs_and_the_experiments(packages, prefix, tmp_path):
    (deb,), (wheel,) = packages.glob("quorus-tools_*.deb"), packages.glob("quorus_tools-*.whl")
    run("dpkg-deb", "--extract", deb, tmp_path / "deb")
    with zipfile.ZipFile(wheel) as files:
        files.extractall(tmp_path / "wheel")
    (data,) = tmp_path.glob("wheel/*.data")
    usr = tmp_path / "deb/usr"

    assert sorted(os.listdir(prefix / "bin")) == TOOLS
    for programs in [usr / "bin", data / "scripts"]:
        run("diff", "--recursive", prefix / "bin", programs)
    for share in [prefix / "share", usr / "share", data / "data/share"]:
        run("diff", "--recursive", EXPERIMENTS, share / "quorus/experiments")
    for tool in TOOLS:
        assert ".symtab" not in run("readelf", "--sections", "--wide", prefix / "bin" / tool)


def test_the_tools_have_the_licences_of_their_own_dependencies(prefix):
    documents = prefix / "share/doc/quorus-tools"
    rows = list(csv.DictReader((documents / "DEPENDENCIES.tsv").read_text().splitlines(), delimiter="\t"))
    programs = {row["crate"]: row["programs"] for row in rows}
    assert (programs["turmoil"], programs["fuser"], programs["tonic"]) == ("quorus-chaos", "quorus-chaos", "quorus-chaos,quorus-bench")
    assert "quorus-bench" in programs["hdrhistogram"]
    assert not {"criterion", "kube"} & programs.keys()
    texts = (documents / "DEPENDENCY-LICENSES.txt").read_text()
    assert [row["crate"] for row in rows if not row["licence"] or f"\n{row['crate']} {row['version']}: " not in texts] == []


def test_the_tools_have_man_pages_and_replace_no_file_of_quorus(packages, prefix):
    assert "--seed" in run("man", "--manpath", prefix / "share/man", "quorus-chaos-run")
    (archive,) = packages.glob("quorus-*.tar.gz")
    files = [name.split("/", 1)[1] for name in run("tar", "-tf", archive).splitlines() if not name.endswith("/")]
    assert "bin/quorus" in files and [file for file in files if (prefix / file).exists()] == []


def test_without_the_tools_bench_says_what_to_install(machine, ada):
    machine.install()
    assert "install the package `quorus-tools`" in ada(f"! {BENCH} 2>&1")


def test_a_drill_needs_no_tools_and_finds_the_step_that_charges_twice(machine, ada):
    machine.install()
    ada("mkdir shop; cat >order.yaml", input=ORDER.replace("REDIRECTION", ">"))
    assert json.loads(ada(f"{DRILL} --output json"))["verdict"] == "valid"

    ada("cat >order.yaml", input=ORDER.replace("REDIRECTION", ">>"))
    said = ada(f"{DRILL} || echo exit code $?")
    print(said)
    assert "repeat:charge" in said and "repeat:reserve" not in said and said.endswith("exit code 1")
    assert json.loads(ada(f"{DRILL} --output json || true"))["verdict"] == "violated"


@pytest.mark.parametrize(
    "beginning",
    ["sudo apt-get install ./quorus_*.deb ./quorus-tools", "sudo tar -xf quorus-*.tar.gz"],
    ids=["deb", "archive"],
)
def test_the_packages_alone_hold_a_game_day_and_measure(beginning, machine, ada):
    install(machine, beginning)
    said = ada("quorus-chaos run leader-kill 2>&1")
    print(said)
    assert "VALID" in said
    assert "A leader dies" in ada("cat results/leader-kill/*/report.html")
    assert json.loads(ada(BENCH))["steps_per_second"] > 0


def test_the_wheels_alone_measure_and_have_experiments_to_copy(packages, tmp_path):
    user = {"cwd": tmp_path, "env": {"HOME": str(tmp_path), "PATH": f"{tmp_path}/venv/bin:/usr/bin"}}
    run(sys.executable, "-m", "venv", "venv", **user)
    run("sh", "-ec", manual_block("docs/install.md", "pip install --no-index"), **user | {"cwd": packages})
    assert json.loads(run(*BENCH.split(), **user))["steps_per_second"] > 0
    run("quorus-chaos", "validate", "venv/share/quorus/experiments/leader-kill.json", **user)


def test_the_image_has_no_tools_until_the_recipe_of_the_manual_adds_them(packages, image, tmp_path):
    def inside(image, script):
        return run("podman", "run", "--rm", "--network=none", image, "sh", "-ec", script)

    assert inside(image, "cd /usr/bin; echo quorus*") == "quorus quorus-kube quorus-sql quorusd"
    (archive,) = packages.glob("quorus_tools-*.tar.gz")
    shutil.copy(archive, tmp_path)
    (tmp_path / "Containerfile").write_text(manual_block("docs/install.md", "FROM scratch AS tools"))
    run("podman", "build", "--pull-never", "--tag=localhost/with-tools", tmp_path)
    try:
        assert "leader-kill" in inside("localhost/with-tools", "quorus-chaos list")
        assert json.loads(inside("localhost/with-tools", BENCH))["steps_per_second"] > 0
    finally:
        run("podman", "rmi", "localhost/with-tools")


@pytest.mark.parametrize(
    ("forms", "programs"),
    [
        ("archive", "quorusd quorus quorus-kube quorus-sql"),
        ("tools archive", "quorusd quorus quorus-kube quorus-sql quorus-chaos quorus-bench"),
    ],
)
def test_the_tools_are_built_only_if_they_are_packed(forms, programs):
    assert run(ROOT / "deploy/pack.sh", "--prepare", *forms.split()) == programs


def test_packing_refuses_tools_without_a_form_or_without_their_programs(programs, tmp_path):
    def refusal(*arguments):
        return run("bash", "-c", '! "$@" 2>&1', "bash", ROOT / "deploy/pack.sh", *arguments)

    assert "the tools need a form" in refusal("--prepare", "chart", "tools")
    for program in ["quorusd", "quorus", "quorus-kube", "quorus-sql"]:
        (tmp_path / program).symlink_to(programs / program)
    assert "must have the programs quorus-chaos and quorus-bench" in refusal(tmp_path, tmp_path, "archive", "tools")
