"""Reads and replaces the generated blocks of a page, which are between `<!-- NAME -->` and `<!-- end -->`."""

import fcntl
import re
from pathlib import Path

from .runner import Failure

MAX_COMMAND_COLUMNS = 118


def locate(text: str, name: str) -> re.Match[str]:
    found = re.search(rf"<!-- {name} -->\n(.*?)<!-- end -->", text, re.DOTALL)
    if found is None:
        raise Failure(f"the page has no place for the table {name}")
    return found


def read_block(page: Path, name: str) -> list[str]:
    with page.open(encoding="utf-8") as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        return locate(file.read(), name)[1].strip("\n").splitlines()


def write_block(page: Path, name: str, lines: list[str]) -> None:
    with page.open("r+", encoding="utf-8") as file:
        # Several invocations may measure untimed tables at the same time.
        fcntl.flock(file, fcntl.LOCK_EX)
        old = locate(file.read(), name)
        file.seek(0)
        file.write("\n".join([old.string[: old.start(1)], *lines, "", old.string[old.end(1) :]]))
        file.truncate()


def as_code(command: str) -> str:
    """Indents a command, and wraps it before an option."""
    first, *options = re.split(r" (?=--)", command.strip())
    lines = ["    " + first]
    for option in options:
        if len(lines[-1]) + len(option) >= MAX_COMMAND_COLUMNS:
            lines.append(" " * 7)
        lines[-1] += " " + option
    return " \\\n".join(lines)
