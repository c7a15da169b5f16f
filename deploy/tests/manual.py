"""The examples of docs/deployment.md."""

import re
from pathlib import Path

from sandbox import run

REPOSITORY = Path(__file__).resolve().parents[2]


def block(heading, language):
    section = (REPOSITORY / "docs/deployment.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    [text] = re.findall(f"```{language}\n(.*?)```", section, re.DOTALL)
    return text


def commands(heading):
    """The commands of a section that show no output."""
    return block(heading, "sh").splitlines()


def examples(heading):
    """The other commands of a section, each with its output."""
    return [tuple(example.split("\n", 1)) for example in re.split(r"^\$ ", block(heading, "console"), flags=re.M)[1:]]


def shell(command):
    return run("bash", "-o", "pipefail", "-c", command)
