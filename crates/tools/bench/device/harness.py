"""The arguments, the working directory and the output of a benchmark."""

import argparse
import contextlib
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from machine import Failure


def program(path: str) -> str:
    if not Path(path).is_file():
        raise argparse.ArgumentTypeError(f"{path} does not exist")
    return str(Path(path).resolve())


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


@contextlib.contextmanager
def workplace() -> Iterator[tuple[contextlib.ExitStack, Path]]:
    """Yields a stack for processes, and a directory that remains after a failure."""
    directory = Path(tempfile.mkdtemp(prefix="enroute-bench-"))
    try:
        with contextlib.ExitStack() as stack:
            yield stack, directory
    except Failure as failure:
        sys.exit(f"error: {failure}\nThe logs are in {directory}.")
    shutil.rmtree(directory)


def print_table(table: list[list[str]]) -> None:
    heading, *rows = table
    for row in [heading, ["---", *["---:"] * len(heading[1:])], *rows]:
        print(f"| {' | '.join(row)} |")
