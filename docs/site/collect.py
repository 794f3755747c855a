"""Collects the sources of the site: the README, and all that it links to, directly or through other pages.

Usage: collect.py CHECKOUT FOLDER

The table of contents follows the index, docs/README.md. A page that it does not list stands below one that links to it.
"""

import html
import os
import re
import shutil
import sys
from pathlib import Path

HOME, INDEX = Path("README.md"), Path("docs/README.md")
LINK = re.compile(r"(?<=\]\()([^)#:\s]+)(?=[#)])")
"""The path of a link to a file of the project."""
SHOWN = {".md", ".png", ".svg", ".json", ".txt"}
"""Other files become texts, which browsers show and don't download."""


class Site:
    """The files that were collected so far."""

    def __init__(self, checkout: Path, folder: Path) -> None:
        self.checkout, self.folder = checkout, folder
        self.links: dict[Path, list[Path]] = {}

    def add(self, path: Path) -> Path:
        """Copy a file or folder with all that it links to, and return its path in the site."""
        source = self.checkout / path
        if (source / "README.md").is_file():
            return self.add(path / "README.md")
        if source.is_dir():
            return self.add_listing(path)
        name = path if path.suffix in SHOWN else path.with_name(f"{path.name}.txt")
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        if path.suffix != ".md":
            shutil.copyfile(source, self.folder / name)
        elif path not in self.links:
            self.links[path] = []
            text = LINK.sub(lambda link: self.follow(path, link[0]), source.read_text(encoding="utf-8"))
            (self.folder / name).write_text(text, encoding="utf-8")
        return name

    def follow(self, page: Path, link: str) -> str:
        """Add what a link leads to, and return the link for the site."""
        path = Path(os.path.normpath(page.parent / link))
        if not (self.checkout / path).exists():
            sys.exit(f"{page}: the link to {link} leads nowhere")
        name = self.add(path)
        if name.suffix == ".md":
            self.links[page].append(name)
        return os.path.relpath(name, page.parent)

    def add_listing(self, path: Path) -> Path:
        """Write a page that lists the files in a folder."""
        files = sorted(file.name for file in (self.checkout / path).iterdir() if file.is_file() and file.suffix != ".md")
        items = "".join(f'<li><a href="{self.add(path / name).name}">{html.escape(name)}</a></li>' for name in files)
        (self.folder / path).mkdir(parents=True, exist_ok=True)
        listing = f'<!doctype html><meta charset="utf-8"><title>{path}</title><h1>{path}</h1><ul>{items}</ul>'
        (self.folder / path / "files.html").write_text(listing, encoding="utf-8")
        return path / "files.html"

    def entry(self, page: Path) -> str:
        """The link to a page, with its heading."""
        heading = (self.folder / page).read_text(encoding="utf-8").partition("\n")[0]
        return f"[{heading.removeprefix('# ')}]({page})"

    def summary(self) -> str:
        """The table of contents."""
        placed: dict[Path, list[Path]] = {HOME: [], INDEX: []}
        parts: dict[str, list[Path]] = {}
        for part in (self.folder / INDEX).read_text(encoding="utf-8").split("\n## ")[1:]:
            linked = dict.fromkeys(Path(os.path.normpath(INDEX.parent / link)) for link in LINK.findall(part))
            pages = parts[part.partition("\n")[0]] = [page for page in linked if page in self.links and page not in placed]
            placed |= {page: [] for page in pages}
        listed = list(placed)[2:]
        for page in self.links.keys() - placed.keys():
            # The page that links to most of its neighbours is the index of their folder.
            folder = page.parent.parent if page.name == "README.md" else page.parent
            parent = max(listed, key=lambda other: len({link for link in self.links[other] if folder in link.parents}))
            placed[parent].append(page)
        lines = [self.entry(HOME), self.entry(INDEX)]
        for title, pages in parts.items():
            lines.append(f"\n# {title}\n")
            for page in pages:
                order = [*self.links[page], *sorted(placed[page])]
                lines.append(f"- {self.entry(page)}")
                lines += [f"  - {self.entry(below)}" for below in sorted(placed[page], key=order.index)]
        return "\n".join(lines) + "\n"


def main() -> None:
    """Collect the files, and write the table of contents."""
    site = Site(Path(sys.argv[1]), Path(sys.argv[2]))
    site.add(HOME)
    (site.folder / "SUMMARY.md").write_text(site.summary(), encoding="utf-8")


if __name__ == "__main__":
    main()
