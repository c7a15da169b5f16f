"""A message that one side refuses, or never answers, stops no other message."""

import contextlib
import http.server
import json
import socketserver
import threading
from collections.abc import Callable
from typing import Any

from servers import PASSWORD, Bridge, Case, Mosquitto, Nats

LOGIN = f"username = 'ann'\npassword = '{PASSWORD}'"
CONNECT, PUBLISH, PUBACK, SUBSCRIBE = 1, 3, 4, 8


def table(kind: str, url: str, rest: str) -> str:
    return f"[[{kind}]]\nname = 'b'\nurl = '{url}'\n{'' if kind == 'webhook' else LOGIN}\n{rest}\n"


def serve(case: Case, handler: type[socketserver.BaseRequestHandler]) -> str:
    """Runs a server until the test ends, and returns its address."""
    server = case.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler))
    server.socket.listen(64)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    case.addCleanup(server.shutdown)
    return f"127.0.0.1:{server.server_port}"


def serve_mqtt(case: Case, answer: Callable[[int, bytes], tuple[bytes, bool]]) -> str:
    """Serves packets of up to 127 bytes. `answer` maps a type and a body to the response and whether to close."""

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            closes = False
            with contextlib.suppress(ConnectionError):
                while not closes and (header := self.rfile.read(2)):
                    kind, body = header[0] >> 4, self.rfile.read(header[1])
                    response, closes = (b"\x20\x03\0\0\0", False) if kind == CONNECT else answer(kind, body)
                    self.wfile.write(response)

    return f"mqtt://{serve(case, Handler)}"


class Exports(Case):
    TOPIC = "export = { filter = 'n >= 0', topic = 'out/{to}' }"
    SUBJECT = "export = { filter = 'n >= 0', subject = 'out.{to}' }"

    def export(self, tables: str, bad: set[int], received: Callable[[], list[bytes]], padding: int = 0) -> None:
        """Of 30 events, the bad ones must become dead letters, and the others must arrive in order."""
        self.broker.call("durable", "create", "bridge-b", "n >= 0", "--max-attempts", "1")
        dead = self.broker.subscribe("dead", "enroute.failed = 'bridge-b'")
        self.broker.send(
            {"n": n, "to": "bad", "x": "x" * padding} if n in bad else {"n": n, "to": "a"} for n in range(30)
        )
        self.bridge = Bridge(self, tables).ready()
        self.dead = lambda: {letter["attributes"]["failed.n"] for letter in dead()}

        def numbers() -> list[int]:
            return list(dict.fromkeys(json.loads(payload)["n"] for payload in received()))

        self.bridge.wait_for(lambda: len({*self.dead(), *numbers()}) == 30, "all outcomes")
        self.assertEqual((self.dead(), numbers()), (bad, [n for n in range(30) if n not in bad]))

    def export_refused(self, tables: str, received: Callable[[], list[bytes]], padding: int = 0) -> None:
        """An explicit refusal makes a dead letter after a success, even if no traffic follows."""
        self.export(tables, {0, 7, 8, 20}, received, padding)
        self.broker.send([{"n": 30, "to": "bad", "x": "x" * padding}])
        self.bridge.wait_for(lambda: 30 in self.dead(), "the last dead letter")

    def disconnecting_server(self, last_packet: bytes) -> tuple[str, Callable[[], list[bytes]]]:
        """Closes the connection for out/bad. It also withholds the first PUBACK of an event that precedes one."""
        payloads: list[bytes] = []

        def answer(kind: int, body: bytes) -> tuple[bytes, bool]:
            if kind != PUBLISH:
                return b"", False
            if b"out/bad" in body:
                return last_packet, True
            payloads.append(body[body.rindex(b"{") :])
            is_withheld = json.loads(payloads[-1])["n"] == 6 and payloads.count(payloads[-1]) == 1
            return b"" if is_withheld else b"\x40\x02" + body[2 + body[1] :][:2], False

        return table("mqtt", serve_mqtt(self, answer), self.TOPIC), payloads.copy

    def nats(self, tables: str = "") -> tuple[str, Callable[[], list[bytes]]]:
        server = Nats(self, permissions='publish: { deny: "out.bad" }')
        return table("nats", server.url, tables + self.SUBJECT), lambda: [it[2] for it in server.messages("OUT")]

    def mosquitto(self) -> Mosquitto:
        (self.directory / "acl").write_text("user ann\ntopic out/a\n")
        return Mosquitto(self, "acl_file acl\nlog_type all")

    def test_mqtt_disconnect_for_a_forbidden_topic(self) -> None:
        self.export_refused(*self.disconnecting_server(b"\xe0\x02\x87\0"))

    def test_mqtt_connection_that_closes_without_a_reason(self) -> None:
        tables, received = self.disconnecting_server(b"")
        self.export(tables, {0, 7, 8, 20}, received)

    def test_mqtt_puback_for_a_forbidden_topic(self) -> None:
        server = self.mosquitto()
        messages = server.subscribe("out/a")
        self.export_refused(table("mqtt", server.url, self.TOPIC), lambda: [it[2] for it in messages()])

    def check_backlog_is_kept(self, level: str) -> None:
        server = self.mosquitto()
        self.broker.call("durable", "create", "bridge-b", "n >= 0", "--max-attempts", "1")
        self.broker.send([{"n": 1}, {"n": 2}])
        bridge = Bridge(self, table("mqtt", server.url, self.TOPIC.replace("{to}", level))).ready()
        bridge.wait_for(lambda: server.log.read_text().count("Denied PUBLISH") >= 6, "three attempts")
        self.assertEqual(self.broker.show("bridge-b")["dead_letters"], 0)

    def test_a_forbidden_constant_topic_keeps_the_backlog(self) -> None:
        self.check_backlog_is_kept("bad")

    def test_a_wholly_forbidden_template_keeps_the_backlog(self) -> None:
        self.check_backlog_is_kept("{n}")

    def test_forbidden_subject_in_jetstream(self) -> None:
        self.export_refused(*self.nats())

    def test_forbidden_subject_in_core_nats(self) -> None:
        self.export_refused(*self.nats("jetstream = false\n"))

    def test_core_nats_reports_each_of_many_forbidden_subjects(self) -> None:
        server = Nats(self, permissions='publish: { deny: "out.*.bad" }')
        self.broker.call("durable", "create", "bridge-b", "n >= 0", "--max-attempts", "1")
        self.broker.send({"n": n, "to": f"{n}.bad" if n % 11 else "a"} for n in range(661))
        bridge = Bridge(self, table("nats", server.url, "jetstream = false\n" + self.SUBJECT)).ready()
        bridge.wait_for(lambda: self.broker.show("bridge-b")["dead_letters"] == 600, "all dead letters")

    def test_size_limit_of_a_stream(self) -> None:
        server = Nats(self)
        server.api("STREAM.UPDATE.OUT", [{"name": "OUT", "subjects": ["out.>"], "max_msg_size": 500}])
        tables = table("nats", server.url, self.SUBJECT)
        self.export_refused(tables, lambda: [it[2] for it in server.messages("OUT")], padding=1000)

    def test_a_hanging_request_occupies_one_slot(self) -> None:
        received: set[int] = set()

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                if n := json.loads(self.rfile.read(int(self.headers["Content-Length"])))["n"]:
                    received.add(n)
                    self.wfile.write(b"HTTP/1.0 204 No Content\r\n\r\n")
                else:
                    self.rfile.read()

        tables = table("webhook", f"http://{serve(self, Handler)}", "filter = 'n >= 0'\ntimeout = '1h'")
        bridge = Bridge(self, tables).ready()
        self.broker.send({"n": n} for n in range(200))
        bridge.wait_for(lambda: len(received) == 199, "the other events")


