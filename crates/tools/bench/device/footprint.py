"""What a site costs its device, for Enroute, for Mosquitto with a bridge, and for a NATS leaf with JetStream."""

import contextlib
import json
import shutil
import subprocess
import threading
import time
from pathlib import Path
from typing import IO

from fleet import Fleet
from machine import HOST, MIB, Failure, Process, free_port, listens, wait_for
from sensors import TOPIC, MqttSensor, NatsSensor, Sensor

SINGLE_READINGS = 200
# The sensor lets the hub catch up after this many readings.
BURST = 10_000
LABELS = [
    "program, stripped, MB",
    "idle: own memory, MiB",
    "idle: wake-ups a minute",
    "idle: CPU ms a minute",
    "single readings: wake-ups each",
    "single readings: CPU µs each",
    "single readings: bytes written each",
    "batches: CPU µs per reading",
    "batches: bytes written per reading",
    "peak of own memory after a tenth of them, MiB",
    "peak of own memory after all, MiB",
]


class OtherSystem:
    site: Process
    sensor: Sensor
    sent = 0

    def arrived(self) -> int:
        raise NotImplementedError

    def publish(self, count: int) -> None:
        if len(self.sensor.publish(range(self.sent, self.sent + count))) < count:
            raise Failure(f"{type(self).__name__} has refused a reading")
        self.sent += count

    def drain(self) -> None:
        wait_for(f"the readings at the hub of {type(self).__name__}", lambda: self.arrived() >= self.sent)


def serve(stack: contextlib.ExitStack, program: str, config: Path, text: str, port: int) -> Process:
    config.write_text(text)
    # Debian installs servers in /usr/sbin.
    path = shutil.which(program) or f"/usr/sbin/{program}"
    server = Process(stack, [path, "-c", str(config)], config.with_suffix(".log"))
    wait_for(program, lambda: listens(port))
    return server


class Mosquitto(OtherSystem):
    """The site keeps its queue in memory, and saves it at the default interval of 30 minutes."""

    COMMON = "allow_anonymous true\nmax_queued_messages 30000\nset_tcp_nodelay true\n"

    def __init__(self, stack: contextlib.ExitStack, directory: Path) -> None:
        hub, site = self.start_hub(stack, directory), free_port()
        bridge = f"persistence true\nconnection hub\naddress {HOST}:{hub}\ntopic van/# out 1\n"
        site_text = f"listener {site} {HOST}\n{self.COMMON}{bridge}"
        self.site = serve(stack, "mosquitto", directory / "site.conf", site_text, site)
        self.site.watch_memory()
        self.sensor = MqttSensor(site)

    def start_hub(self, stack: contextlib.ExitStack, directory: Path, settings: str = "") -> int:
        """Starts the hub and its backend, and returns the hub's port."""
        hub = free_port()
        hub_text = f"{settings}listener {hub} {HOST}\n{self.COMMON}log_type subscribe\n"
        log = serve(stack, "mosquitto", directory / "hub.conf", hub_text, hub).log
        subscribe = ["mosquitto_sub", "-h", HOST, "-p", str(hub), "-q", "1", "-t", TOPIC]
        self.lines, backend = 0, Process(stack, subscribe, directory / "backend.log", stdout=subprocess.PIPE)
        threading.Thread(target=self.count, args=[backend.stdout], daemon=True).start()
        wait_for("the subscription", lambda: TOPIC in log.read_text())
        return hub

    def count(self, lines: IO[bytes]) -> None:
        for _ in lines:
            self.lines += 1

    def arrived(self) -> int:
        return self.lines


class Nats(OtherSystem):
    """The site has a stream of the size of Enroute's log, and the hub mirrors it."""

    def __init__(self, stack: contextlib.ExitStack, directory: Path) -> None:
        def start(name: str, leafnodes: object) -> tuple[Process, NatsSensor]:
            port, jetstream = free_port(), {"store_dir": str(directory / name), "domain": name}
            text = json.dumps({"listen": f"{HOST}:{port}", "leafnodes": leafnodes, "jetstream": jetstream}, indent=1)
            return serve(stack, "nats-server", directory / f"{name}.conf", text, port), NatsSensor(port)

        uplink = f"{HOST}:{free_port()}"
        _, self.backend = start("hub", {"listen": uplink})
        self.site, sensor = start("site", {"remotes": [{"url": f"nats://{uplink}"}]})
        self.site.watch_memory()
        self.sensor = sensor
        sensor.request("STREAM.CREATE.van", {"name": "van", "subjects": ["van.>"], "max_bytes": 9 * MIB})
        mirror = {"name": "van", "external": {"api": "$JS.site.API"}}
        self.backend.request("STREAM.CREATE.all", {"name": "all", "mirror": mirror})

    def arrived(self) -> int:
        return int(self.backend.request("STREAM.INFO.all", {})["state"]["messages"])


class Meter:
    """Measures a process from now on."""

    def __init__(self, process: Process) -> None:
        self.counters = [process.wake_ups, process.cpu_seconds, process.written_bytes]
        self.start = [counter() for counter in self.counters]

    def per(self, units: float) -> list[float]:
        return [(counter() - start) / units for counter, start in zip(self.counters, self.start, strict=True)]


def measure(system: Fleet | OtherSystem, readings: int, idle_seconds: float) -> list[str]:
    """Returns a figure for each of `LABELS`."""
    site = system.site
    system.publish(1)
    system.drain()
    time.sleep(idle_seconds / 2)
    meter = Meter(site)
    time.sleep(idle_seconds)
    wake_ups, cpu, _ = meter.per(idle_seconds / 60)
    figures = [f"{site.program_bytes() / 1e6:.1f}"]
    figures += [f"{site.own_bytes() / MIB:.1f}", f"{wake_ups:,.0f}", f"{cpu * 1e3:.0f}"]

    meter = Meter(site)
    for _ in range(SINGLE_READINGS):
        system.publish(1)
        time.sleep(0.05)
    system.drain()
    wake_ups, cpu, written = meter.per(SINGLE_READINGS)
    figures += [f"{wake_ups:.1f}", f"{cpu * 1e6:,.0f}", f"{written:,.0f}"]

    meter, peaks = Meter(site), []
    for start in range(0, readings, BURST):
        system.publish(min(BURST, readings - start))
        system.drain()
        peaks.append(f"{site.peak_bytes / MIB:.1f}")
    _, cpu, written = meter.per(readings)
    return [*figures, f"{cpu * 1e6:.0f}", f"{written:,.0f}", peaks[(len(peaks) - 1) // 10], peaks[-1]]
