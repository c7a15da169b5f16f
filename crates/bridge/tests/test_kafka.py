"""Records, offsets, refusals, TLS and settings of the bridge to Kafka."""

import contextlib
import json
import os
import re
import select
import socket
import socketserver
import ssl
import subprocess
from unittest import mock

import layouts
from confluent_kafka import KafkaError, Producer, TopicPartition
from kafka_cluster import LIST_OFFSETS, OFFSET_COMMIT, PRODUCE, MockCluster, assigned, start_cluster
from servers import BRIDGE, ROOT, TIMEOUT, Bridge, Broker, Case, Mosquitto, Nats, run
from test_bridges import TRACE, first, table
from test_refusals import serve


def attributes(bridge, count, events):
    return [event["attributes"] for event in first(bridge, count, events)]


def stop(bridge):
    bridge.process.terminate()
    assert bridge.process.wait(TIMEOUT) == 0


def proxy(case, kafka, wrap=lambda connection: connection, rewrite=lambda request, response: response):
    """Puts a proxy in front of a mock cluster of one broker."""
    host, port = kafka.brokers.split(":")

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with (
                contextlib.suppress(OSError),
                wrap(self.request) as near,
                socket.create_connection((host, port)) as far,
            ):
                request = b""
                while data := (source := select.select([near, far], [], [])[0][0]).recv(1 << 16):
                    far.sendall(request := data) if source is near else near.sendall(rewrite(request, data))

    kafka.brokers = serve(case, Handler)
    kafka.call("broker_set_host_port", 1, host.encode(), int(kafka.brokers.split(":")[1]))


