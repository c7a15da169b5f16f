"""Measures how soon eight readers behind a narrow link are up to date after a fault, while publishing continues."""

import contextlib
import random
import signal
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from systems import Enroute, Event, wait_for
from wan import Wan

READERS = 8
SOURCE_REGION_BROKERS = 3
LINK_BYTES_PER_SECOND = 250_000
EVENT_BYTES = 2_000
EVENTS_PER_SECOND = 0.4 * LINK_BYTES_PER_SECOND / EVENT_BYTES
# A lag is normal if it stays within this many seconds of that without faults, for the calm period.
TOLERANCE = 2
CALM_SECONDS = 12
GIVE_UP_SECONDS = 60


class Stream:
    """Durable events on a fixed schedule, so that the time for which the publisher is blocked counts as lag."""

    def __init__(self, network: Enroute, arrivals: list[dict[int, float]], per_second: float, event_bytes: int) -> None:
        self.network = network
        # The events that have reached each subscriber.
        self.arrivals = arrivals
        self.per_second = per_second
        self.event_bytes = event_bytes
        # The first event that has not reached every subscriber.
        self.missing = 0
        # With a producer id, the publisher repeats the events that a restart has left unconfirmed.
        publish = network.publisher("--durable", "--producer-id=bench")
        self.start = time.monotonic()
        stop = threading.Event()
        network.stack.callback(stop.set)
        threading.Thread(target=self.feed, args=[publish, stop], daemon=True).start()

    def age(self, number: int) -> float:
        return time.monotonic() - self.start - number / self.per_second

    def feed(self, publish: Callable[[Event], None], stop: threading.Event) -> None:
        number = 0
        while not stop.wait(max(0, -self.age(number))):
            publish({"n": number, "text": "x" + random.randbytes(self.event_bytes // 2).hex()})
            number += 1

    def lag(self) -> float:
        while all(self.missing in arrivals for arrivals in self.arrivals):
            self.missing += 1
        return max(0, self.age(self.missing))

    def highest_lag(self, seconds: float) -> float:
        end = time.monotonic() + seconds
        highest = 0.0
        while time.monotonic() < end:
            highest = max(highest, self.lag())
            time.sleep(0.02)
        return highest

    def recovery(self, normal: float) -> str:
        """Returns the cells for the time from now until the lag is normal, and for the highest lag."""
        start = late_at = time.monotonic()
        highest = 0.0
        while time.monotonic() - late_at < CALM_SECONDS:
            lag = self.highest_lag(0.1)
            highest = max(highest, lag)
            if lag > normal + TOLERANCE:
                late_at = time.monotonic()
            if late_at - start > GIVE_UP_SECONDS:
                return f"never (over {GIVE_UP_SECONDS} s) | {highest:.1f} s"
        return f"{late_at - start:.1f} s | {highest:.1f} s"


def active_link(network: Enroute) -> list[str]:
    """The ids of its ends as the source sees them, or nothing unless the source reaches all readers."""
    regions = network.status(network.source).get("extension", {}).get("regions", [])
    return next((it["active_link"] or [] for it in regions if len(it["brokers"]) == READERS), [])


@contextlib.contextmanager
def new_stream(wan: Wan, is_cold: bool) -> Iterator[Stream]:
    """Starts a network whose source is not at the active link. A warm stream is live before the link becomes narrow."""
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        wan.rate = None
        network = Enroute(wan, READERS, Path(directory), stack)
        near = [(0, number) for number in range(SOURCE_REGION_BROKERS)]
        network.places = near + network.remote
        network.source = near[0]
        network.start()
        gateway = network.place_of(active_link(network)[0])
        network.source = next(place for place in reversed(near) if place != gateway)
        wan.rate = LINK_BYTES_PER_SECOND if is_cold else None
        arrivals = [network.subscribe(place, "n >= 0")[0].arrivals for place in network.remote]
        stream = Stream(network, arrivals, EVENTS_PER_SECOND, EVENT_BYTES)
        if not is_cold:
            wait_for("live readers", lambda: stream.highest_lag(3) < TOLERANCE)
            wan.rate = LINK_BYTES_PER_SECOND
            wait_for("prompt events on the narrow link", lambda: stream.highest_lag(3) < TOLERANCE)
        yield stream


def restart_source(network: Enroute) -> None:
    network.brokers[network.source].terminate()
    network.brokers[network.source].wait()
    network.start_broker(network.source)
    wait_for("the route", lambda: bool(active_link(network)))


def fail_over(network: Enroute) -> None:
    gateway = active_link(network)[0]
    if network.place_of(gateway) == network.source:
        raise RuntimeError("the active link has moved to the source; run this again")
    network.brokers[network.place_of(gateway)].send_signal(signal.SIGSTOP)
    wait_for("the standby", lambda: active_link(network)[:1] not in ([], [gateway]))


def cut(network: Enroute) -> None:
    network.wan.is_cut = True
    time.sleep(1)
    network.wan.is_cut = False
    wait_for("the route", lambda: bool(active_link(network)))


def print_table(round_trip: float) -> None:
    wan = Wan(2, round_trip)
    print("| fault | time until the lag is normal | highest lag |\n| --- | ---: | ---: |")
    with new_stream(wan, is_cold=False) as stream:
        normal = stream.highest_lag(5)
        print(f"| none | | {normal:.1f} s |", flush=True)
    with new_stream(wan, is_cold=True) as stream:
        print(f"| cold start | {stream.recovery(normal)} |", flush=True)
    for label, fault in [("restart of the source", restart_source), ("failover", fail_over), ("cut of 1 s", cut)]:
        with new_stream(wan, is_cold=False) as stream:
            fault(stream.network)
            print(f"| {label} | {stream.recovery(normal)} |", flush=True)
