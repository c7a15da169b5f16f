"""Networks of Enroute and of NATS, with a publisher in the first region and subscribers in the others."""

import contextlib
import json
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import IO, Any

from wan import Wan

# A region, and the number of a broker in it.
Place = tuple[int, int]
Event = dict[str, Any]


def wait_for(what: str, is_done: Callable[[], bool], seconds: float = 90) -> None:
    deadline = time.monotonic() + seconds
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.05)


def host(place: Place) -> str:
    return f"10.{place[0]}.0.{place[1] + 1}"


class Network:
    """The processes of one system, which end with its `stack`."""

    def __init__(self, wan: Wan, brokers: int, directory: Path, stack: contextlib.ExitStack) -> None:
        self.wan, self.directory, self.stack = wan, directory, stack
        self.places = [(region, number) for region in range(len(wan.devices)) for number in range(brokers)]
        self.source = (0, brokers - 1)
        self.remote = [place for place in self.places if place[0] > 0]

    def spawn(self, place: Place, command: list[str], **pipes: Any) -> subprocess.Popen[bytes]:
        with self.wan.inside(place[0]):
            process = subprocess.Popen(command, **{"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL, **pipes})
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process


class Subscriber:
    """Records the time at which each numbered event arrives."""

    def __init__(self, lines: IO[bytes]) -> None:
        self.arrivals: dict[int, float] = {}
        threading.Thread(target=self.read, args=[lines], daemon=True).start()

    def read(self, lines: IO[bytes]) -> None:
        with contextlib.suppress(OSError):
            for line in lines:
                if line.startswith(b"{") and "n" in (event := json.loads(line)):
                    self.arrivals[event["n"]] = time.monotonic()


class Enroute(Network):
    """Each broker states its region, and has the first broker of its region and that of the next one as its peers."""

    program = "enroute"

    def start(self) -> None:
        self.brokers: dict[Place, subprocess.Popen[bytes]] = {}
        (self.directory / "enroute.toml").write_text('compression = "off"\n')
        for place in self.places:
            self.start_broker(place)
        self.settle()

    def settle(self) -> None:
        """Waits until the brokers have stopped changing their links and costs, which floods link states."""

        def links() -> list[list[tuple[str, int]]]:
            return [[(it["neighbour"], it["cost"]) for it in self.status(at)["broker"]["links"]] for at in self.places]

        def is_steady() -> bool:
            before = links()
            time.sleep(8)
            return links() == before

        wait_for("the links between regions", lambda: all(map(self.has_standbys, self.places)))
        wait_for("steady links", is_steady, 180)

    def start_broker(self, place: Place) -> None:
        peers = [(place[0], 0), ((place[0] + 1) % len(self.wan.devices), 0)]
        command = [self.program, "run", "--config", str(self.directory / "enroute.toml"), "--region", f"r{place[0]}"]
        command += ["--listen", f"{host(place)}:7440", "--data-dir", str(self.directory / host(place))]
        command += ["--open-network"]
        self.brokers[place] = self.spawn(place, command + [f"--peer={host(peer)}:7440" for peer in peers])

    def status(self, place: Place) -> Event:
        with self.wan.inside(place[0]):
            command = [self.program, "status", "--json", f"--broker={host(place)}:7440"]
            status: Event = json.loads(subprocess.run(command, capture_output=True, check=False).stdout or "{}")
        return status

    def place_of(self, broker: str) -> Place:
        return next(place for place in self.places if self.status(place)["broker"]["id"] == broker)

    def has_standbys(self, place: Place) -> bool:
        regions = self.status(place).get("extension", {}).get("regions", [])
        is_whole = sum(len(region["brokers"]) for region in regions) == len(self.places)
        return is_whole and all(region["is_own"] or region["standby_links"] for region in regions)

    def subscribe(self, place: Place, wanted: str) -> tuple[Subscriber, subprocess.Popen[bytes]]:
        command = [self.program, "sub", f"--broker={host(place)}:7440", wanted]
        process = self.spawn(place, command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        assert process.stdout and process.stderr
        # The first line confirms the subscription.
        process.stderr.readline()
        return Subscriber(process.stdout), process

    def publisher(self, *options: str) -> Callable[[Event], None]:
        command = [self.program, "pub", f"--broker={host(self.source)}:7440", *options]
        events = self.spawn(self.source, command, stdin=subprocess.PIPE).stdin

        def publish(event: Event) -> None:
            assert events
            events.write(json.dumps(event).encode() + b"\n")
            events.flush()

        return publish


class Nats(Network):
    """Each region is a cluster with gateways to the others. A leaf of the publisher's server has JetStream."""

    def start(self) -> None:
        gateways = [{"name": f"r{region}", "url": f"nats://{host((region, 0))}:7222"} for region, _ in self.places]
        for place in self.places:
            name, here = f"r{place[0]}", host(place)
            config: Event = {
                "server_name": here.replace(".", "-"),
                "listen": f"{here}:4222",
                "cluster": {"name": name, "listen": f"{here}:6222", "routes": [f"nats://{host((place[0], 0))}:6222"]},
                "gateway": {"name": name, "listen": f"{here}:7222", "gateways": gateways[:: self.source[1] + 1]},
                "leafnodes": {"listen": f"{here}:7422"},
                "accounts": {"system": {}},
                "system_account": "system",
            }
            self.start_server(place, config)
        self.store = (0, self.source[1] + 1)
        leaf = {"remotes": [{"url": f"nats://{host(self.source)}:7422"}]}
        jetstream = {"store_dir": str(self.directory / "store"), "domain": "store"}
        self.start_server(self.store, {"listen": f"{host(self.store)}:4222", "leafnodes": leaf, "jetstream": jetstream})

    def start_server(self, place: Place, config: Event) -> None:
        file = self.directory / f"{host(place)}.conf"
        file.write_text(json.dumps(config, indent=1))
        self.spawn(place, ["nats-server", "-c", str(file)])

    def connect(self, place: Place) -> socket.socket:
        with self.wan.inside(place[0]):
            connection = self.stack.enter_context(socket.socket())
        wait_for("a NATS server", lambda: connection.connect_ex((host(place), 4222)) == 0)
        connection.sendall(b'CONNECT {"verbose":false}\r\n')
        return connection

    def subscribe(self, place: Place, subject: str) -> Subscriber:
        connection = self.connect(place)
        connection.sendall(f"SUB {subject} 1\r\n".encode())
        return Subscriber(connection.makefile("rb"))

    def publisher(self, subject: str) -> Callable[[Event], None]:
        connection = self.connect(self.source)

        def publish(event: Event) -> None:
            body = json.dumps(event)
            connection.sendall(f"PUB {subject} {len(body)}\r\n{body}\r\n".encode())

        return publish

    def request(self, subject: str, request: Event) -> None:
        """Repeats a request to JetStream until it succeeds."""

        def succeeds() -> bool:
            connection, body = self.connect(self.store), json.dumps(request)
            connection.settimeout(2)
            connection.sendall(f"SUB reply 1\r\nPUB $JS.API.{subject} reply {len(body)}\r\n{body}\r\n".encode())
            with connection, connection.makefile("rb") as lines, contextlib.suppress(TimeoutError):
                return "error" not in json.loads(next(line for line in lines if line.startswith(b"{")))
            return False

        wait_for(subject, succeeds)