class Records(Case):
    def setUp(self):
        super().setUp()
        self.kafka = start_cluster(self)
        self.source, self.target = self.kafka.topic("in"), self.kafka.topic("out")
        self.events = self.broker.subscribe("all", "enroute.via = 'b'")

    def start(self, export, *lines):
        export = f"export = {{ {export}, topic = '{self.target}' }}"
        return Bridge(self, self.kafka.table(self.kafka.importing(self.source), export, *lines)).ready(2)

    def test_keys_headers_and_tombstones_pass_in_both_directions(self):
        odd = [("a", b"1"), ("a", b"2"), ("none", None), ("binary", b"\xff"), ("", b"x"), ("list[]", b"y")]
        records = [
            {"key": b"k", "value": b'{"n": 1, "kafka": {"tombstone": true}}', "headers": [("n", b"2")]},
            {"key": b"k", "value": None, "headers": []},
            {"key": b"\xff\0", "value": b"\0\xfe", "headers": odd},
            {"key": b"", "value": b"", "headers": []},
            {"key": None, "value": b'{"n":', "headers": [(name, text.encode()) for name, text in TRACE.items()]},
        ]
        self.kafka.produce(self.source, [{**it, "timestamp": 1_798_000_000_000} for it in records])
        bridge = self.start("filter = 'kafka.offset >= 0'")
        document, tombstone, binary, *_ = attributes(bridge, 5, self.events)
        self.assertIn("2026-12-23T04:26:40", str(document.pop("kafka.timestamp")))
        expected = {"kafka.topic": self.source, "kafka.partition": 0, "kafka.offset": 0, "kafka.key": "k"}
        expected |= {"kafka.header.n": "2", "n": 1, "payload.kafka.tombstone": True, "enroute.via": "b"}
        self.assertEqual(document, expected)
        self.assertIs(tombstone["kafka.tombstone"], True)
        self.assertEqual((binary["kafka.key_base64"], binary["kafka.header.a"]), ("/wA=", "2"))
        for record, copy in zip(records, first(bridge, 5, self.kafka.read(self.target)), strict=True):
            headers = [it for it in copy.headers() if not it[0].startswith("Enroute-")]
            self.assertEqual({"key": copy.key(), "value": copy.value(), "headers": headers}, record)
            self.assertEqual(dict(copy.headers())["Enroute-Via"], b"b")

    def test_a_tombstone_deletes_a_row_and_can_be_advertised(self):
        rows = [("ann", '{"city":"Oslo"}'), ("bob", '{"city":"Oslo"}'), ("ann", None)]
        self.kafka.produce(self.source, [{"key": key, "value": value} for key, value in rows])
        advertise = "import.advertise = \"city = 'Oslo' OR kafka.tombstone = TRUE AND city IS NULL\""
        first(Bridge(self, self.kafka.table(self.kafka.importing(self.source), advertise)).ready(), 3, self.events)
        options = ["--key", "kafka.key", "--order", "kafka.offset", "--delete-when", "kafka.tombstone = TRUE"]
        output = self.broker.call(
            "live", f"kafka.topic = '{self.source}'", *options, "--since", "start", "--exit-when-ready"
        )
        self.assertEqual([it["key"] for it in map(json.loads, output.splitlines()) if "key" in it], ["bob"])

    def test_hits_have_their_names_with_every_codec(self):
        self.broker.call("set", "put", "alerts", 'ann/"all"', "n >= 0")
        self.broker.call("set", "put", "alerts", "bob", "n = 3")
        for n, codec in enumerate(["gzip", "snappy", "lz4", "zstd"]):
            self.kafka.send(self.source, [{"n": -1}, {"n": n, "padding": "x" * 1000}], codec)
        hits = first(self.start("set = 'alerts', key = 'n'"), 4, self.kafka.read(self.target))
        self.assertEqual([hit.key() for hit in hits], [b"0", b"1", b"2", b"3"])
        last = json.loads(hits[3].value())
        self.assertEqual((last["matched"], last["attributes"]["n"]), (['ann/"all"', "bob"], 3))
        self.assertEqual(dict(hits[3].headers())["Enroute-Id"].decode(), last["id"])

    def test_likely_mistakes_are_logged(self):
        bridge = self.start("set = 'new', key = 'absent'")
        bridge.wait_for_log('the filter set "new" has no filters')
        self.broker.call("set", "put", "new", "ann", "n = 1")
        records = [{"value": '{"n":1}'}, {"value": None}, {"value": b'\0\0\0\0\1{"n":1}'}]
        self.kafka.produce(self.source, [*records, {"value": "{}", "headers": {"Enroute-Via": "b"}}])
        bridge.wait_for_log('an event lacks "absent"')
        bridge.wait_for_log("(partition 0, offset 2): its value is not JSON")
        bridge.wait_for_log("(partition 0, offset 3): skipped it")

    def test_the_prefix_of_a_schema_registry_is_skipped_and_exported(self) -> None:
        values = [b'\0\0\0\1\xff{"n":1}', b'{"n":2}', b'\1\0\0\0\1{"n":3}', b"\0\0\0\0\1Avro", b"\0" * 5, b"\0"]
        self.kafka.produce(self.source, [{"value": it} for it in values])
        bridge = self.start("filter = 'kafka.offset >= 0'", "import.skip_schema_prefix = true")
        self.assertEqual([it.get("n") for it in attributes(bridge, 6, self.events)], [1, 2, None, None, None, None])
        self.assertEqual([it.value() for it in first(bridge, 6, self.kafka.read(self.target))], values)
        bridge.wait_for_log("offset 2): its value is not JSON")

    def test_offsets_wait_for_the_timer_or_the_end(self) -> None:
        bridge = self.start("filter = 'n < 0'", "properties.auto.commit.interval.ms = 3600000")
        committed = self.kafka.committed(self.source)
        bridge.wait_for(lambda: committed() == 0, "the start")
        for n in (1, 2, 3):
            self.kafka.send(self.source, [{"n": n}])
            first(bridge, n, self.events)
        self.assertEqual(committed(), 0)
        stop(bridge)
        self.assertEqual(committed(), 3)

    def test_latest_does_not_skip_an_added_partition(self) -> None:
        self.source = self.kafka.topic("wide", 2)
        self.kafka.send(self.source, [{"n": 0}, {"n": 1}])
        self.kafka.consumer("group").commit(offsets=[TopicPartition(self.source, 0, 1)], asynchronous=False)
        bridge = self.start("filter = 'n < 0'", "import.start = 'latest'")
        self.assertEqual(attributes(bridge, 1, self.events)[0]["n"], 1)

    def test_no_record_returns_to_its_source(self):
        self.target = self.source
        bridge, records = (
            self.start("filter = 'n > 0'"),
            self.kafka.read(self.source, lambda it: json.loads(it.value())),
        )
        for count in (1, 2):
            self.kafka.send(self.source, [{"n": 1}])
            first(bridge, count, self.events)
            self.broker.send([{"n": 2}])
            self.assertEqual(first(bridge, 2 * count, records), [{"n": 1}, {"n": 2}] * count)
        self.assertEqual([it["n"] for it in attributes(bridge, 2, self.events)], [1, 1])

    def test_repeats_are_dropped_also_with_the_longest_topic(self):
        topic = self.kafka.topic("x" * (249 - len(self.kafka.prefix)))
        for n in (1, 2):
            self.kafka.send(topic, [{"n": n}])
            bridge = Bridge(self, self.kafka.table(self.kafka.importing(topic, f"group-{n}"))).ready()
            self.assertEqual(attributes(bridge, n, self.events)[-1]["n"], n)
            bridge.kill()

    def test_the_latest_offset_is_committed_before_any_record(self):
        self.kafka.send(self.source, [{"n": 1}])
        bridge = Bridge(self, self.kafka.table(self.kafka.importing(self.source), "import.start = 'latest'")).ready()
        committed = self.kafka.committed(self.source)
        bridge.wait_for(lambda: committed() == 1, "the commit")
        stop(bridge)
        self.kafka.send(self.source, [{"n": 2}])
        self.assertEqual(attributes(bridge.ready(), 1, self.events)[0]["n"], 2)


