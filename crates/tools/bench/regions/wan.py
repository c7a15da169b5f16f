"""An emulated wide-area network: one network namespace for each region, with a delay between them."""

import contextlib
import ctypes
import fcntl
import heapq
import itertools
import os
import select
import struct
import subprocess
import threading
import time
from collections.abc import Iterator

CLONE_NEWNET = 0x40000000
TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
TCP = 6
TCP_RST = 0x04
TCP_ACK = 0x10
# A link with a limited rate drops the packets that would wait longer.
BUFFER_SECONDS = 0.5
LIBC = ctypes.CDLL(None, use_errno=True)


def check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), "cannot use network namespaces; run this as root, or with `unshare -rn`")


def own_namespace() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def checksum(data: bytes) -> bytes:
    """The Internet checksum of an even number of bytes."""
    return (-int.from_bytes(data, "big") % 0xFFFF).to_bytes(2, "big")


def reset_for(packet: bytes) -> bytes | None:
    """The TCP reset with which a firewall rejects a packet of an established connection."""
    segment = packet[(packet[0] & 15) * 4 :]
    if packet[9] != TCP or segment[13] & (TCP_ACK | TCP_RST) != TCP_ACK:
        return None
    addresses = packet[16:20] + packet[12:16]
    source, destination, _, acknowledged = struct.unpack_from("!HHII", segment)
    tcp = struct.pack("!HHIIBBH", destination, source, acknowledged, 0, 0x50, TCP_RST, 0)
    tcp += checksum(addresses + struct.pack("!HH", TCP, 20) + tcp) + bytes(2)
    ip = struct.pack("!BBHIBB", 0x45, 0, 40, 0, 64, TCP)
    return ip + checksum(ip + addresses) + addresses + tcp


class Wan:
    """Region `r` has the addresses 10.r.0.0/16. No packet leaves the namespaces."""

    def __init__(self, regions: int, round_trip: float) -> None:
        self.delay = round_trip / 2
        # All bytes that have crossed between regions, with their IP headers.
        self.bytes = 0
        # The bytes per second into each region, and the time at which each link has sent what it has.
        self.rate: float | None = None
        self.free_at = [0.0] * regions
        # A cut resets the connections, because TCP would hide a short loss of packets.
        self.is_cut = False
        # A heap of the packets in flight, by their time of arrival and then by their order.
        self.packets: list[tuple[float, int, bytes]] = []
        self.order = itertools.count()
        self.home = own_namespace()
        self.namespaces: list[int] = []
        self.devices: list[int] = []
        for region in range(regions):
            check(LIBC.unshare(CLONE_NEWNET))
            self.namespaces.append(own_namespace())
            self.devices.append(os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK))
            fcntl.ioctl(self.devices[-1], TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN_NO_PI))
            for command in [
                "link set lo up",
                f"address add 10.{region}.255.254/32 dev wan",
                "link set wan up txqueuelen 10000",
                f"route add local 10.{region}.0.0/16 dev lo",
                "route add 10.0.0.0/8 dev wan",
            ]:
                subprocess.run(["ip", *command.split()], check=True)
            check(LIBC.setns(self.home, CLONE_NEWNET))
        threading.Thread(target=self.carry, daemon=True).start()

    @contextlib.contextmanager
    def inside(self, region: int) -> Iterator[None]:
        """Puts the sockets and the processes that this thread creates into a region."""
        check(LIBC.setns(self.namespaces[region], CLONE_NEWNET))
        try:
            yield
        finally:
            check(LIBC.setns(self.home, CLONE_NEWNET))

    def carry(self) -> None:
        packets = self.packets
        while True:
            timeout = max(0.0, packets[0][0] - time.monotonic()) if packets else None
            for device in select.select(self.devices, [], [], timeout)[0]:
                with contextlib.suppress(BlockingIOError):
                    while packet := os.read(device, 2048):
                        # The second byte of an IPv4 destination is its region.
                        if packet[0] >> 4 == 4 and packet[17] < len(self.devices):
                            self.send(packet)
            while packets and packets[0][0] <= time.monotonic():
                packet = heapq.heappop(packets)[2]
                os.write(self.devices[packet[17]], packet)

    def send(self, packet: bytes) -> None:
        if self.is_cut:
            if reset := reset_for(packet):
                os.write(self.devices[reset[17]], reset)
            return
        now = time.monotonic()
        region = packet[17]
        if self.free_at[region] - now < BUFFER_SECONDS:
            self.bytes += len(packet)
            self.free_at[region] = max(now, self.free_at[region]) + (len(packet) / self.rate if self.rate else 0)
            heapq.heappush(self.packets, (self.free_at[region] + self.delay, next(self.order), packet))
