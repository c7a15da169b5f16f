"""A slow link that carries real IP packets, so that TCP's own round trips and bytes count."""

import contextlib
import fcntl
import heapq
import os
import select
import socket
import struct
import subprocess
import threading
import time
from dataclasses import dataclass

from machine import Failure

#: Servers listen on this address, and clients reach them through the link by dialling `FAR`.
NEAR, FAR = "10.77.0.1", "10.77.0.2"
TUNSETIFF, IFF_TUN_WITHOUT_HEADER = 0x400454CA, 0x1001


@dataclass
class Traffic:
    first_packet_at: float | None = None
    last_packet_at: float = 0
    packets: int = 0
    ip_bytes: int = 0


class PacketLink:
    """Returns each TCP packet to this machine after a delay, with its two addresses swapped. It needs `unshare -rn`."""

    def __init__(self, stack: contextlib.ExitStack, server_port: int) -> None:
        if [name for _, name in socket.if_nameindex() if name.startswith(("e", "w"))]:
            raise Failure("this needs a network namespace of its own: run it in `unshare -rn`")
        self.server_port, self.traffic = server_port, Traffic()
        self.round_trip, self.bits_per_second = 0.0, 1e9
        self.device = os.open("/dev/net/tun", os.O_RDWR)
        stack.callback(os.close, self.device)
        fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH", b"slow", IFF_TUN_WITHOUT_HEADER))
        for command in ["link set lo up", f"address add {NEAR}/24 dev slow", "link set slow up"]:
            subprocess.run(["ip", *command.split()], check=True)
        self.is_closed = threading.Event()
        thread = threading.Thread(target=self.carry)
        thread.start()
        stack.callback(thread.join)
        stack.callback(self.is_closed.set)

    def carry(self) -> None:
        in_flight: list[tuple[float, int, bytes]] = []
        busy_until = {True: 0.0, False: 0.0}
        while not self.is_closed.is_set():
            wait = in_flight[0][0] - time.monotonic() if in_flight else 0.1
            if wait <= 0:
                os.write(self.device, heapq.heappop(in_flight)[2])
            elif select.select([self.device], [], [], wait)[0]:
                packet, now = os.read(self.device, 1 << 16), time.monotonic()
                if packet[0] == 0x45 and packet[9] == socket.IPPROTO_TCP:
                    is_upload = int.from_bytes(packet[22:24], "big") == self.server_port
                    busy_until[is_upload] = max(now, busy_until[is_upload]) + 8 * len(packet) / self.bits_per_second
                    # The checksums do not depend on the order of the addresses.
                    swapped = packet[:12] + packet[16:20] + packet[12:16] + packet[20:]
                    arrival = busy_until[is_upload] + self.round_trip / 2
                    heapq.heappush(in_flight, (arrival, self.traffic.packets, swapped))
                    self.count(packet, now)

    def count(self, packet: bytes, now: float) -> None:
        traffic = self.traffic
        traffic.first_packet_at = traffic.first_packet_at or now
        traffic.last_packet_at = now
        traffic.packets += 1
        traffic.ip_bytes += len(packet)
