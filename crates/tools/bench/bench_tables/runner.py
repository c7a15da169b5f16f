"""Registers the tables, and runs their commands."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from .cells import medians

ROOT = Path(__file__).resolve().parents[4]

Json = dict[str, Any]


class Failure(Exception):
    """A benchmark has failed, or something that it needs is missing."""


@dataclass
class Runner:
    """Runs the commands of one table, and remembers them for the page, without their `extra` arguments."""

    programs: Path
    is_quick: bool
    timeout_seconds: float
    commands: list[str] = field(default_factory=list)

    @property
    def round_count(self) -> int:
        return 1 if self.is_quick else 3

    def size(self, full: str, quick: str) -> str:
        return quick if self.is_quick else full

    def rounds(self, seconds: int = 1) -> str:
        return f"--seconds {0.1 if self.is_quick else seconds} --rounds {self.round_count}"

    def output(self, command: str, *extra: str) -> str:
        self.commands.append(command)
        name, *arguments = command.split()
        program = [sys.executable, "-B"] if name == "python3" else [str(self.programs / name)]
        return output_of([*program, *arguments, *extra], self.timeout_seconds)

    def printed_table(self, arguments: str, *extra: str) -> list[str]:
        return table_in(self.output(f"enroute-bench {arguments}", *extra))

    def repeated_table(self, command: str, *extra: str) -> list[str]:
        """Returns the medians for a command that has no rounds of its own."""
        return medians([table_in(self.output(command, *extra)) for _ in range(self.round_count)])

    def report(self, arguments: str) -> Json:
        with tempfile.NamedTemporaryFile(suffix=".json") as file:
            self.output(f"enroute-bench {arguments}", "--json", file.name)
            report: Json = json.loads(Path(file.name).read_text())["report"]
            return report

    def simulation(self, arguments: str, *extra: str) -> Json:
        report: Json = json.loads(self.output(f"netsim {arguments}", "--json", *extra))
        return report


Measure = Callable[[Runner], list[str]]


@dataclass
class Table:
    measure: Measure
    # The servers, Python modules and further programs that the benchmark uses; see `programs.provide`.
    needs: tuple[str, ...]
    # Whether the figures need an idle machine.
    is_timed: bool


TABLES: dict[str, Table] = {}


def table(*needs: str, is_timed: bool = True) -> Callable[[Measure], None]:
    """Registers a function as the source of the table with its name."""

    def register(measure: Measure) -> None:
        TABLES[measure.__name__.replace("_", "-")] = Table(measure, needs, is_timed)

    return register


def output_of(command: list[str], timeout: float | None = None) -> str:
    """Runs a command in its own process group, so that its servers end with it even if it is interrupted."""
    null, pipe = subprocess.DEVNULL, subprocess.PIPE
    with subprocess.Popen(
        command, cwd=ROOT, text=True, start_new_session=True, stdin=null, stdout=pipe, stderr=pipe
    ) as process:
        try:
            output, errors = process.communicate(timeout=timeout)
        except subprocess.TimeoutExpired:
            raise Failure(f"{' '.join(command)} did not finish in {timeout} s") from None
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    if process.returncode != 0:
        raise Failure(f"{' '.join(command)} exited with {process.returncode}:\n{output[-4000:]}{errors}")
    return output


def table_in(output: str) -> list[str]:
    lines = [line for line in output.splitlines() if line.startswith("|")]
    if len(lines) < 3:
        raise Failure(f"this output has no table:\n{output}")
    return lines


def extract(pattern: str, output: str) -> list[str]:
    """Returns the groups of the first match."""
    found = re.search(pattern, output)
    if found is None:
        raise Failure(f"this output does not match {pattern!r}:\n{output}")
    return list(found.groups())
