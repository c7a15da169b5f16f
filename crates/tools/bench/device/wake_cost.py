"""What one wake with one reading costs a site and a Mosquitto bridge with mutual TLS."""

import contextlib
import re
import statistics
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from fleet import Fleet, Programs, Setup
from footprint import Mosquitto, serve
from machine import HOST, Failure, free_port, wait_for
from packets import FAR, NEAR, PacketLink, Traffic
from sensors import MqttSensor

# It is long enough for the programs' own time not to count, and too short for TCP to repeat its first packet.
LONG_ROUND_TRIP = 0.9
LABELS = [
    "round trips until the delivery",
    "round trips until the site may stop",
    "at 100 kbit/s and 200 ms: seconds until the delivery",
    "at 100 kbit/s and 200 ms: kB of the whole wake",
    "at 100 kbit/s and 200 ms: IP packets of the whole wake",
]


@dataclass
class Wake:
    # Seconds since TCP's first packet.
    delivered: float
    confirmed: float | None
    traffic: Traffic


class Site:
    """A site from `fleet add`, whose hub has a durable subscription."""

    def __init__(self, stack: contextlib.ExitStack, directory: Path, programs: Programs, confirms: bool) -> None:
        self.confirms = confirms
        self.link = PacketLink(stack, 0)
        fleet = self.fleet = Fleet(stack, directory, programs, Setup(hub_listens_on=NEAR))
        self.link.server_port = fleet.uplink.target
        leaf = f'leaf = ["{FAR}:{fleet.uplink.target}"]'
        fleet.config.write_text(re.sub(r"(?m)^leaf = .*", leaf, fleet.config.read_text()))

    def wake(self) -> tuple[float, float | None]:
        fleet = self.fleet
        fleet.start()
        fleet.publish(1)
        fleet.sensor.close()
        delivered = time_of(fleet.drain)
        confirmed_at = None
        if self.confirms:
            http = re.findall(r"http://([\d.]+:\d+)", fleet.site.log.read_text())[0]
            fleet.command("wait-uploaded", f"--site={fleet.config.parent}", f"--http={http}")
            confirmed_at = time.monotonic()
        delivered_at = delivered()
        fleet.stop()
        return delivered_at, confirmed_at


class Bridge(Mosquitto):
    """Both brokers have a certificate with a P-256 key, and the bridge has a persistent session."""

    def __init__(self, stack: contextlib.ExitStack, directory: Path) -> None:
        self.stack, self.directory = stack, directory
        self.link = PacketLink(stack, free_port())
        make_certificates(directory)
        listener = f"listener {self.link.server_port} {NEAR}\n{tls_files('', 'hub')}require_certificate true\n"
        self.start_hub(stack, directory, f"user root\n{listener}")

    def wake(self) -> tuple[float, float | None]:
        port = free_port()
        bridge = f"connection hub\naddress {FAR}:{self.link.server_port}\ntopic van/# out 1\n"
        text = f"user root\nlistener {port} {HOST}\n{self.COMMON}{bridge}{tls_files('bridge_', 'site')}"
        site = serve(self.stack, "mosquitto", self.directory / "site.conf", text, port)
        self.sensor = MqttSensor(port)
        self.publish(1)
        self.drain()
        delivered_at = time.monotonic()
        self.sensor.close()
        site.terminate()
        site.wait()
        return delivered_at, None


def time_of(wait: Callable[[], None]) -> Callable[[], float]:
    """Waits in another thread. The result returns the time at which that wait has ended."""

    def timed() -> float:
        wait()
        return time.monotonic()

    pool = ThreadPoolExecutor(1)
    future = pool.submit(timed)
    pool.shutdown(wait=False)
    return future.result


def tls_files(prefix: str, name: str) -> str:
    return f"{prefix}cafile ca.pem\n{prefix}certfile {name}.pem\n{prefix}keyfile {name}.key\n"


def make_certificates(directory: Path) -> None:
    for name in ["ca", "hub", "site"]:
        command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name}"
        command += f" -keyout {name}.key -out {name}.pem"
        if name != "ca":
            command += f" -CA ca.pem -CAkey ca.key -addext subjectAltName=IP:{FAR} -addext basicConstraints=CA:FALSE"
        subprocess.run(command.split(), cwd=directory, check=True, capture_output=True)


def one_wake(system: Site | Bridge, round_trip: float, bits_per_second: float) -> Wake:
    link = system.link
    link.round_trip, link.bits_per_second = round_trip, bits_per_second
    traffic = link.traffic = Traffic()
    delivered_at, confirmed_at = system.wake()
    wait_for("the link to fall silent", lambda: time.monotonic() - traffic.last_packet_at > 1 + 2 * round_trip)
    if traffic.first_packet_at is None:
        raise Failure("the reading has not crossed the link")
    confirmed = confirmed_at and confirmed_at - traffic.first_packet_at
    return Wake(delivered_at - traffic.first_packet_at, confirmed, traffic)


def measure(system: Site | Bridge, wakes: int) -> list[str]:
    """Returns the median of each of `LABELS`, for a site that has been connected before."""
    one_wake(system, 0.2, 1e9)
    distant = [one_wake(system, LONG_ROUND_TRIP, 1e9) for _ in range(wakes)]
    slow = [one_wake(system, 0.2, 100_000) for _ in range(wakes)]
    confirmed = [wake.confirmed for wake in distant if wake.confirmed]
    return [
        f"{statistics.median(wake.delivered for wake in distant) / LONG_ROUND_TRIP:.1f}",
        f"{statistics.median(confirmed) / LONG_ROUND_TRIP:.1f}" if confirmed else "",
        f"{statistics.median(wake.delivered for wake in slow):.1f}",
        f"{statistics.median(wake.traffic.ip_bytes for wake in slow) / 1e3:.1f}",
        f"{statistics.median(wake.traffic.packets for wake in slow):.0f}",
    ]
