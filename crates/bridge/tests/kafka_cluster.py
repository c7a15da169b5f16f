"""A Kafka cluster for a test: librdkafka's mock cluster, or the real one at KAFKA_BROKERS."""

import ctypes
import json
import os
import uuid
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import confluent_kafka
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from servers import TIMEOUT, Case

PRODUCE, LIST_OFFSETS, OFFSET_COMMIT = 0, 2, 8


class Cluster:
    """Topics and groups have unique names, so that runs against the same cluster do not meet."""

    # The default minimum of a real cluster.
    session_timeout_ms = 6000

    def __init__(self, case: Case, brokers: str) -> None:
        self.case, self.brokers, self.prefix = case, brokers, f"enroute-test-{uuid.uuid4().hex[:8]}-"
        self.settings: dict[str, Any] = {"bootstrap.servers": brokers, "log_level": 0}
        self.partitions: dict[str, int] = {}

    def topic(self, name: str, partitions: int = 1) -> str:
        """Creates a topic, and returns its full name."""
        self.partitions[self.prefix + name] = partitions
        self.create(self.prefix + name, partitions)
        return self.prefix + name

    def create(self, topic: str, partitions: int) -> None:
        admin = AdminClient(self.settings)
        admin.create_topics([NewTopic(topic, partitions)])[topic].result(TIMEOUT)
        self.case.addCleanup(lambda: admin.delete_topics([topic])[topic].result(TIMEOUT))

    def table(self, *lines: str, name: str = "b") -> str:
        """Returns a `[[kafka]]` table whose group notices a killed member quickly."""
        settings = ["[[kafka]]", f"name = '{name}'", f"brokers = {self.brokers.split(',')}", *lines]
        settings += ["properties.fetch.wait.max.ms = 50", "properties.reconnect.backoff.max.ms = 200"]
        if not any("auto.commit" in line for line in lines):
            settings += ["properties.auto.commit.interval.ms = 100"]
        if not any("group.protocol" in line for line in lines):
            settings += [f"properties.'session.timeout.ms' = {self.session_timeout_ms}"]
            settings += ["properties.'heartbeat.interval.ms' = 200"]
        return "\n".join([*settings, ""])

    def importing(self, topic: str, group: str = "group") -> str:
        return f"import.topics = ['{topic}']\nimport.group = '{self.prefix}{group}'"

    def produce(self, topic: str, records: Iterable[dict[str, Any]], codec: str = "lz4") -> None:
        """Each record has the arguments of `Producer.produce`."""
        limits = {"message.max.bytes": 4 << 20, "queue.buffering.max.messages": 0}
        producer = Producer({**self.settings, **limits, "compression.type": codec})
        errors = []
        for record in records:
            producer.produce(topic, on_delivery=lambda error, _: errors.append(error), **record)
        assert producer.flush(TIMEOUT) == 0 and not any(errors), errors[:10]

    def send(self, topic: str, documents: Iterable[Any], codec: str = "lz4") -> None:
        count = self.partitions[topic]
        self.produce(
            topic, ({"value": json.dumps(it), "partition": n % count} for n, it in enumerate(documents)), codec
        )

    def consumer(self, group: str) -> Consumer:
        settings = {"group.id": self.prefix + group, "enable.auto.commit": False, "fetch.wait.max.ms": 50}
        consumer = Consumer({**self.settings, **settings, "reconnect.backoff.max.ms": 200})
        self.case.addCleanup(consumer.close)
        return consumer

    def read(self, topic: str, convert: Callable[[Any], Any] = lambda record: record) -> Callable[[], list[Any]]:
        """Returns a function that lists the topic's records."""
        consumer = self.consumer("reader")
        consumer.assign([TopicPartition(topic, n, OFFSET_BEGINNING) for n in range(self.partitions[topic])])
        records: list[Any] = []

        def so_far() -> list[Any]:
            records.extend(convert(it) for it in consumer.consume(100_000, 0.001) if not it.error())
            return records

        return so_far

    def committed(self, topic: str, group: str = "group") -> Callable[[], int]:
        """Returns a function that sums the group's offsets. A missing offset is negative."""
        consumer, partitions = self.consumer(group), [TopicPartition(topic, n) for n in range(self.partitions[topic])]
        return lambda: sum(it.offset for it in consumer.committed(partitions, TIMEOUT))


class MockCluster(Cluster):
    """Runs in a thread of this process, and retains 5 MiB of each partition."""

    session_timeout_ms = 2000

    def __init__(self, case: Case, brokers: int = 1) -> None:
        # The extension module links librdkafka, so its handle also finds that library's functions.
        self.library = ctypes.CDLL(str(next(Path(confluent_kafka.__file__).parent.glob("cimpl*.so"))))
        for function in ("conf_new", "new", "mock_cluster_new", "mock_cluster_bootstraps"):
            self.function(function).restype = ctypes.c_void_p
        settings = ctypes.c_void_p(self.function("conf_new")())
        self.function("conf_set")(settings, b"log_level", b"0", None, ctypes.c_size_t(0))
        owner = ctypes.c_void_p(self.function("new")(0, settings, None, ctypes.c_size_t(0)))
        case.addCleanup(self.function("destroy"), owner)
        self.handle = ctypes.c_void_p(self.function("mock_cluster_new")(owner, brokers))
        case.addCleanup(self.call, "cluster_destroy")
        self.call("group_initial_rebalance_delay_ms", 1)
        self.call("set_group_consumer_heartbeat_interval_ms", 200)
        super().__init__(case, ctypes.string_at(self.call("cluster_bootstraps")).decode())

    def function(self, name: str) -> Any:
        return getattr(self.library, f"rd_kafka_{name}")

    def call(self, name: str, *arguments: Any) -> Any:
        return self.function(f"mock_{name}")(self.handle, *arguments)

    def create(self, topic: str, partitions: int) -> None:
        assert self.call("topic_create", topic.encode(), partitions, 1) == 0

    def delete_records(self, topic: str, before: int) -> None:
        assert self.call("partition_delete_records", topic.encode(), 0, ctypes.c_int64(before)) == 0

    def fail(self, request: int, *errors: int) -> None:
        """Answers the next requests of this kind with errors."""
        count = len(errors)
        self.call("push_request_errors_array", request, ctypes.c_size_t(count), (ctypes.c_int * count)(*errors))


def start_cluster(case: Case) -> Cluster:
    brokers = os.environ.get("KAFKA_BROKERS")
    return Cluster(case, brokers) if brokers else MockCluster(case, 3)


def assigned(log: Path) -> int:
    """Returns the number of partitions in a bridge's latest assignment."""
    _, found, rest = log.read_text().rpartition("assigned partitions: ")
    return int(rest.split()[0]) if found else 0


def follow(path: Path, convert: Callable[[Any], Any]) -> Callable[[], list[Any]]:
    """Returns a function that lists the JSON lines of a growing file, and parses each only once."""
    items: list[Any] = []
    position = 0

    def so_far() -> list[Any]:
        nonlocal position
        with path.open("rb") as file:
            file.seek(position)
            for line in file.read().split(b"\n")[:-1]:
                items.append(convert(json.loads(line)))
                position += len(line) + 1
        return items

    return so_far
