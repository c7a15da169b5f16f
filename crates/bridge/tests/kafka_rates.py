"""Measures how fast one bridge imports and exports a backlog, and fails if a record is missing or out of order.

ENROUTE and ENROUTE_BRIDGE name the programs. Kafka is librdkafka's mock cluster with one broker.
"""

import argparse
import json
import tempfile
import time
from pathlib import Path
from typing import Any

from kafka_cluster import MockCluster, assigned
from servers import Bridge, Broker, Case

PARTITIONS = 16
KEYS = {"one-key": 1, "100-keys": 100, "distinct-keys": 2**63, "no-key": 0}


def import_seconds(case: Case, kafka: MockCluster, topic: str, count: int, setting: str) -> float:
    kafka.send(topic, ({"n": n} for n in range(count)))
    committed = kafka.committed(topic)
    bridge = Bridge(case, kafka.table(kafka.importing(topic), setting)).ready()
    bridge.wait_for(lambda: assigned(bridge.log), "the partitions")
    began = time.monotonic()
    bridge.wait_for(lambda: committed() == count, "the last commit")
    return time.monotonic() - began


def export_seconds(case: Case, kafka: MockCluster, topic: str, count: int, setting: str, keys: int) -> float:
    case.broker.call("durable", "create", "bridge-b", "n >= 0")
    case.broker.send({"n": n, "k": n % max(keys, 1)} for n in range(count))
    lines = ["export.filter = 'n >= 0'", f"export.topic = '{topic}'", "export.key = 'k'" if keys else "", setting]
    # The mock answers a fetch with one batch, and would delete uncompressed records before they are read.
    bridge = Bridge(case, kafka.table(*lines, "properties.compression.type = 'lz4'")).ready()
    while case.broker.show("bridge-b")["waiting"] > 0:
        bridge.wait_for(lambda: True, "the end")
        time.sleep(0.5)  # More frequent questions would take CPU time from the bridge.
    kafka.call("broker_set_rtt", 1, 0)
    read = kafka.read(topic)
    bridge.wait_for(lambda: len(read()) == count, "all records")
    newest: dict[Any, int] = {}
    for record in read() if keys else []:
        n = json.loads(record.value())["n"]
        assert n > newest.get(record.key(), -1), f"record {n} is out of order"
        newest[record.key()] = n
    # The first window also waits for the producer's id.
    times: list[int] = sorted(record.timestamp()[1] for record in read())[count // 10 :]
    return (times[-1] - times[0]) / 1000 * count / len(times)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=100_000)
    parser.add_argument("--round-trip", type=int, default=0, help="Kafka's delay in milliseconds")
    parser.add_argument("--setting", default="", help="a further line of the [[kafka]] table")
    parser.add_argument("--runs", nargs="+", choices=["import", *KEYS], default=["import", *KEYS])
    options = parser.parse_args()
    for name in options.runs:
        case = Case()
        try:
            case.directory = Path(case.enterContext(tempfile.TemporaryDirectory()))
            case.broker, kafka = Broker(case), MockCluster(case)
            kafka.call("broker_set_rtt", 1, options.round_trip)
            common = (case, kafka, kafka.topic("t", PARTITIONS), options.records, options.setting)
            seconds = import_seconds(*common) if name == "import" else export_seconds(*common, KEYS[name])
        finally:
            case.doCleanups()
        print(f"{name}: {options.records / seconds:,.0f} records/s", flush=True)


if __name__ == "__main__":
    main()