class Imports(Case):
    def start(self, kind: str, right: str) -> tuple[Bridge, Callable[[], list[Any]]]:
        """Imports three messages with a right to publish, and returns the bridge and the stored events."""
        rule = f"[[access.rule]]\nname = 'r'\nwho = ['*']\nadmin = true\nsubscribe = 'TRUE'\npublish = \"{right}\""
        (self.directory / "rules.toml").write_text(rule)
        self.broker.kill()
        self.broker.command += ["--config", "rules.toml"]
        events = self.broker.start().subscribe("all", "enroute.via = 'b'")
        server = Mosquitto(self) if kind == "mqtt" else Nats(self)
        source = "import.topics = ['in/#']" if kind == "mqtt" else "import.stream = 'IN'"
        bridge = Bridge(self, table(kind, server.url, source)).ready()
        server.send({"n": n} for n in range(3))
        return bridge, events

    def check_dead_letter(self, kind: str) -> None:
        bridge, events = self.start(kind, "n != 1 OR enroute.failed = 'bridge-b'")
        bridge.wait_for(lambda: len(events()) >= 3, "three events")
        stored = [(json.loads(it["payload"])["n"], "enroute.failed" in it["attributes"]) for it in events()]
        self.assertCountEqual(stored, [(0, False), (1, True), (2, False)])

    def test_forbidden_mqtt_message(self) -> None:
        self.check_dead_letter("mqtt")

    def test_forbidden_jetstream_message(self) -> None:
        self.check_dead_letter("nats")

    def test_a_forbidden_dead_letter_is_logged(self) -> None:
        bridge, events = self.start("mqtt", "n IN (0, 2)")
        bridge.wait_for_log("cannot store the dead letter of a message on in/a")
        bridge.wait_for(lambda: [it["attributes"]["n"] for it in events()] == [0, 2], "the other events")

    def check_mistyped_right(self, kind: str) -> None:
        bridge, events = self.start(kind, "typo >= 0")
        bridge.wait_for_log("cannot store the dead letter")
        rules = self.directory / "rules.toml"
        rules.write_text(rules.read_text().replace("typo", "n"))
        self.broker.kill()
        self.broker.start()
        bridge.wait_for(lambda: {it["attributes"]["n"] for it in events()} == {0, 1, 2}, "the backlog")

    def test_a_mistyped_right_keeps_the_mqtt_backlog(self) -> None:
        self.check_mistyped_right("mqtt")

    def test_a_mistyped_right_keeps_the_jetstream_backlog(self) -> None:
        self.check_mistyped_right("nats")

    def test_a_bridge_that_may_publish_nothing_exits(self) -> None:
        bridge, _ = self.start("mqtt", "FALSE")
        self.assertIn("access rules", bridge.failure())

    def test_invalid_mqtt_properties(self) -> None:
        acknowledged: list[int] = []

        def answer(kind: int, body: bytes) -> tuple[bytes, bool]:
            if kind == PUBACK:
                acknowledged.append(body[1])
            # The Payload Format Indicator must be 0 or 1.
            messages = b"".join(b"\x32\x09\0\x01a\0%c\x02\x01%c7" % it for it in [(1, 2), (2, 1)])
            return b"\x90\x04\0\x01\0\x01" + messages if kind == SUBSCRIBE else b"", False

        events = self.broker.subscribe("all", "enroute.via = 'b'")
        bridge = Bridge(self, table("mqtt", serve_mqtt(self, answer), "import.topics = ['a']")).ready()
        bridge.wait_for(lambda: acknowledged == [1, 2] and len(events()) == 2, "both messages")
        letter, event = (it["attributes"] for it in events())
        self.assertEqual((letter["failed.topic"], event["value"]), ("a", 7))
