"""Real processes, and the code blocks of the manual."""

import json
import os
import re
import shutil
import subprocess
import threading
import urllib.request
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
ENROUTE = os.environ["ENROUTE"]
# Far longer than any step takes. Reaching it fails the test.
DEADLINE = 120


def require(found, what):
    if not found:
        (pytest.fail if os.environ.get("ENROUTE_REQUIRE_TOOLS") else pytest.skip)(f"{what} is not installed")
    return found


def program(name):
    return require(shutil.which(name), name)


def recipe(page, words):
    """Returns the code block of a guide that has these words."""
    blocks = re.findall(r"^```\w+\n(.*?)^```", (ROOT / "docs/guides" / page).read_text("utf-8"), re.S | re.M)
    (block,) = (it for it in blocks if words in it)
    return block


class Process(subprocess.Popen):
    """A process whose output and errors are collected as lines."""

    def __init__(self, *command, **options):
        super().__init__(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, encoding="utf-8", **options)
        self.lines, self.seen, self.arrivals = [], 0, threading.Semaphore(0)
        self.reader = threading.Thread(target=self.collect, daemon=True)
        self.reader.start()

    def collect(self):
        for line in self.stdout:
            self.lines.append(line)
            self.arrivals.release()
        self.arrivals.release()

    def expect(self, words):
        """Waits for the next line that has these words."""
        while self.arrivals.acquire(timeout=DEADLINE) and self.seen < len(self.lines):
            self.seen += 1
            if words in self.lines[self.seen - 1]:
                return self.lines[self.seen - 1]
        pytest.fail(f"{self.args} has not printed {words!r}:\n{''.join(self.lines)[-3000:]}")

    def finish(self, code=0):
        self.wait(DEADLINE)
        self.reader.join()
        output = "".join(self.lines)
        assert self.returncode == code, output
        return output

    def crash(self):
        self.kill()
        self.wait()

    def objects(self):
        return [json.loads(line) for line in self.lines if line.startswith("{")]


class Broker:
    def __init__(self, spawn, http):
        self.spawn, self.http = spawn, http

    def start(self, *options):
        addresses = ["--listen", "127.0.0.1:0", "--http", self.http]
        self.process = self.spawn(ENROUTE, "run", "--data-dir", "data", *addresses, *options)
        self.address = self.process.expect("listening /").split()[-1]
        self.process.expect("gateway http://")

    def run(self, command, *arguments):
        return self.spawn(ENROUTE, command, "--broker", self.address, *arguments)

    def subscribe(self, text):
        reader = self.run("sub", text)
        reader.expect("subscribed")
        return reader

    def metric(self, name):
        with urllib.request.urlopen(f"http://{self.http}/metrics", timeout=DEADLINE) as response:
            return int(re.search(rf"^enroute_{name} (\d+)$", response.read().decode(), re.M)[1])
