"""The examples of the manual."""

import re
from pathlib import Path

from sandbox import run

REPOSITORY = Path(__file__).resolve().parents[2]


def block(heading, language, page):
    section = (REPOSITORY / "docs" / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    [text] = re.findall(f"```{language}\n(.*?)```", section, re.DOTALL)
    return text


def commands(heading, page="operations/deployment.md"):
    """The commands of a section that show no output."""
    return block(heading, "sh", page).replace("\\\n", "").splitlines()


def examples(heading, page="operations/deployment.md"):
    """The other commands of a section, each with its output."""
    text = block(heading, "console", page)
    return [tuple(example.split("\n", 1)) for example in re.split(r"^\$ ", text, flags=re.M)[1:]]


def shell(command):
    return run("bash", "-o", "pipefail", "-c", command)