class Refusals(Case):
    """These tests control the cluster, so they always use the mock."""

    def setUp(self):
        super().setUp()
        self.kafka = MockCluster(self)
        self.topic = self.kafka.topic("t")
        self.events = self.broker.subscribe("all", "enroute.via = 'b' OR enroute.failed = 'bridge-b'")

    def importer(self, *lines, name="bridge"):
        return Bridge(self, self.kafka.table(self.kafka.importing(self.topic), *lines), name)

    def exporter(self, *lines):
        return Bridge(self, self.kafka.table("export.filter = 'n >= 0'", f"export.topic = '{self.topic}'", *lines))

    def test_deleted_records_are_reported(self):
        bridge, committed = self.importer().ready(), self.kafka.committed(self.topic)
        bridge.wait_for(lambda: committed() == 0, "the start")
        for index, (leave, resume) in enumerate([(bridge.pause, bridge.resume), (lambda: stop(bridge), bridge.ready)]):
            leave()
            # This drops a fetch that is still waiting for records.
            self.kafka.call("broker_set_down", 1)
            self.kafka.call("broker_set_up", 1)
            start = index * 4
            self.kafka.send(self.topic, [{"n": 0}] * 3)
            self.kafka.send(self.topic, [{"n": 1}])
            self.kafka.delete_records(self.topic, start + 3)
            resume()
            letter, event = attributes(bridge, 2 * index + 2, self.events)[-2:]
            self.assertIn(f"deleted offsets {start} to {start + 2} of partition 0", letter["enroute.reason"])
            self.assertEqual((letter["failed.kafka.topic"], event["kafka.offset"]), (self.topic, start + 3))
            bridge.wait_for_log(letter["enroute.reason"])
            bridge.wait_for(lambda start=start: committed() == start + 4, "the commit")

    def test_an_offset_beyond_the_end_is_reported(self):
        self.kafka.consumer("group").commit(offsets=[TopicPartition(self.topic, 0, 50)], asynchronous=False)
        self.kafka.send(self.topic, [{"n": 1}])
        letter, event = attributes(bridge := self.importer().ready(), 2, self.events)
        self.assertIn("truncated or recreated", letter["enroute.reason"])
        self.assertEqual(event["n"], 1)
        committed = self.kafka.committed(self.topic)
        bridge.wait_for(lambda: committed() == 1, "the lower offset")

    def test_an_offset_in_an_open_transaction_is_valid(self) -> None:
        shortened = []

        def last_stable_offset(request: bytes, response: bytes) -> bytes:
            """The mock ignores the isolation level, which follows the replica id -1."""
            if request[4:6] != LIST_OFFSETS.to_bytes(2) or b"enroute-b\0\xff\xff\xff\xff\1" not in request:
                return response
            shortened.append((77).to_bytes(8) in response)
            return response.replace((77).to_bytes(8), (70).to_bytes(8))

        self.kafka.send(self.topic, ({"n": n} for n in range(77)))
        self.kafka.consumer("group").commit(offsets=[TopicPartition(self.topic, 0, 76)], asynchronous=False)
        proxy(self, self.kafka, rewrite=last_stable_offset)
        self.assertEqual(attributes(self.importer().ready(), 1, self.events)[0].get("n"), 76)
        self.assertIn(True, shortened)

    def test_latest_does_not_skip_a_recreated_topic(self) -> None:
        self.kafka.send(self.topic, [{"n": 0}] * 3)
        bridge, committed = self.importer("import.start = 'latest'").ready(), self.kafka.committed(self.topic)
        bridge.wait_for(lambda: assigned(bridge.log) and committed() == 3, "the start")
        bridge.pause()
        self.kafka.call("topic_delete", self.topic.encode())
        self.kafka.send(self.kafka.topic("t"), [{"n": 1}])
        bridge.resume()
        letter, event = attributes(bridge, 2, self.events)
        self.assertIn("was recreated", letter["enroute.reason"])
        self.assertEqual(event["n"], 1)

    def test_closing_does_not_restore_the_offsets_of_a_recreated_topic(self) -> None:
        self.topic = self.kafka.topic("wide", 2)
        self.kafka.send(self.topic, [{"n": 0}] * 4)
        bridge, committed = self.importer().ready(), self.kafka.committed(self.topic)
        bridge.wait_for(lambda: committed() == 4, "the commit")
        bridge.pause()
        self.kafka.call("topic_delete", self.topic.encode())
        # Partition 0 reaches its old offset, so only the lack of a commit shows that it is new.
        self.kafka.send(self.kafka.topic("wide", 2), [{"n": 1}] * 3)
        bridge.resume()
        bridge.wait_for_log("partition 0 was recreated")

    def test_latest_applies_to_all_members_despite_a_refused_commit(self) -> None:
        self.topic = self.kafka.topic("wide", 4)
        self.kafka.send(self.topic, [{"n": 0}] * 4)
        self.kafka.call("group_initial_rebalance_delay_ms", 1000)
        self.kafka.fail(OFFSET_COMMIT, KafkaError.GROUP_AUTHORIZATION_FAILED)
        one, _ = (self.importer("import.start = 'latest'", name=it).ready() for it in ("one", "two"))
        committed = self.kafka.committed(self.topic)
        one.wait_for(lambda: committed() == 4, "the start")
        self.kafka.send(self.topic, [{"n": 1}] * 4)
        self.assertEqual([it["n"] for it in attributes(one, 4, self.events)], [1] * 4)

    def test_the_marker_of_a_transaction_and_a_refused_commit_do_not_hold_back_the_offset(self):
        producer = Producer({**self.kafka.settings, "transactional.id": "t"})
        producer.init_transactions(TIMEOUT)
        producer.begin_transaction()
        producer.produce(self.topic, b"{}")
        producer.commit_transaction(TIMEOUT)
        self.kafka.fail(OFFSET_COMMIT, *[KafkaError.GROUP_AUTHORIZATION_FAILED] * 3)
        bridge, committed = self.importer().ready(), self.kafka.committed(self.topic)
        bridge.wait_for(lambda: committed() == 2, "the offset after the marker")
        self.assertEqual(bridge.log.read_text().count("cannot commit"), 1)

    def test_the_new_group_protocol_shares_partitions(self):
        self.topic = self.kafka.topic("wide", 4)
        one, two = (self.importer("properties.group.protocol = 'consumer'", name=it).ready() for it in ("one", "two"))
        two.wait_for(lambda: assigned(two.log) == 2, "the rebalance")
        self.kafka.send(self.topic, ({"n": n} for n in range(4)))
        stop(two)
        self.assertEqual({it["n"] for it in attributes(one, 4, self.events)}, {0, 1, 2, 3})

    def test_bad_records_become_dead_letters(self):
        records = [{"headers": {"unreadable": "1"}}, {"value": b"x" * (2 << 20)}, {"key": b"k" * 100_000}]
        for record in [*records, {"value": b'{"n":1}', "timestamp": 2**62}]:
            self.kafka.produce(self.topic, [record], "none")
        proxy(self, self.kafka, rewrite=lambda _, data: data.replace(b"unreadable", b"\xff" * 10))
        bridge = self.importer().ready()
        events = attributes(bridge, 4, self.events)
        self.assertCountEqual([it.get("failed.kafka.offset") for it in events], [0, 1, 2, None])
        self.assertNotIn("panicked", bridge.log.read_text())

    def test_only_a_record_that_is_refused_alone_becomes_a_dead_letter(self):
        self.broker.call("durable", "create", "bridge-b", "n >= 0", "--max-attempts", "1")
        bridge = self.exporter("properties.message.max.bytes = 2000", "properties.linger.ms = 200")
        numbers = self.kafka.read(self.topic, lambda record: json.loads(record.value())["n"])
        self.kafka.fail(PRODUCE, KafkaError.NOT_ENOUGH_REPLICAS, KafkaError.MSG_SIZE_TOO_LARGE)
        self.broker.send({"n": n, "x": "x" * (3000 if n == 5 else 1)} for n in range(6))
        self.assertEqual(set(first(bridge.ready(), 5, numbers)), set(range(5)))
        bridge.wait_for(lambda: self.broker.show("bridge-b")["waiting"] == 0, "the acknowledgements")
        self.kafka.fail(PRODUCE, KafkaError.INVALID_RECORD)
        self.broker.send([{"n": 6}])
        self.assertEqual([it["failed.n"] for it in attributes(bridge, 2, self.events)], [5, 6])

    def test_a_key_keeps_its_order_through_refusals(self) -> None:
        self.broker.call("durable", "create", "bridge-b", "n >= 0")
        for index, limit in enumerate(["batch.num.messages = 2", "batch.size = 4000", "linger.ms = 0"]):
            with self.subTest(limit):
                self.topic = self.kafka.topic(f"ordered-{index}", 2)
                self.broker.send({"n": n, "k": n % 3} for n in range(300))
                self.kafka.fail(PRODUCE, *[KafkaError.MSG_SIZE_TOO_LARGE, KafkaError.INVALID_RECORD, 0, 0, 0] * 3)
                bridge = self.exporter("export.key = 'k'", f"properties.{limit}").ready()
                numbers = first(bridge, 300, self.kafka.read(self.topic, lambda it: json.loads(it.value())["n"]))
                stop(bridge)
                for key in range(3):
                    self.assertEqual([n for n in numbers if n % 3 == key], list(range(key, 300, 3)))

    def test_a_rejected_record_follows_a_newer_one_only_on_request(self) -> None:
        self.broker.call("durable", "create", "bridge-b", "n >= 0", "--max-attempts", "2")
        self.broker.send({"n": n, "k": "a"} for n in range(2))
        self.kafka.fail(PRODUCE, *[KafkaError.MSG_SIZE_TOO_LARGE] * 5)
        bridge = self.exporter("export.key = 'k'", "export.max_in_flight = 1").ready()
        self.assertIn("newer record of its key", attributes(bridge, 1, self.events)[0]["enroute.reason"])
        self.broker.call("durable", "redeliver", "bridge-b")
        self.assertEqual(first(bridge, 2, self.kafka.read(self.topic, lambda it: json.loads(it.value())["n"])), [1, 0])

    def test_an_export_can_wait_for_its_topic(self) -> None:
        self.topic = "misspelt"
        bridge = self.exporter("properties.allow.auto.create.topics = false").start()
        bridge.wait_for_log("cannot produce to the topic misspelt")
        self.kafka.create(self.topic, 1)
        bridge.wait_for_log(": ready")

    def test_an_export_outlasts_an_outage_and_a_fatal_error(self):
        bridge = self.exporter().ready()
        self.kafka.call("broker_set_down", 1)
        self.broker.send([{"n": 1}])
        bridge.wait_for_log("retrying")
        bridge.kill()
        bridge.start().wait_for_log("retrying")
        self.kafka.fail(PRODUCE, KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError.OUT_OF_ORDER_SEQUENCE_NUMBER)
        self.kafka.call("broker_set_up", 1)
        self.assertEqual(first(bridge, 1, self.kafka.read(self.topic))[0].value(), b'{"n":1}')
        bridge.wait_for_log("the Kafka client has failed")
        self.assertNotIn("was rejected", bridge.log.read_text())

    def test_tls_with_a_client_certificate(self):
        self.create_certificates()
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.directory / "peer.pem", self.directory / "peer.key")
        context.load_verify_locations(self.directory / "ca.pem")
        context.verify_mode = ssl.CERT_REQUIRED
        self.kafka.send(self.topic, [{"n": 1}])
        proxy(self, self.kafka, wrap=lambda connection: context.wrap_socket(connection, server_side=True))
        files = "ca.location = 'ca.pem', certificate.location = 'peer.pem', key.location = 'peer.key'"
        tls = f"properties.security.protocol = 'SSL'\nproperties.ssl = {{ {files} }}"
        self.assertIn("certificate verify failed", self.importer(tls.replace("ca.pem", "other.pem")).failure())
        self.assertEqual(attributes(self.importer(tls).ready(), 1, self.events)[0]["n"], 1)

    def test_a_refused_login_or_a_missing_topic_ends_the_program(self):
        login = "properties.sasl = { mechanism = 'SCRAM-SHA-512', username = 'ann', password = 'top secret' }"
        log = self.exporter(login, "properties.security.protocol = 'SASL_PLAINTEXT'").failure()
        self.assertIn("SASL", log)
        self.assertNotIn("top secret", log)
        self.topic = "missing"
        self.assertIn("cannot consume the topic missing", self.importer().failure())


