"""Measures the layouts of docs/guides/kafka.md, and fails unless each finds exactly the expected matches.

It needs Linux. ENROUTE and ENROUTE_BRIDGE name the programs, and KAFKA_BROKERS replaces the mock cluster.
"""

import argparse
import os
import random
import tempfile
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from kafka_cluster import Cluster, assigned, follow, start_cluster
from servers import ENROUTE, Bridge, Broker, Case, Process, json_lines

CITIES = 100
PARTITIONS = 16
FILTERS_PER_CALL = 125_000


@dataclass(frozen=True)
class Layout:
    split: Literal["events", "filters", "both"]
    brokers: int = 4
    is_linked: bool = False
    advertises: bool = False
    restarts: bool = False


LAYOUTS = {
    "one": Layout("both", brokers=1),
    "events": Layout("events"),
    "filters": Layout("filters"),
    "both": Layout("both", advertises=True),
    "linked": Layout("both", is_linked=True, advertises=True),
    "unadvertised": Layout("both", is_linked=True),
    "restarted": Layout("both", is_linked=True, advertises=True, restarts=True),
}


class Workload:
    """Price alerts and offers, each a city, a product and a price. About one offer in seven matches."""

    def __init__(self, filters: int, events: int) -> None:
        draw, products = random.Random(1).randrange, max(1, filters * 3 // CITIES)
        self.alerts = [(draw(CITIES), draw(products), draw(1000)) for _ in range(filters)]
        self.offers = [(draw(CITIES), draw(products), draw(1000)) for _ in range(events)]
        limits = defaultdict(list)
        for name, (city, product, limit) in enumerate(self.alerts):
            limits[city, product].append((name, limit))
        self.matches = [
            (n, name)
            for n, (city, product, price) in enumerate(self.offers)
            for name, limit in limits.get((city, product), [])
            if price <= limit
        ]

    def filters(self, layout: Layout, share: int) -> list[dict[str, str]]:
        return [
            {"name": str(name), "filter": f"city = 'c{city}' AND product = {product} AND price <= {limit}"}
            for name, (city, product, limit) in enumerate(self.alerts)
            if layout.split == "events" or (city if layout.split == "both" else name) % layout.brokers == share
        ]

    def events(self, topics: int, share: int) -> list[dict[str, Any]]:
        return [
            {"n": n, "city": f"c{city}", "product": product, "price": price}
            for n, (city, product, price) in enumerate(self.offers)
            if city % topics == share
        ]


class Shard:
    """A broker with its filter set, its import and a consumer of its hits."""

    def __init__(self, case: Case, layout: Layout, share: int, peer: Broker | None) -> None:
        self.case, self.layout, self.share, self.set = case, layout, share, f"alerts-{share}"
        self.broker: Any = Broker(case, f"broker-{share}", ["--peer", peer.address] if peer else [])
        self.cities = f"city IN {tuple(f'c{city}' for city in range(share, CITIES, layout.brokers))}"

    def load(self, filters: list[dict[str, str]]) -> None:
        for start in range(0, len(filters), FILTERS_PER_CALL):
            lines = json_lines(filters[start : start + FILTERS_PER_CALL])
            self.broker.call("set", "put", self.set, "--here", "--file", "-", stdin=lines)

    def restart(self) -> None:
        """Restarts the broker with an event in its log."""
        self.broker.call("pub", "--durable", "--advertise", self.cities, stdin=json_lines([{"city": f"c{self.share}"}]))
        self.broker.process.terminate()
        self.broker.process.wait()
        self.broker.start()

    def start(self, kafka: Cluster, topic: str) -> None:
        command = [ENROUTE, "sub", "--durable", self.set, "--shared", "--max-in-flight", "1024"]
        consumer = Process(self.case, self.set, [*command, "--broker", self.broker.address]).start()
        consumer.wait_for_log("subscribed")
        self.hits = follow(consumer.output, lambda it: [(it["attributes"]["n"], int(name)) for name in it["matched"]])
        group = "all" if self.layout.split == "events" else str(self.share)
        advertise = f'import.advertise = "{self.cities}"' if self.layout.advertises else ""
        table = kafka.table(kafka.importing(topic, group), advertise)
        self.bridge = Bridge(self.case, table, f"bridge-{self.share}", broker=self.broker).ready()
        self.committed = kafka.committed(topic, group)

    def await_partitions(self) -> None:
        count = PARTITIONS // self.layout.brokers if self.layout.split == "events" else PARTITIONS
        self.bridge.wait_for(lambda: assigned(self.bridge.log) == count, "the partitions")

    def await_events(self, count: int) -> None:
        # The timeout applies to each step, so any number of events can pass.
        while (done := self.committed()) < count:
            self.bridge.wait_for(lambda: self.committed() > done, "progress")
        self.bridge.wait_for(lambda: self.broker.show(self.set)["waiting"] == 0, "the last hit")

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.broker.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def megabytes(self, field: str) -> float:
        status = Path(f"/proc/{self.broker.process.pid}/status").read_text()
        return int(status.partition(f"{field}:")[2].split()[0]) * 1024 / 1e6


def measure(case: Case, layout: Layout, workload: Workload) -> list[float]:
    """Returns the greatest memory, peak memory, CPU time before the events and CPU time for them of any broker."""
    kafka = start_cluster(case)
    # A busy machine must not cause a rebalance, which may repeat records at another broker.
    kafka.session_timeout_ms = 6000
    topics = [kafka.topic(f"offers-{n}", PARTITIONS) for n in range(layout.brokers if layout.split == "both" else 1)]
    shards: list[Shard] = []
    for share in range(layout.brokers):
        shards.append(Shard(case, layout, share, shards[0].broker if layout.is_linked and shards else None))
    for shard in shards:
        shard.load(workload.filters(layout, shard.share))
        if layout.restarts:
            shard.restart()
    for shard in shards:
        shard.start(kafka, topics[shard.share % len(topics)])
    for shard in shards:
        shard.await_partitions()
    before = [shard.cpu_seconds() for shard in shards]
    events = [workload.events(len(topics), share) for share in range(len(topics))]
    for topic, documents in zip(topics, events, strict=True):
        kafka.send(topic, documents)
    for shard in shards:
        shard.await_events(len(events[shard.share % len(topics)]))
    used = max(shard.cpu_seconds() - start for shard, start in zip(shards, before, strict=True))
    memory = [max(shard.megabytes(field) for shard in shards) for field in ("VmRSS", "VmHWM")]
    found = sorted(match for shard in shards for hit in shard.hits() for match in hit)
    if found != workload.matches:
        raise AssertionError(f"the {len(found)} matches differ from the expected {len(workload.matches)}")
    return [*memory, max(before), used]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--filters", type=int, default=200_000)
    parser.add_argument("--events", type=int, default=40_000)
    parser.add_argument("--layouts", nargs="+", choices=LAYOUTS, default=list(LAYOUTS), help="the first is 100 %%")
    options = parser.parse_args()
    workload = Workload(options.filters, options.events)
    print("| layout | memory, MB | peak, MB | CPU for the filters, s | CPU for the events, s | matches |")
    print("| --- | ---: | ---: | ---: | ---: | ---: |")
    base: list[float] = []
    for name in options.layouts:
        case = Case()
        try:
            case.directory = Path(case.enterContext(tempfile.TemporaryDirectory()))
            figures = measure(case, LAYOUTS[name], workload)
        finally:
            case.doCleanups()
        base = base or figures
        columns = zip(figures, base, (0, 0, 2, 2), strict=True)
        cells = [f"{it:,.{digits}f} ({100 * it / max(whole, 0.01):.0f} %)" for it, whole, digits in columns]
        print(f"| `{name}` | {' | '.join(cells)} | {len(workload.matches):,} |", flush=True)


if __name__ == "__main__":
    main()
