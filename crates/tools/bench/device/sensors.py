"""Minimal clients that publish numbered readings and wait for their acknowledgements."""

import contextlib
import json
import socket
from typing import Any

from machine import HOST

# The readings that a sensor sends before it waits. Mosquitto accepts no more by default.
BATCH = 20
TOPIC = "van/reading"


def reading(number: int) -> bytes:
    """Sixty bytes of JSON."""
    values = (number, 10 + number * 7 % 800 / 10, 10 + number * 13 % 90)
    return b'{"n":%7d,"celsius":%4.1f,"fuel":%2d,"door":"ajar","rpm":0}' % values


class Sensor:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection((HOST, port), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def encode(self, number: int) -> bytes:
        raise NotImplementedError

    def read_acknowledgement(self, batch: range) -> int | None:
        """Returns the number of an accepted reading, or `None` for a refused one."""
        raise NotImplementedError

    def publish(self, numbers: range) -> list[int]:
        """Returns the acknowledged readings. It stops after a batch with a refusal, and when the connection ends."""
        acknowledged: list[int] = []
        with contextlib.suppress(ConnectionError):
            for start in range(0, len(numbers), BATCH):
                batch = numbers[start : start + BATCH]
                self.socket.sendall(b"".join(map(self.encode, batch)))
                for _ in batch:
                    if (number := self.read_acknowledgement(batch)) is not None:
                        acknowledged.append(number)
                if len(acknowledged) < start + len(batch):
                    break
        return acknowledged


class MqttSensor(Sensor):
    """It uses MQTT 5 with QoS 1, and appends `padding` spaces to each reading. A packet must be below 16 KiB."""

    def __init__(self, port: int, password: str = "none", padding: int = 0) -> None:
        super().__init__(port)
        self.padding = b" " * padding
        login = b"".join(map(self.string, ["sensor", "device", password]))
        self.socket.sendall(self.packet(0x10, self.string("MQTT") + b"\x05\xc2\0\0\0" + login))
        if code := self.read_packet(0x20)[1]:
            raise ConnectionRefusedError(f"the broker has refused the sensor with code {code}")

    @staticmethod
    def string(text: str) -> bytes:
        return len(text).to_bytes(2) + text.encode()

    @staticmethod
    def packet(kind: int, body: bytes) -> bytes:
        high, low = divmod(len(body), 128)
        length = [low + 128, high] if high else [low]
        return bytes([kind, *length]) + body

    def read_packet(self, kind: int) -> bytes:
        head = self.input.read(2)
        if len(head) < 2 or head[0] != kind:
            raise ConnectionResetError("the broker has ended the connection")
        return self.input.read(head[1] if head[1] < 128 else head[1] - 128 + 128 * self.input.read(1)[0])

    def encode(self, number: int) -> bytes:
        header = self.string(TOPIC) + (number % 65_535 + 1).to_bytes(2) + b"\0"
        return self.packet(0x32, header + reading(number) + self.padding)

    def read_acknowledgement(self, batch: range) -> int | None:
        body = self.read_packet(0x40)
        return batch[(int.from_bytes(body[:2]) - 1 - batch.start) % 65_535] if body[2:3] < b"\x80" else None


class NatsSensor(Sensor):
    """It publishes to JetStream."""

    def __init__(self, port: int) -> None:
        super().__init__(port)
        self.socket.sendall(b'CONNECT {"verbose":false}\r\nSUB reply.%d.* 1\r\n' % port)
        self.port = port

    def message(self, subject: bytes, number: int, body: bytes) -> bytes:
        return b"PUB %s reply.%d.%d %d\r\n%s\r\n" % (subject, self.port, number, len(body), body)

    def read_reply(self) -> tuple[int, bytes]:
        for line in self.input:
            if line.startswith(b"MSG"):
                return int(line.split()[1].split(b".")[2]), self.input.readline()
            if line.startswith(b"PING"):
                self.socket.sendall(b"PONG\r\n")
        raise ConnectionResetError("the server has ended the connection")

    def request(self, subject: str, request: dict[str, Any]) -> Any:
        self.socket.sendall(self.message(f"$JS.API.{subject}".encode(), 0, json.dumps(request).encode()))
        return json.loads(self.read_reply()[1])

    def encode(self, number: int) -> bytes:
        return self.message(b"van.reading", number, reading(number))

    def read_acknowledgement(self, batch: range) -> int | None:
        number, body = self.read_reply()
        return None if b'"error"' in body else number