class Advertisements(Case):
    def test_each_import_has_its_own(self):
        kafka, mqtt, nats = start_cluster(self), Mosquitto(self), Nats(self)
        topic, events = kafka.topic("t"), self.broker.subscribe("all", "enroute.via IS NOT NULL")
        tables = kafka.table(kafka.importing(topic), "import.advertise = 'n = 0'", name="k")
        tables += kafka.table(kafka.importing(topic, "other"), name="free")
        tables += table("mqtt", mqtt, "import = { topics = ['in/#'], advertise = 'n = 1' }", name="m")
        tables += table("nats", nats, "import = { stream = 'IN', advertise = 'n = 2' }", name="n")
        bridge = Bridge(self, tables).ready(4)
        self.broker.kill()
        self.broker.start()
        for send in (lambda documents: kafka.send(topic, documents), mqtt.send, nats.send):
            send({"n": n} for n in range(3))
        stored = {(it["enroute.via"], it["n"]) for it in attributes(bridge, 12, events) if "enroute.failed" not in it}
        self.assertEqual(stored, {("k", 0), ("m", 1), ("n", 2), ("free", 0), ("free", 1), ("free", 2)})
        bridge.wait_for_log("(partition 0, offset 1): it does not match `import.advertise`")

    def test_the_right_to_publish_must_cover_it(self):
        (self.directory / "rules.toml").write_text("[[access.rule]]\nname = 'r'\nwho = ['*']\npublish = 'n > 5'")
        self.broker, kafka = Broker(self, "secured", ["--config", "rules.toml"]), start_cluster(self)
        tables = kafka.table(kafka.importing(kafka.topic("t")), "import.advertise = 'n > 0'")
        self.assertIn("cannot advertise", Bridge(self, tables).failure())
        Bridge(self, tables.replace("n > 0", "n > 7")).ready().wait_for_log("dead letters cannot be stored")

    def test_linked_brokers_find_all_matches(self):
        layouts.measure(self, layouts.LAYOUTS["linked"], layouts.Workload(400, 400))


