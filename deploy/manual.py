"""Writes a man page for each command of a program, from its `--help`.

Usage: manual.py PROGRAM FOLDER
"""

import re
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

# clap indents the names of commands and flags by at most this much, and their descriptions by more.
NAME_INDENT_MAX = 6


@dataclass
class Entry:
    """A command, an argument or a flag. An empty line separates paragraphs."""

    name: str
    lines: list[str]


@dataclass
class Help:
    """The parts of a help text. `notes` has what follows the lists, with its layout."""

    about: list[str]
    usage: list[str]
    sections: dict[str, list[Entry]] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)

    def commands(self) -> list[Entry]:
        return [entry for entry in self.sections.get("Commands", []) if entry.name != "help"]


def parse(text: str) -> Help:
    about, found, rest = text.partition("Usage: ")
    if not found:
        raise ValueError(f"this help has no usage:\n{text}")
    usage, _, rest = rest.partition("\n\n")
    parsed = Help(about.strip().splitlines(), [line.strip() for line in usage.splitlines()])
    entries: list[Entry] = []
    lines = rest.splitlines()
    for number, line in enumerate(lines):
        indent = len(line) - len(line.lstrip())
        if line and indent == 0:
            following = "".join(lines[number + 1 : number + 2])
            is_commands = line.startswith("Commands")
            if not line.endswith(":") or not (is_commands or re.match(r" +[-<\[]", following)):
                parsed.notes = lines[number:]
                break
            entries = parsed.sections.setdefault("Commands" if is_commands else line[:-1], [])
        elif line.strip() and indent <= NAME_INDENT_MAX:
            name, *description = re.split(r" {2,}", line.strip(), maxsplit=1)
            entries.append(Entry(name, description))
        elif entries:
            entries[-1].lines.append(line.strip())
    return parsed


def escape(text: str) -> str:
    """Text that roff shows as it is, so that it can be pasted into a shell."""
    special = {"\\": r"\e", "-": r"\-", "'": r"\(aq", "`": r"\(ga", '"': r"\(dq", "~": r"\(ti", "^": r"\(ha"}
    return r"\&" * text.startswith(".") + "".join(special.get(c, c if c.isascii() else rf"\[u{ord(c):04X}]") for c in text)


def prose(lines: list[str], paragraph: str) -> list[str]:
    """Lines that roff fills again. Indented lines and items of a list stay lines of their own."""
    page = []
    for line in "\n".join(lines).strip().splitlines():
        if line.startswith(("- ", " ")):
            page.append(".br")
        page.append(escape(line) if line else paragraph)
    return page


def render(words: list[str], summary: str, parsed: Help, version: str) -> str:
    name = "-".join(words)
    page = [f'.TH "{escape(name.upper())}" 1 "" "Quorus {version}" "Quorus"', ".nh", ".ad l"]
    page += [".SH NAME", rf"{escape(name)} \- {escape(summary)}", ".SH SYNOPSIS", "\n.br\n".join(map(escape, parsed.usage))]
    page += [".SH DESCRIPTION", *prose(parsed.about, ".PP")]
    for title, entries in parsed.sections.items():
        page.append(f'.SH "{escape(title.upper())}"')
        if title == "Global options" and len(words) > 1:
            page += ["See", f".BR {words[0]} (1)."]
            continue
        is_commands = title == "Commands"
        for entry in parsed.commands() if is_commands else entries:
            tag = rf"\fB{escape(f'{name}-{entry.name}')}\fR(1)" if is_commands else rf"\fB{escape(entry.name)}\fR"
            page += [".TP", tag, *prose(entry.lines, ".IP")]
    if parsed.notes:
        page += [".SH NOTES", ".nf", *map(escape, parsed.notes), ".fi"]
    other = "-".join(words[:-1]) or ("quorus" if name == "quorusd" else "quorusd")
    return "\n".join([*page, '.SH "SEE ALSO"', f".BR {escape(other)} (1)", ""])


def output(*command: str) -> str:
    # The help shows the values of variables, so the program gets none of ours.
    return subprocess.run(command, env={"COLUMNS": "120"}, check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout


def write(program: Path, words: list[str], folder: Path, version: str) -> None:
    parsed = parse(output(str(program), *words[1:], "--help"))
    if words == ["quorus"]:
        # Only the help of a command has the details of these options.
        parsed.sections["Global options"] = parse(output(str(program), "version", "--help")).sections["Global options"]
    summary = re.split(r"\n\n|[.;]\s", "\n".join(parsed.about))[0].replace("\n", " ").removesuffix(".")
    (folder / f"{'-'.join(words)}.1").write_text(render(words, summary, parsed, version), encoding="ascii")
    for command in parsed.commands():
        write(program, [*words, command.name], folder, version)


def main() -> None:
    program, folder = map(Path, sys.argv[1:])
    write(program, [program.name], folder, output(str(program), "--version").split()[1])


if __name__ == "__main__":
    main()
