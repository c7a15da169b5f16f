"""A device at each site and a backend at the last hub, which exchange numbered readings and commands."""

import contextlib
import json
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator
from typing import IO

from machine import Failure
from network import Broker, Network, poll
from sensors import MqttSensor, Sensor, reading

READINGS_PER_SECOND = 167
READINGS_PER_COMMAND = 8
PUBLISH, SUBACK = 3, 9
HAS_LOGIN, CLEAN_SESSION = 0xC0, 0x02

# The topic and the number of a reading or a command.
Message = tuple[str, int]


class Device(Sensor):
    """An MQTT 3.1.1 client with QoS 1, which does not wait for acknowledgements. With a topic, its session persists."""

    def __init__(self, broker: Broker, token: str, arrived: list[Message], topic: str | None) -> None:
        super().__init__(broker.mqtt)
        self.name = broker.name
        self.arrived = arrived
        self.lock = threading.Lock()
        self.is_subscribed = threading.Event()
        login = b"".join(map(MqttSensor.string, [self.name, "any", token]))
        flags = HAS_LOGIN if topic else HAS_LOGIN | CLEAN_SESSION
        self.send(0x10, MqttSensor.string("MQTT") + bytes([4, flags, 0, 0]) + login)
        if self.input.read(4)[3:] != b"\0":
            raise Failure(f"{self.name} has refused an MQTT client")
        self.socket.settimeout(None)
        threading.Thread(target=self.receive, daemon=True).start()
        if topic:
            self.send(0x82, b"\0\x01" + MqttSensor.string(topic) + b"\x01")
            if not self.is_subscribed.wait(120):
                raise Failure(f"{self.name} has not confirmed a subscription")

    def send(self, kind: int, body: bytes) -> None:
        with self.lock:
            self.socket.sendall(MqttSensor.packet(kind, body))

    def send_message(self, topic: str, number: int) -> None:
        try:
            self.send(0x32, MqttSensor.string(topic) + (number % 65_534 + 2).to_bytes(2) + reading(number))
        except OSError as error:
            raise Failure(f"{self.name} has closed an MQTT connection: {error}") from None

    def receive(self) -> None:
        # Every packet is shorter than 128 bytes, so its length takes one.
        with contextlib.suppress(OSError), self.socket, self.input:
            while len(head := self.input.read(2)) == 2:
                body = self.input.read(head[1])
                if head[0] >> 4 == SUBACK:
                    self.is_subscribed.set()
                elif head[0] >> 4 == PUBLISH:
                    end = 2 + int.from_bytes(body[:2])
                    self.send(0x40, body[end : end + 2])
                    self.arrived.append((f"{self.name}/command", json.loads(body[end + 2 :])["n"]))


class Messages:
    def __init__(self, network: Network) -> None:
        self.network = network
        self.sent: list[Message] = []
        self.arrived: list[Message] = []
        self.devices: dict[str, Device] = {}
        self.hub = network.hubs[-1]
        options = self.hub.options("backend")
        network.command("durable", "create", "readings", "topic.l2 = 'reading'", *options)
        consumer = network.client("sub", "--durable=readings", *options, stdout=subprocess.PIPE)
        threading.Thread(target=self.consume, args=[consumer.stdout], daemon=True).start()
        token = (network.directory / "clients/backend/token").read_text().strip()
        self.backend = Device(self.hub, token, self.arrived, None)

    def consume(self, lines: IO[bytes]) -> None:
        for event in map(json.loads, lines):
            self.arrived.append((event["topic"], event["n"]))

    def connect(self, site: Broker) -> None:
        token = (site.directory / "device.token").read_text().strip()
        self.devices[site.name] = Device(site, token, self.arrived, f"{site.name}/command")

    def send(self, client: Device, topic: str) -> None:
        self.sent.append((topic, len(self.sent)))
        client.send_message(*self.sent[-1])

    def send_reading(self, site: Broker) -> None:
        self.send(self.devices[site.name], f"{site.name}/reading")

    def send_command(self, site: Broker) -> None:
        self.send(self.backend, f"{site.name}/command")

    def flow(self, seconds: float, has_commands: bool) -> int:
        """Lets the sites take turns, and returns the number of readings."""
        sites = self.network.sites
        start = time.monotonic()
        count = round(seconds * READINGS_PER_SECOND)
        for turn in range(count):
            time.sleep(max(0, start + turn / READINGS_PER_SECOND - time.monotonic()))
            self.send_reading(sites[turn % len(sites)])
            if has_commands and turn % READINGS_PER_COMMAND == 0:
                self.send_command(sites[turn // READINGS_PER_COMMAND % len(sites)])
        return count

    def missing(self) -> Iterator[Message]:
        arrived = set(self.arrived)
        return (message for message in self.sent if message not in arrived)

    def drain(self) -> None:
        try:
            poll("all readings and commands", lambda: not any(self.missing()))
        except Failure as failure:
            missing = list(self.missing())
            raise Failure(f"{failure}: {len(missing):,} are missing, beginning with {missing[:5]}") from None

    def check_once(self) -> None:
        self.drain()
        if surplus := Counter(self.arrived) - Counter(self.sent):
            raise Failure(f"{surplus.total():,} messages are repeated or astray, beginning with {list(surplus)[:5]}")
        for broker in [*self.network.hubs, *self.network.sites]:
            broker.check_running()