class Settings(Case):
    def test_the_examples_of_the_guide_are_valid(self):
        self.enterContext(mock.patch.dict(os.environ, KAFKA_PASSWORD="p"))
        blocks = re.findall(r"```toml\n(.*?)```", (ROOT / "docs/guides/kafka.md").read_text(), re.DOTALL)
        blocks = [block for block in blocks if "[[kafka]]" in block]
        self.assertTrue(blocks)
        for block in blocks:
            (self.directory / "example.toml").write_text(block)
            run(BRIDGE, "--check", self.directory / "example.toml")

    def test_mistakes_are_named(self):
        start = "[[kafka]]\nname = 'a'\nbrokers = ['127.0.0.1:1']\n"
        source, target = start + "import.topics = ['t']\n", start + "export.topic = 't'\n"
        for text, expected in [
            (start, "neither `import` nor `export`"),
            (source.replace(":1", ""), "HOST:PORT"),
            (source.replace("'t'", "'^t.*'"), "not a valid Kafka topic"),
            (source + "import.advertise = 'n >'", "`import.advertise`"),
            (source + "import.advertise = 'n = 1 AND n = 2'", "matches no event"),
            (source + "properties.enable.auto.commit = true", "sets the property"),
            (source + "properties.'topic.auto.offset.reset' = 'latest'", "`import.start`"),
            (source + "properties.acks = 0", "in-sync replicas"),
            (source + "properties.pasword = 'top secret'", '"pasword"'),
            (source + "properties.sasl.password = 'top secret'", "security.protocol"),
            (source + "properties = { security.protocol = 'SSL', ssl.ca.location = 'none' }", "ssl.ca.location"),
            (source + "properties.security.protocol = 'SASL_SSL'", "set it to PLAIN"),
            (target + "export.set = 's'\nexport.key = '{{n}}'", "not a template"),
            (target, "either `filter` or `set`"),
            (target + "export.set = 's'\nexport.envelope = false", "needs the envelope"),
        ]:
            with self.subTest(text):
                (self.directory / "wrong.toml").write_text(text)
                command = [BRIDGE, "--check", self.directory / "wrong.toml"]
                result = subprocess.run(command, capture_output=True, text=True)
                self.assertEqual(result.returncode, 1)
                self.assertIn(expected, result.stderr)
                self.assertNotIn("top secret", result.stderr)
