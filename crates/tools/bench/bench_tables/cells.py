"""Reads and formats Markdown tables and their numbers."""

import re
from statistics import median

Rows = list[list[str]]


def rounded(number: float) -> str:
    """Formats a number with three significant digits and thousands separators."""
    scientific = f"{number:.2e}"
    decimals = max(0, 2 - int(scientific.split("e")[1])) if number else 0
    return f"{float(scientific):,.{decimals}f}"


def with_spread(runs: list[float]) -> str:
    """Formats the median of some runs, and half their range as a percentage of it."""
    return f"{rounded(median(runs))} ±{(max(runs) - min(runs)) / median(runs) * 50:.0f} %"


def markdown(header: list[str], rows: Rows, labels: int = 1) -> list[str]:
    """Formats a table whose first `labels` columns hold text."""
    alignment = ["---"] * labels + ["---:"] * (len(header) - labels)
    return [f"| {' | '.join(row)} |" for row in [header, alignment, *rows]]


def cells_of(line: str) -> list[str]:
    return [cell.strip() for cell in line.split("|")[1:-1]]


def rows_of(table: list[str]) -> Rows:
    """Returns the cells below the header."""
    return [cells_of(line) for line in table[2:]]


def numbers_in(text: str) -> list[float]:
    return [float(number.replace(",", "")) for number in re.findall(r"\d[\d,]*(?:\.\d+)?", text)]


def medians(rounds: list[list[str]]) -> list[str]:
    """Combines the tables of an odd number of rounds, by taking the median of each cell."""
    combined = []
    for lines in zip(*rounds, strict=True):
        columns = zip(*map(cells_of, lines), strict=True)
        combined.append(f"| {' | '.join(sorted(cells, key=numbers_in)[len(cells) // 2] for cells in columns)} |")
    return combined
