"""No record is lost through killed bridges, a killed broker, a rebalance and an outage of Kafka."""

import json
import os
import sys
import time
from pathlib import Path

from kafka_cluster import MockCluster, assigned, follow, start_cluster
from servers import Bridge, Broker, Case

EVENTS = int(os.environ.get("BRIDGE_EVENTS", 1000))


class Faults(Case):
    def setUp(self):
        super().setUp()
        self.kafka = start_cluster(self)
        self.topic = self.kafka.topic("t", 8)

    def interrupt_kafka(self):
        if isinstance(self.kafka, MockCluster):
            self.kafka.call("broker_set_down", -1)
            self.kafka.call("broker_set_up", -1)

    def move(self, table, send, numbers, is_idle, has_joined):
        """Sends a share of the records before each fault, and returns the number of duplicates."""
        first, second = Bridge(self, table, "first").ready(), Bridge(self, table, "second")

        def restart(process):
            process.kill()
            process.start()

        def join():
            second.ready().wait_for(lambda: has_joined(second), "the rebalance")

        faults = [lambda: restart(first), lambda: restart(self.broker), join, second.kill, self.interrupt_kafka]
        began = time.monotonic()
        for index, fault in enumerate(faults):
            share = range(EVENTS * index // len(faults), EVENTS * (index + 1) // len(faults))
            first.pause()
            send({"n": n} for n in share)
            first.resume()
            first.wait_for(lambda share=share: max(numbers(), default=-1) in share, "the first record of a share")
            fault()
        first.wait_for(lambda: len(numbers()) >= EVENTS and len(set(numbers())) >= EVENTS and is_idle(), "all records")
        seconds, duplicates = time.monotonic() - began, len(numbers()) - EVENTS
        self.assertEqual(set(numbers()), set(range(EVENTS)))
        print(f"{EVENTS} records in {seconds:.1f} s, {duplicates} duplicates ... ", end="", file=sys.stderr)
        return duplicates

    def stored(self):
        """The consumer may get an event again after the broker's restart, so ids tell the stored events apart."""
        self.broker.subscribe("all", "n >= 0")
        events = {}
        read = follow(self.directory / "all.out", lambda it: events.setdefault(it["id"], it["attributes"]["n"]))
        return lambda: read() and events.values()

    def test_import(self):
        committed = self.kafka.committed(self.topic)
        duplicates = self.move(
            self.kafka.table(self.kafka.importing(self.topic)),
            lambda documents: self.kafka.send(self.topic, documents),
            self.stored(),
            lambda: committed() == EVENTS and self.broker.show("all")["waiting"] == 0,
            lambda bridge: assigned(bridge.log),
        )
        self.assertEqual(duplicates, 0)

    def test_export(self):
        self.move(
            self.kafka.table(f"export = {{ filter = 'n >= 0', topic = '{self.topic}', key = 'n' }}"),
            self.broker.send,
            self.kafka.read(self.topic, lambda record: json.loads(record.value())["n"]),
            lambda: self.broker.show("bridge-b")["waiting"] == 0,
            lambda _: True,
        )

    def test_a_bridge_leaves_its_group_until_its_broker_returns(self) -> None:
        numbers, other = self.stored(), Broker(self, "other")
        table = self.kafka.table(self.kafka.importing(self.topic))
        stalled = Bridge(self, table, "stalled", broker=other).ready()
        stalled.wait_for(lambda: assigned(stalled.log) == 8, "the partitions")
        other.kill()
        self.kafka.send(self.topic, ({"n": n} for n in range(EVENTS)))
        stalled.wait_for_log("leaving the consumer group")
        Bridge(self, table).ready().wait_for(lambda: set(numbers()) == set(range(EVENTS)), "all records")
        self.assertNotIn("reconnected", stalled.log.read_text())
        other.start()
        stalled.wait_for(lambda: assigned(stalled.log) == 4, "its share")

    def test_nothing_is_committed_without_a_receipt(self):
        def unread_bytes():
            sockets = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
            return sum(int(it[4].split(":")[1], 16) for it in sockets if it[1].endswith(f":{self.broker.port:04X}"))

        if sys.platform != "linux":
            self.skipTest("this needs /proc")
        numbers, committed = self.stored(), self.kafka.committed(self.topic)
        bridge = Bridge(self, self.kafka.table(self.kafka.importing(self.topic))).ready()
        self.kafka.send(self.topic, [{"n": 0}])
        bridge.wait_for(lambda: committed() == 1, "the first commit")
        self.broker.pause()
        self.kafka.send(self.topic, [{"n": 1, "padding": os.urandom(8000).hex()}])
        bridge.wait_for(lambda: unread_bytes() > 4000, "the event to reach the broker")
        bridge.kill()
        self.broker.kill()
        self.assertEqual(committed(), 1)
        self.broker.start()
        bridge.ready().wait_for(lambda: list(numbers()) == [0, 1], "the repeated record")
