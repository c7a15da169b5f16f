"""An emulated wide-area network: one network namespace for each region, with a delay between them."""

import collections
import contextlib
import ctypes
import fcntl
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
LIBC = ctypes.CDLL(None, use_errno=True)


def check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), "cannot use network namespaces; run this as root, or with `unshare -rn`")


def own_namespace() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


class Wan:
    """Region `r` has the addresses 10.r.0.0/16. No packet leaves the namespaces."""

    def __init__(self, regions: int, round_trip: float) -> None:
        self.delay = round_trip / 2
        # All bytes that have crossed between regions, with their IP headers.
        self.bytes = 0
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
        packets: collections.deque[tuple[float, bytes]] = collections.deque()
        while True:
            timeout = max(0.0, packets[0][0] - time.monotonic()) if packets else None
            for device in select.select(self.devices, [], [], timeout)[0]:
                with contextlib.suppress(BlockingIOError):
                    while packet := os.read(device, 2048):
                        # The second byte of an IPv4 destination is its region.
                        if packet[0] >> 4 == 4 and packet[17] < len(self.devices):
                            self.bytes += len(packet)
                            packets.append((time.monotonic() + self.delay, packet))
            while packets and packets[0][0] <= time.monotonic():
                packet = packets.popleft()[1]
                os.write(self.devices[packet[17]], packet)
