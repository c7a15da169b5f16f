import socket
from contextlib import ExitStack

import pytest
from support import Broker, Process


@pytest.fixture
def spawn(tmp_path):
    """Starts processes in the test's directory, and kills them at its end."""
    with ExitStack() as stack:

        def start(*command, **options):
            process = Process(*command, cwd=tmp_path, **options)
            # pytest shows this if the test has failed.
            stack.callback(lambda: print(command, "".join(process.lines[-20:])[-2000:]))
            stack.callback(process.crash)
            return process

        yield start


@pytest.fixture
def broker(spawn):
    """A broker that has not started yet. A bound socket reserves its HTTP port across restarts."""
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        yield Broker(spawn, f"127.0.0.1:{reserved.getsockname()[1]}")
