"""Starts a network from within a test. It ends with the block, and also if the test runner is killed."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from subprocess import PIPE, Popen
from typing import Any


@contextmanager
def network(*arguments: str) -> Iterator[Any]:
    # `cat` prints the addresses, and then runs until its input closes.
    command = ["netsim", "up", *arguments, "--", "sh", "-c", 'exec cat "$NETSIM_NETWORK" -']
    with Popen(command, stdin=PIPE, stdout=PIPE) as process:
        assert process.stdout
        line = process.stdout.readline()
        assert line, "the network did not start"
        yield json.loads(line)
