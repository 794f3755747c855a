"""The files of `make dist`, the archive and the wheel."""

import csv
import hashlib
import io
import re
import sys
import tarfile
import zipfile

import pytest
from support import ROOT, run

PROGRAMS = ["quorus", "quorusd", "quorus-kube", "quorus-sql"]


@pytest.fixture(scope="module")
def prefix(packages, tmp_path_factory):
    """A folder like /usr/local, with the contents of the archive."""
    (archive,) = packages.glob("quorus-*.tar.gz")
    folder = tmp_path_factory.mktemp("prefix")
    run("tar", "-xf", archive, "-C", folder, "--strip-components=1")
    return folder


def test_each_file_has_a_checksum(packages):
    checked = run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=packages).splitlines()
    assert {line.removesuffix(": OK") for line in checked} == {file.name for file in packages.iterdir()} - {"SHA256SUMS"}


@pytest.mark.parametrize("program", PROGRAMS)
def test_all_forms_have_the_same_stripped_program(program, packages, prefix, image, tmp_path):
    (deb,), (wheel,) = packages.glob("quorus_*.deb"), packages.glob("quorus_bin-*.whl")
    sections = run("readelf", "--sections", "--wide", prefix / "bin" / program)
    assert ".text" in sections and ".symtab" not in sections and ".debug_info" not in sections
    expected = hashlib.sha256((prefix / "bin" / program).read_bytes()).hexdigest()

    run("dpkg-deb", "--extract", deb, tmp_path)
    assert hashlib.sha256((tmp_path / "usr/bin" / program).read_bytes()).hexdigest() == expected
    with zipfile.ZipFile(wheel) as files:
        (name,) = (name for name in files.namelist() if name.endswith(f"/scripts/{program}"))
        assert hashlib.sha256(files.read(name)).hexdigest() == expected
    assert run("podman", "run", "--rm", "--network=none", image, "sha256sum", f"/usr/bin/{program}").split()[0] == expected


@pytest.mark.parametrize("name", ["quorus", "quorus_tools"])
def test_the_archive_changes_no_owner_and_lets_nobody_else_write(name, packages):
    (archive,) = packages.glob(f"{name}-*.tar.gz")
    with tarfile.open(archive) as files:
        assert {(file.uid, file.gid, file.mode) for file in files} == {(0, 0, 0o755), (0, 0, 0o644)}


def test_the_dependencies_are_those_of_the_programs_and_have_their_licences(prefix):
    documents = prefix / "share/doc/quorus"
    rows = list(csv.DictReader(io.StringIO((documents / "DEPENDENCIES.tsv").read_text()), delimiter="\t"))
    programs = {row["crate"]: row["programs"] for row in rows}
    assert (programs["librocksdb-sys"], programs["kube"], programs["tonic"]) == ("quorusd", "quorus-kube", "quorusd,quorus")
    assert not {"proptest", "turmoil", "quorus-engine"} & programs.keys()
    texts = (documents / "DEPENDENCY-LICENSES.txt").read_text()
    assert [row["crate"] for row in rows if not row["licence"] or f"\n{row['crate']} {row['version']}: " not in texts] == []
    assert "rocksdb/LICENSE.leveldb" in texts
    assert "dagre, in the web console" in texts


@pytest.mark.parametrize("command", ["quorus", "quorusd", "quorusd serve", "quorusd accept-copy", "quorus start", "quorus auth keys create"])
def test_a_man_page_has_every_word_of_the_help(command, prefix):
    environment = {"PATH": f"{prefix}/bin:/usr/bin", "MANWIDTH": "1000", "LC_ALL": "C.UTF-8"}
    page = run("man", "--manpath", prefix / "share/man", command.replace(" ", "-"), env=environment)
    text = run(*command.split(), "--help", env=environment)
    if " " in command:
        # Only the page of the program lists them.
        text = re.sub(r"Global options:\n(\n* .*\n?)*", "", text)
    text = re.sub(r"(?m)^Usage:|^\S.*:$|^  help .*", "", text)
    assert [word for word in text.split() if word not in page] == []


def test_bash_completes_a_command(prefix):
    script = f"source {prefix}/share/bash-completion/completions/quorusd; COMP_WORDS=(quorusd ser); COMP_CWORD=1; _quorusd quorusd ser quorusd"
    assert run("bash", "-c", script + "; echo $COMPREPLY") == "serve"


def test_the_wheel_alone_runs_a_first_workflow(packages, tmp_path):
    (wheel,) = packages.glob("quorus_bin-*.whl")
    assert "manylinux" in wheel.name
    user = {"cwd": tmp_path, "env": {"HOME": str(tmp_path), "PATH": f"{tmp_path}/venv/bin:/usr/bin"}}
    run(sys.executable, "-m", "venv", "venv", **user)
    run("pip", "install", "--no-index", wheel, **user)
    run("quorus", "init", "first", **user)
    assert "HELLO ADA" in run("quorus", "try", "first/hello.yaml", "--input", '{"name": "Ada"}', **user)


def test_the_image_has_its_tools_and_is_not_root(image):
    def inside(*command):
        return run("podman", "run", "--rm", "--network=none", "--read-only", image, *command)

    assert inside("id") == "uid=10001(quorus) gid=10001(quorus) groups=10001(quorus)"
    assert inside("kubectl", "version", "--client").startswith("Client Version")
    assert inside("git", "--version").startswith("git version")


def test_packing_refuses_a_folder_without_programs_and_keeps_the_old_files(tmp_path):
    (tmp_path / "SHA256SUMS").write_text("0  quorus-old.tar.gz\n")
    (tmp_path / "quorus-old.tar.gz").touch()
    said = run("bash", "-c", '! "$@" 2>&1', "bash", ROOT / "deploy/pack.sh", tmp_path, tmp_path, "archive")
    assert "must have the programs quorusd, quorus, quorus-kube and quorus-sql" in said
    assert (tmp_path / "quorus-old.tar.gz").exists()


def test_packing_refuses_a_program_that_rhel_9_cannot_start(tmp_path):
    source = tmp_path / "new.c"
    source.write_text("#include <stdlib.h>\nint main(void) { return arc4random(); }\n")
    for program in PROGRAMS:
        run("gcc", source, "-o", tmp_path / program)
    said = run("bash", "-c", '! PORTABLE= "$@" 2>&1', "bash", ROOT / "deploy/pack.sh", tmp_path, tmp_path, "archive")
    assert "quorusd needs GLIBC_2.36, beyond the C and C++ libraries of RHEL 9\n  arc4random" in said
    assert "set PORTABLE=0" in said
