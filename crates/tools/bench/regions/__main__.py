"""Measures three regions of real brokers that are 80 ms apart, beside NATS gateways. It needs Linux, root and `ip`.

A copy is all traffic between the regions, in both directions and with IP headers, divided by the size of the events
and by the two remote regions. Each remote broker has a subscriber.
"""

import argparse
import contextlib
import functools
import itertools
import random
import signal
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import recovery
import replays
from systems import Enroute, Event, Nats, Network, Subscriber, wait_for
from wan import Wan

REGIONS = 3
ROUND_TRIP = 0.08
EVENT_BYTES = 8_000
PARTS = 8
NUMBERS = itertools.count()
LOSS_COUNTERS = ["lost_no_path", "lost_hop_limit", "lost_overflow", "gaps"]

Publish = Callable[[Event], None]
# The values of the attribute `part` that each subscriber wants.
Parts = Sequence[Sequence[int]]


def copies(network: Network, publish: Publish, subscribers: list[Subscriber], events: int, parts: Parts = ()) -> str:
    """Publishes 50 events a second. Each subscriber must receive those of its parts, or by default all."""
    filters = list(zip(subscribers, parts or itertools.repeat(range(PARTS)), strict=False))

    def send(count: int) -> None:
        numbers = list(itertools.islice(NUMBERS, count))
        for number in numbers:
            publish({"n": number, "part": number % PARTS, "text": "x" + random.randbytes(EVENT_BYTES // 2).hex()})
            time.sleep(0.02)
        wanted = [(subscriber, n) for subscriber, own in filters for n in numbers if n % PARTS in own]
        wait_for("all events", lambda: all(number in subscriber.arrivals for subscriber, number in wanted))

    # The first events also carry the subscriptions, and start the streams.
    send(PARTS)
    before = network.wan.bytes
    send(events)
    return f"{(network.wan.bytes - before) / EVENT_BYTES / events / (REGIONS - 1):.2f}"


def enroute_copies(network: Enroute, events: int) -> Iterator[str]:
    equal = [tuple(range(PARTS))] * len(network.remote)
    # These halves overlap, so the readers of an event have different predecessors. Each region wants every part.
    halves = [tuple((first + step) % PARTS for step in (0, 1, 4, 6)) for first in range(len(network.remote))]
    reliable, durable = ["--reliable"], ["--durable"]
    for options, parts in [([], equal), (reliable, equal), (reliable, halves), (durable, equal), (durable, halves)]:
        both = [network.subscribe(place, f"part IN {own}") for place, own in zip(network.remote, parts, strict=True)]
        yield copies(network, network.publisher(*options), [subscriber for subscriber, _ in both], events, parts)
        for _, process in both:
            process.kill()


def nats_copies(network: Nats, events: int) -> tuple[str, str]:
    """Returns the copies of core NATS, and of a stream with a consumer for each subscriber."""
    plain = [network.subscribe(place, "plain") for place in network.remote]
    network.request("STREAM.CREATE.events", {"name": "events", "subjects": ["stored"]})
    for index in range(len(network.remote)):
        config = {"durable_name": f"c{index}", "deliver_subject": f"to.{index}", "ack_policy": "none"}
        network.request(f"CONSUMER.DURABLE.CREATE.events.c{index}", {"stream_name": "events", "config": config})
    stored = [network.subscribe(place, f"to.{index}") for index, place in enumerate(network.remote)]
    # NATS does not confirm that a subscription has reached the other regions.
    time.sleep(5)
    core = copies(network, network.publisher("plain"), plain, events)
    return core, copies(network, network.publisher("stored"), stored, events)


@contextlib.contextmanager
def flow(publish: Publish, subscriber: Subscriber) -> Iterator[list[int]]:
    """Publishes 500 small events a second, and yields their numbers."""
    sent: list[int] = []
    stop = threading.Event()

    def feed() -> None:
        start = time.monotonic()
        while not stop.wait(0.01):
            while len(sent) < 500 * (time.monotonic() - start):
                sent.append(next(NUMBERS))
                publish({"n": sent[-1], "part": 0})

    feeder = threading.Thread(target=feed, daemon=True)
    feeder.start()
    wait_for("the first event", lambda: any(number in subscriber.arrivals for number in sent[:500]))
    yield sent
    stop.set()
    feeder.join()
    wait_for("the last event", lambda: sent[-1] in subscriber.arrivals)


def rolling_restart(network: Enroute, publish: Publish) -> list[str]:
    """Restarts every other broker in turn. Returns the lost events, and the brokers that report a problem or a loss."""
    failed, target = set(), network.remote[-1]
    subscriber, _ = network.subscribe(target, "part = 0")
    with flow(publish, subscriber) as sent:
        for place in [place for place in network.places if place not in (network.source, target)]:
            network.subscribe(place, "part = 0")
            network.brokers[place].terminate()
            if network.brokers[place].wait() != 0:
                failed.add(place)
            network.start_broker(place)
            wait_for("the broker's return", functools.partial(network.has_standbys, place))
    for place in network.places:
        status = network.status(place)
        if status["health"]["problems"] or any(status["broker"]["counters"][name] for name in LOSS_COUNTERS):
            failed.add(place)
    return [f"{sum(number not in subscriber.arrivals for number in sent)} of {len(sent):,}", str(len(failed))]


def failover(network: Enroute, publish: Publish, fault: signal.Signals) -> str:
    """Signals the far end of an active link, and returns the longest time without a delivery."""
    network.settle()
    victim = network.place_of(network.status(network.source)["extension"]["regions"][1]["active_link"][1])
    subscriber, _ = network.subscribe(next(place for place in network.remote if place != victim), "part = 0")
    with flow(publish, subscriber) as sent:
        network.brokers[victim].send_signal(fault)
        time.sleep(8)
    times = sorted(subscriber.arrivals[number] for number in sent if number in subscriber.arrivals)
    network.brokers[victim].kill()
    network.brokers[victim].wait()
    network.start_broker(victim)
    return f"{max(later - earlier for earlier, later in itertools.pairwise(times)):.1f} s"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--enroute", default="target/release/enroute", help="the program")
    parser.add_argument("--brokers", type=int, default=8, choices=range(4, 51), metavar="4..50", help="in each region")
    parser.add_argument("--events", type=int, default=300, help="for each figure of copies")
    tables = parser.add_mutually_exclusive_group()
    tables.add_argument("--recovery", action="store_true", help="instead, measure the recovery behind a narrow link")
    tables.add_argument("--replays", action="store_true", help="instead, measure many pages and leaves behind one link")
    options = parser.parse_args()
    Enroute.program = str(Path(options.enroute).resolve(strict=True))
    if options.recovery or options.replays:
        if any(getattr(options, name) != parser.get_default(name) for name in ("brokers", "events")):
            parser.error("--recovery and --replays take neither --brokers nor --events")
        print_results = recovery.print_table if options.recovery else replays.print_table
        print_results(ROUND_TRIP)
        return
    wan = Wan(REGIONS, ROUND_TRIP)
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        nats = Nats(wan, options.brokers, Path(directory), stack)
        nats.start()
        core, stream = nats_copies(nats, options.events)
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        enroute = Enroute(wan, options.brokers, Path(directory), stack)
        enroute.start()
        figures = list(enroute_copies(enroute, options.events))
        publish = enroute.publisher()
        figures += rolling_restart(enroute, publish)
        figures += [failover(enroute, publish, fault) for fault in (signal.SIGKILL, signal.SIGSTOP)]
    labels = [
        "copies per remote region: best-effort, or core NATS",
        "reliable, equal filters",
        "reliable, different filters",
        "durable, equal filters, or JetStream consumers",
        "durable, different filters",
        "best-effort events lost in a rolling restart",
        "brokers with an alarm after it",
        "pause after the active link's broker is killed",
        "pause after it is frozen",
    ]
    print("| | Enroute | NATS gateways |\n| --- | ---: | ---: |")
    for label, own, other in itertools.zip_longest(labels, figures, [core, "", "", stream], fillvalue=""):
        print(f"| {label} | {own} | {other} |")


if __name__ == "__main__":
    main()
