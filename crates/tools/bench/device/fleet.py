"""A hub and a site from `enroute fleet`, and a backend that checks what arrives."""

import bisect
import contextlib
import http.client
import json
import re
import shutil
import subprocess
import threading
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from machine import HOST, Failure, Process, Uplink, free_port, listens, wait_for
from sensors import MqttSensor

EVENT = re.compile(rb'"id":"\w+-(\d+)-(\d+)".*?"n":(\d+)')
END = 1 << 128


def position(event_id: re.Match[bytes]) -> int:
    """Combines an incarnation and a sequence number."""
    return int(event_id[1]) << 64 | int(event_id[2])


@dataclass
class Programs:
    hub: str
    # This command can begin with an emulator.
    site: list[str]


@dataclass
class Setup:
    # The value of `fleet add --disk`.
    disk: str = "16MB"
    # Without a partition, a broker's files stay in the fleet's directory.
    site_partition: Path | None = None
    hub_partition: Path | None = None
    # At the hub's usual rate for a site, a million readings would take 17 minutes.
    has_rate_limit: bool = False
    # The bytes that the sensor adds to each reading.
    padding: int = 0
    # A further address of the hub.
    hub_listens_on: str | None = None


@dataclass
class Problem:
    kind: str
    cause: str
    remedy: str


class Backend:
    """Records the readings and the gaps that `enroute sub --full` prints."""

    def __init__(self, process: Process) -> None:
        self.positions: dict[int, int] = {}
        self.gaps: set[tuple[int, int]] = set()
        self.repeats = 0
        threading.Thread(target=self.read_events, args=[process.stdout], daemon=True).start()
        threading.Thread(target=self.read_gaps, args=[process.stderr], daemon=True).start()

    def read_events(self, lines: IO[bytes]) -> None:
        for event in filter(None, map(EVENT.search, lines)):
            self.repeats += int(event[3]) in self.positions
            self.positions[int(event[3])] = position(event)

    def read_gaps(self, lines: IO[bytes]) -> None:
        for line in lines:
            # An unreachable broker only delays its events.
            if b"gap:" in line and b"unreachable" not in line:
                after, until = (re.search(word + rb" \w+-(\d+)-(\d+)", line) for word in [b"after", b"up to"])
                self.gaps |= {(position(after) if after else 0, position(until) if until else END)}

    def unreported(self, acknowledged: list[int]) -> int:
        """Counts the missing readings for which the gaps between their delivered neighbours have no room."""
        missing = [number for number in acknowledged if number not in self.positions]
        arrived, count = sorted(self.positions) if missing else [], 0
        for index, length in Counter(bisect.bisect(arrived, number) for number in missing).items():
            first = self.positions[arrived[index - 1]] if index else 0
            last = self.positions[arrived[index]] - 1 if index < len(arrived) else END
            room = sum(max(0, min(until, last) - max(after, first)) for after, until in self.gaps.copy())
            count += max(0, length - room)
        return count


