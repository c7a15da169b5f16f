"""Measures many pages or leaves behind one narrow link, while publishing continues."""

import contextlib
import re
import resource
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from recovery import TOLERANCE, Stream
from systems import Enroute, Place, Subscriber, host, wait_for
from wan import Wan

LINK_BYTES_PER_SECOND = 125_000
EVENT_BYTES = 2_000
UPLINK_EVENT_BYTES = 4_000
DOWNTIME_SECONDS = 2
HTTP = ("127.0.0.1", 8080)
SOURCE = (0, 0)
FAR = (1, 0)


class Page:
    """A browser's EventSource, which reconnects after a second with its last id."""

    def __init__(self, network: Enroute, query: str = "") -> None:
        self.arrivals: dict[int, float] = {}
        self.numbers: list[int] = []
        self.is_open = False
        self.request = f"GET /v1/events?filter=n%3E%3D0{query} HTTP/1.0\r\nAccept: text/event-stream\r\n".encode()
        self.last_id = b""
        stop = threading.Event()
        network.stack.callback(stop.set)
        threading.Thread(target=self.run, args=[network.wan, stop], daemon=True).start()

    def run(self, wan: Wan, stop: threading.Event) -> None:
        while not stop.is_set():
            with contextlib.suppress(OSError), wan.inside(FAR[0]), socket.create_connection(HTTP) as connection:
                self.read(connection)
            stop.wait(1)

    def read(self, connection: socket.socket) -> None:
        resume = b"Last-Event-ID: %s\r\n" % self.last_id if self.last_id else b""
        connection.sendall(self.request + b"Host: %s\r\n%s\r\n" % (HTTP[0].encode(), resume))
        for line in connection.makefile("rb"):
            self.is_open = True
            if line.startswith(b"id:"):
                self.last_id = line[3:].strip()
            elif number := re.search(rb'"n":(\d+)', line):
                self.numbers.append(int(number[1]))
                self.arrivals[self.numbers[-1]] = time.monotonic()


class Brokers(Enroute):
    """The source is in one region. The broker `FAR` and its leaves are in the other."""

    def start_with(self, place: Place, *options: str) -> None:
        config = self.directory / "enroute.toml"
        config.write_text('compression = "off"\n')
        command = [self.program, "run", "--config", str(config), "--open-network", "--listen", f"{host(place)}:7440"]
        self.brokers[place] = self.spawn(place, [*command, "--data-dir", str(self.directory / host(place)), *options])

    def start_far(self, role: str) -> None:
        self.start_with(FAR, f"{role}={host(SOURCE)}:7440", f"--http={HTTP[0]}:{HTTP[1]}")

    def wait_until_up(self, place: Place) -> None:
        wait_for("a broker", lambda: bool(self.status(place)))

    def restart_far(self) -> None:
        self.brokers[FAR].terminate()
        self.brokers[FAR].wait()
        time.sleep(DOWNTIME_SECONDS)
        self.start_far("--peer")

    def consumer_at_new_leaf(self, place: Place) -> Subscriber:
        self.start_with(place, f"--leaf={host(FAR)}:7440")
        self.wait_until_up(place)
        command = [self.program, "sub", f"--broker={host(place)}:7440", f"--durable=leaf-{place[1]}", "n >= 0"]
        process = self.spawn(place, command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        assert process.stdout and process.stderr
        process.stderr.readline()
        return Subscriber(process.stdout)


@contextlib.contextmanager
def new_network(wan: Wan, role: str, rate: float | None) -> Iterator[Brokers]:
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        wan.rate = rate
        network = Brokers(wan, 1, Path(directory), stack)
        network.brokers = {}
        network.start_with(SOURCE)
        network.wait_until_up(SOURCE)
        network.start_far(role)
        network.wait_until_up(FAR)
        yield network


def open_pages(network: Enroute, count: int) -> list[Page]:
    pages = [Page(network) for _ in range(count)]
    wait_for("the pages", lambda: all(page.is_open for page in pages))
    return pages


def check_order(pages: list[Page]) -> None:
    for numbers in [page.numbers.copy() for page in pages]:
        if not numbers or numbers != list(range(numbers[0], numbers[0] + len(numbers))):
            raise RuntimeError("a page has not received each event once and in order")


def prompt_stream(network: Enroute, arrivals: list[dict[int, float]], percent: int) -> Stream:
    stream = Stream(network, arrivals, percent / 100 * LINK_BYTES_PER_SECOND / EVENT_BYTES, EVENT_BYTES)
    wait_for("prompt events", lambda: stream.highest_lag(5) < TOLERANCE)
    return stream


def pages_after_restart(wan: Wan, count: int, percent: int) -> str:
    with new_network(wan, "--peer", LINK_BYTES_PER_SECOND) as network:
        pages = open_pages(network, count)
        stream = prompt_stream(network, [page.arrivals for page in pages], percent)
        network.restart_far()
        cells = stream.recovery(0)
        check_order(pages)
        return cells


def leaves_after_restart(wan: Wan) -> str:
    with new_network(wan, "--peer", LINK_BYTES_PER_SECOND) as network:
        consumers = [network.consumer_at_new_leaf((FAR[0], number)) for number in range(1, 13)]
        stream = prompt_stream(network, [consumer.arrivals for consumer in consumers], 30)
        network.restart_far()
        return stream.recovery(0)


def subscriber_beside_history(wan: Wan) -> str:
    with new_network(wan, "--peer", LINK_BYTES_PER_SECOND) as network:
        stream = prompt_stream(network, [network.subscribe(FAR, "n >= 0")[0].arrivals], 30)
        time.sleep(10)
        pages = [Page(network, "&since=10s") for _ in range(20)]
        cells = stream.recovery(0)
        check_order(pages)
        return cells


def copies_on_uplink(wan: Wan, count: int) -> str:
    with new_network(wan, "--leaf", None) as network:
        pages = open_pages(network, count)
        stream = Stream(network, [page.arrivals for page in pages], 10, UPLINK_EVENT_BYTES)
        wait_for("prompt events", lambda: stream.highest_lag(3) < TOLERANCE)
        first = stream.missing
        before = wan.bytes
        stream.highest_lag(10)
        check_order(pages)
        return f"{(wan.bytes - before) / (stream.missing - first) / UPLINK_EVENT_BYTES:.2f}"


def print_table(round_trip: float) -> None:
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    wan = Wan(2, round_trip)
    print("| readers | load | time until the lag is normal | highest lag | copies on the uplink |")
    print("| --- | ---: | ---: | ---: | ---: |")
    for count, percent in [(20, 30), (1_000, 10)]:
        cells = pages_after_restart(wan, count, percent)
        print(f"| {count:,} pages, after a restart of their broker | {percent} % | {cells} | |", flush=True)
    print(f"| twelve leaves, after a restart of their hub | 30 % | {leaves_after_restart(wan)} | |", flush=True)
    cells = subscriber_beside_history(wan)
    print(f"| a plain subscriber, while 20 pages open with `since=10s` | 30 % | {cells} | |", flush=True)
    for count in [8, 200]:
        print(f"| {count} pages at a leaf | | | | {copies_on_uplink(wan, count)} |", flush=True)
