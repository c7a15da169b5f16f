"""Counts the TCP payload between hubs, as the kernel reports it."""

import contextlib
import re
import subprocess
import time

from machine import wait_for
from network import Hub

SOCKET = re.compile(r"^\S+ +\d+ +\d+ +(\S+) +(\S+) .*\bino:(\d+)(?:.*\bbytes_received:(\d+))?", re.MULTILINE)
# Heartbeats alone stay far below this rate, in bytes per hub and second.
QUIET_RATE = 1_000


class Meter:
    """It samples once a second while it waits, because the kernel forgets the bytes of a closed connection."""

    def __init__(self, hubs: list[Hub]) -> None:
        self.hubs = hubs
        # The bytes that each socket has received, by its inode.
        self.received: dict[str, int] = {}
        self.between_regions: set[str] = set()
        self.links = 0

    def owners(self) -> dict[str, Hub]:
        """The hub of each socket's inode."""
        owners = {}
        for hub in self.hubs:
            for descriptor in hub.process.files.glob("fd/*"):
                with contextlib.suppress(FileNotFoundError):
                    owners[descriptor.readlink().name.removeprefix("socket:[").removesuffix("]")] = hub
        return owners

    def total(self) -> int:
        owners = self.owners()
        listing = subprocess.check_output(["ss", "--tcp", "--numeric", "--oneline", "--info", "--extended"], text=True)
        sockets = [socket for socket in SOCKET.findall(listing) if socket[2] in owners]
        ends = {(local, remote): owners[inode] for local, remote, inode, _ in sockets}
        pairs = set()
        for local, remote, inode, received in sockets:
            if sender := ends.get((remote, local)):
                pairs.add(frozenset([sender, owners[inode]]))
                self.received[inode] = int(received or 0)
                if sender.region != owners[inode].region:
                    self.between_regions.add(inode)
        self.links = len(pairs)
        return sum(self.received.values())

    def crossed(self) -> int:
        """The part of the last total that went from one region to another."""
        return sum(self.received[inode] for inode in self.between_regions)

    def wait_until(self, end: float) -> None:
        while end - time.monotonic() > 1:
            self.total()
            time.sleep(0.9)
        time.sleep(max(0, end - time.monotonic()))

    def settle(self) -> None:
        """Waits until the hubs send each other almost nothing for two seconds."""

        def is_quiet() -> bool:
            before = self.total()
            self.wait_until(time.monotonic() + 2)
            return self.total() - before < 2 * QUIET_RATE * len(self.hubs)

        wait_for("the traffic between the hubs to end", is_quiet)
