import itertools
import os
import random
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import enroute_pubsub as enroute

#: Long enough for a loaded machine. No passing test waits this long.
WAIT = 60
ROOT = Path(__file__).resolve().parents[3]
#: The program comes from its wheel, which is installed beside the interpreter.
PROGRAM = str(Path(sys.executable).with_name("enroute"))

for variable in ("BROKER", "IDENTITY", "INVITATION", "CA_FILE"):
    os.environ.pop(f"ENROUTE_{variable}", None)


def run(*command, **options):
    result = subprocess.run(command, capture_output=True, text=True, timeout=5 * WAIT, check=False, **options)
    assert result.returncode == 0, result.stderr
    return result


def numbers(subscription, count):
    return [subscription.next(WAIT).data["n"] for _ in range(count)]


class Broker:
    """An `enroute run` process."""

    def __init__(self, directory, *arguments, program=PROGRAM):
        self.program = program
        self.arguments = ["--data-dir", str(directory), *arguments]
        # The system assigns no port in this range to other sockets, so the port stays free during a restart.
        for port in random.sample(range(20_000, 30_000), 20):
            self.address = f"127.0.0.1:{port}"
            if self.start():
                return
        raise AssertionError("the broker does not start")

    def start(self):
        command = [self.program, "run", "--listen", self.address, *self.arguments]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self.listening = (line.split()[1] for line in self.process.stdout if line.startswith("listening"))
        self.first_address = next(self.listening, None)
        if self.first_address is None:
            self.kill()
        return self.first_address is not None

    def kill(self):
        self.process.kill()
        self.process.wait()
        self.process.stdout.close()

    def freeze(self):
        self.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.process.pid, os.WUNTRACED)

    def thaw(self):
        self.process.send_signal(signal.SIGCONT)

    def python(self, *arguments, **options):
        """Runs a Python program that connects to this broker by default."""
        return run(sys.executable, *arguments, env={**os.environ, "ENROUTE_BROKER": self.address}, **options)


@pytest.fixture
def start_broker(tmp_path):
    started, names = [], itertools.count()

    def start(*arguments, directory=None, **options):
        started.append(Broker(directory or tmp_path / f"broker-{next(names)}", *arguments, **options))
        return started[-1]

    yield start
    for broker in started:
        broker.kill()


@pytest.fixture
def broker(start_broker):
    return start_broker()


@pytest.fixture
def client(broker):
    with enroute.connect(broker.address) as client:
        yield client


@pytest.fixture(scope="module")
def local():
    """An embedded broker without storage, for tests that leave nothing behind."""
    with enroute.node() as node:
        yield node
