"""Lists the crates that are linked into the programs, and collects their licences and those of the console's files.

Usage, in a checkout: dependencies.py FOLDER PROGRAM...
"""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

CRATES = {
    "quorusd": "quorus-node",
    "quorus": "quorus-client",
    "quorus-kube": "quorus-kube",
    "quorus-sql": "quorus-sql",
    "quorus-chaos": "quorus-chaos",
    "quorus-bench": "quorus-benches",
}
CONSOLE_FILES = Path("node/console/src/assets/vendor")
LICENCE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)", re.IGNORECASE)

Crate = tuple[str, str]
"""A name and a version."""


def cargo(*arguments: str) -> str:
    return subprocess.run(["cargo", *arguments, "--locked"], check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout


def edges(tree: str) -> dict[Crate, set[Crate]]:
    """What each crate depends on, from the lines of `cargo tree --prefix depth`."""
    needs: dict[Crate, set[Crate]] = {}
    path: list[Crate] = []
    for depth, name, version in re.findall(r"^(\d+)(\S+) v(\S+)", tree, re.MULTILINE):
        path[int(depth) :] = [(name, version)]
        needs.setdefault(path[-1], set())
        if len(path) > 1:
            needs[path[-2]].add(path[-1])
    return needs


def reachable(needs: dict[Crate, set[Crate]], name: str) -> set[Crate]:
    (root,) = (crate for crate in needs if crate[0] == name)
    found, waiting = {root}, [root]
    while waiting:
        new = needs[waiting.pop()] - found
        found |= new
        waiting += new
    return found


def licence_files(folder: Path) -> list[Path]:
    """Also those in subfolders, where a crate has the C or C++ library that it compiles."""
    files = (path for path in folder.rglob("*") if LICENCE_FILE.match(path.name) or path.parent.name == "LICENSES")
    return sorted(path for path in files if path.is_file() and path.suffix not in {".rs", ".py", ".sh", ".go"})


def main() -> None:
    out = Path(sys.argv[1])
    # The programs are built with the features of the whole workspace.
    needs = edges(cargo("tree", "--workspace", "--edges", "normal,no-proc-macro", "--prefix", "depth", "--color", "never"))
    linked = {program: reachable(needs, CRATES[program]) for program in sys.argv[2:]}
    packages = json.loads(cargo("metadata", "--format-version", "1"))["packages"]

    rows = ["crate\tversion\tlicence\tprograms\trepository"]
    texts: dict[str, list[str]] = defaultdict(list)
    for package in sorted(packages, key=lambda package: (package["name"], package["version"])):
        crate = (package["name"], package["version"])
        programs = [program for program in linked if crate in linked[program]]
        if not programs or package["source"] is None:
            continue
        licence = package["license"] or f"see {package['license_file']}"
        rows.append("\t".join([*crate, licence, ",".join(programs), package["repository"] or ""]))
        folder = Path(package["manifest_path"]).parent
        files = licence_files(folder)
        for file in files:
            texts[file.read_text(encoding="utf-8", errors="replace").strip()].append(f"{' '.join(crate)}: {file.relative_to(folder)}")
        if not files:
            texts["These crates name their licence, but have no file with its text."].append(f"{' '.join(crate)}: {licence}")

    # Both packages have the console: the simulation in `quorus-chaos` links the whole node.
    for file in sorted(CONSOLE_FILES.glob("*/LICENSE")):
        texts[file.read_text(encoding="utf-8").strip()].append(f"{file.parent.name}, in the web console: LICENSE")

    (out / "DEPENDENCIES.tsv").write_text("\n".join(rows) + "\n", encoding="utf-8")
    parts = ("\n".join(["=" * 80, *sources, "-" * 80, text, ""]) for text, sources in texts.items())
    (out / "DEPENDENCY-LICENSES.txt").write_text("\n".join(parts), encoding="utf-8")


if __name__ == "__main__":
    main()