class Fleet:
    """The site has the sizes of a small device."""

    def __init__(self, stack: contextlib.ExitStack, directory: Path, programs: Programs, setup: Setup) -> None:
        self.stack, self.directory, self.programs = stack, directory, programs
        self.padding = setup.padding
        self.runs: list[Process] = []
        self.acknowledged: list[int] = []
        self.sent, port = 0, free_port()
        self.uplink, self.broker = Uplink(stack, port), f"--broker={HOST}:{port}"
        self.command("fleet", "init", f"{HOST}:{port}")
        self.command("fleet", "add", "van", "--memory=32MiB", f"--disk={setup.disk}")
        hub_config = self.install("hubs/hub-1", setup.hub_partition)
        if not setup.has_rate_limit:
            hub_config.write_text(re.sub(r"limits = \{ events_per_second.*", "", hub_config.read_text()))
        if setup.hub_listens_on:
            listen = f'listen = ["{HOST}:{port}", "{setup.hub_listens_on}:{port}"]'
            hub_config.write_text(re.sub(r"(?m)^listen = .*", listen, hub_config.read_text()))
        Process(stack, [programs.hub, "run", f"--config={hub_config}"], directory / "hub.log")
        wait_for("the hub", lambda: listens(port))
        self.config = self.install("sites/van", setup.site_partition)
        self.config.write_text(re.sub(rf"(?<=[:/]){port}\b", str(self.uplink.port), self.config.read_text()))
        backend = [self.broker, "--identity=clients/backend"]
        self.command("durable", "create", "readings", "topic.l2 = 'reading'", *backend)
        consume = [programs.hub, "sub", "--durable=readings", "--full", *backend]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        self.backend = Backend(Process(stack, consume, directory / "backend.log", **pipes))

    def install(self, member: str, partition: Path | None) -> Path:
        """Moves a broker's directory to its partition, if it has one. Returns its configuration file."""
        home = self.directory / member
        if partition:
            home = Path(shutil.move(home, partition / home.name))
        return home / "enroute.toml"

    def command(self, *arguments: str, text: str = "") -> str:
        command = [self.programs.hub, *arguments]
        result = subprocess.run(command, cwd=self.directory, input=text, capture_output=True, text=True, check=False)
        if result.returncode != 0:
            raise Failure(f"{' '.join(command)} has failed: {result.stderr}")
        return result.stdout

    def set_policy(self, policy: str) -> None:
        self.config.write_text(f'retention_policy = "{policy}"\n{self.config.read_text()}')

    def start(self) -> None:
        command = [*self.programs.site, "run", f"--config={self.config}"]
        site = self.site = Process(self.stack, command, self.directory / f"site-{len(self.runs)}.log")
        site.watch_memory()
        self.runs.append(site)
        wait_for("the site", lambda: site.poll() is not None or "mqtt://" in site.log.read_text())
        if not (port := re.search(r"mqtt://.*:(\d+)", site.log.read_text())):
            raise Failure(f"the site does not start: {site.log.read_text()}")
        self.login = int(port[1]), self.config.with_name("device.token").read_text().strip()
        self.sensor = MqttSensor(*self.login, self.padding)

    def has_room(self) -> bool:
        """Offers a reading on a new connection, because a full log ends the old one."""
        self.sensor = MqttSensor(*self.login, self.padding)
        return self.offer(1)

    def problems(self) -> dict[str, Problem]:
        """Returns the problems in the site's status, by kind."""
        if not (port := re.search(r"http://.*:(\d+)", self.site.log.read_text())):
            raise Failure(f"the site does not serve HTTP: {self.site.log.read_text()}")
        with contextlib.closing(http.client.HTTPConnection(HOST, int(port[1]), timeout=120)) as connection:
            connection.request("GET", "/status", headers={"Authorization": f"Bearer {self.login[1]}"})
            status = json.load(connection.getresponse())
        return {it["kind"]: Problem(it["kind"], it["cause"], it["remedy"]) for it in status["health"]["problems"]}

    def stop(self) -> None:
        self.site.terminate()
        wait_for("the site to stop", lambda: self.site.poll() is not None)
        if self.site.returncode != 0:
            raise Failure(f"the site has exited with {self.site.returncode}: {self.site.log.read_text()}")

    def kill(self) -> None:
        self.site.kill()
        self.site.wait()

    def offer(self, count: int) -> bool:
        """Publishes new readings, and returns whether all are acknowledged."""
        acknowledged = self.sensor.publish(range(self.sent, self.sent + count))
        self.acknowledged += acknowledged
        self.sent += count
        return len(acknowledged) == count

    def publish(self, count: int) -> None:
        if not self.offer(count):
            raise Failure(f"the site has refused a reading after {len(self.acknowledged):,}")

    def peak_bytes(self) -> int:
        """The site's own memory at its highest, in all runs."""
        return max(run.peak_bytes for run in self.runs)

    def drain(self) -> None:
        wait_for("the last reading at the hub", lambda: self.acknowledged[-1] in self.backend.positions)

    def missing(self) -> int:
        """Counts the acknowledged readings that have not arrived. Each must be in a gap."""
        self.drain()
        wait_for("a gap for each missing reading", lambda: not self.backend.unreported(self.acknowledged), 30)
        return sum(number not in self.backend.positions for number in self.acknowledged)
