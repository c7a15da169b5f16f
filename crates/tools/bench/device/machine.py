"""Processes, their use of the machine, and a link that can be cut."""

import contextlib
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

HOST = "127.0.0.1"
MIB = 1 << 20


class Failure(Exception):
    """A system has not done what it must."""


def wait_for(what: str, is_done: Callable[[], object], seconds: float = 180) -> None:
    deadline = time.monotonic() + seconds
    while not is_done():
        if time.monotonic() > deadline:
            raise Failure(f"timed out waiting for {what}")
        time.sleep(0.02)


def free_port() -> int:
    with socket.create_server((HOST, 0)) as listener:
        return int(listener.getsockname()[1])


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


def mount(stack: contextlib.ExitStack, path: Path, size: int) -> Path:
    """Creates a partition of `size` bytes at `path`, which ends with its `stack`."""
    path.mkdir()
    if subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", path], check=False).returncode:
        raise Failure("cannot mount the partition: put `unshare -rm` before the command")
    stack.callback(subprocess.check_call, ["umount", str(path)])
    return path


def numbers_in(file: Path) -> dict[str, int]:
    """Parses a file of `/proc` with lines such as `RssAnon: 12 kB`."""
    rows = (line.split() for line in file.read_text().splitlines())
    return {row[0].rstrip(":"): int(row[1]) for row in rows if len(row) > 1 and row[1].isdigit()}


class Process(subprocess.Popen[bytes]):
    """A process that ends with its `stack`. Its output goes to the file `log`, unless it has pipes."""

    def __init__(self, stack: contextlib.ExitStack, command: list[str], log: Path, **pipes: Any) -> None:
        with log.open("wb") as file:
            super().__init__(command, cwd=log.parent, **{"stdout": file, "stderr": file, **pipes})
        stack.callback(self.wait)
        stack.callback(self.kill)
        self.log, self.files, self.peak_bytes = log, Path(f"/proc/{self.pid}"), 0

    def own_bytes(self) -> int:
        """The resident memory without mapped files, which the kernel can drop."""
        status = numbers_in(self.files / "status")
        own = status["RssAnon"] + status["RssShmem"]
        # The kernel's own peak reveals growth between two samples.
        self.peak_bytes = max(self.peak_bytes, own << 10, (status["VmHWM"] - status["RssFile"]) << 10)
        return own << 10

    def watch_memory(self) -> None:
        def sample() -> None:
            with contextlib.suppress(OSError, KeyError):
                while True:
                    self.own_bytes()
                    time.sleep(0.01)

        threading.Thread(target=sample, daemon=True).start()

    def program_bytes(self) -> int:
        stripped = self.log.with_name("stripped")
        subprocess.run(["strip", "-o", stripped, self.files / "exe"], check=True)
        return stripped.stat().st_size

    def wake_ups(self) -> int:
        return sum(numbers_in(file)["voluntary_ctxt_switches"] for file in self.files.glob("task/*/status"))

    def cpu_seconds(self) -> float:
        # This is Linux's id for the CPU clock of a process.
        return time.clock_gettime(~self.pid << 3 | 2)

    def written_bytes(self) -> int:
        return numbers_in(self.files / "io")["write_bytes"]


class Uplink:
    """A TCP relay to a port."""

    def __init__(self, stack: contextlib.ExitStack, target: int) -> None:
        self.listener = stack.enter_context(socket.create_server((HOST, 0)))
        self.port: int = self.listener.getsockname()[1]
        self.target, self.is_up, self.lock = target, True, threading.Lock()
        self.sockets: list[socket.socket] = []
        threading.Thread(target=self.accept, daemon=True).start()

    def cut(self) -> None:
        with self.lock:
            self.is_up = False
            while self.sockets:
                with contextlib.suppress(OSError):
                    self.sockets.pop().shutdown(socket.SHUT_RDWR)

    def heal(self) -> None:
        self.is_up = True

    def accept(self) -> None:
        while self.listener.fileno() >= 0:
            with contextlib.suppress(OSError):
                self.connect(self.listener.accept()[0])

    def connect(self, near: socket.socket) -> None:
        with self.lock:
            if not self.is_up:
                return near.close()
            far = socket.create_connection((HOST, self.target))
            self.sockets += [near, far]
        for ends in [(near, far), (far, near)]:
            threading.Thread(target=self.copy, args=ends, daemon=True).start()

    @staticmethod
    def copy(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
