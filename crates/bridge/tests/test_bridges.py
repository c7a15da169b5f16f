"""Messages, loops, rejections, TLS and credentials, against the real servers."""

import base64
import hmac
import json
import os
import re
import signal
import subprocess
from unittest import mock

from servers import BRIDGE, ENROUTE, PASSWORD, ROOT, TIMEOUT, Bridge, Case, Mosquitto, Nats, Nginx, Process, run

TRACE = {"traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", "tracestate": "a=1"}
TLS = "tls = { ca_file = 'ca.pem', certificate = 'peer.pem', key = 'peer.key' }"
KEY = b"0123456789abcdef0123456789abcdef"
SECRET = f"whsec_{base64.b64encode(KEY).decode()}"


def table(kind, server, rest, password=PASSWORD, name="b"):
    login = "" if kind == "webhook" else f"username = 'ann'\npassword = '{password}'"
    return f"[[{kind}]]\nname = '{name}'\nurl = '{server.url}'\n{login}\n{rest}\n"


def first(bridge, count, items):
    bridge.wait_for(lambda: len(items()) >= count, f"{count} messages")
    return items()[:count]


class Webhook(Case):
    def test_a_request_is_signed_and_traced_over_tls(self):
        self.create_certificates()
        nginx = Nginx(self, tls=True)
        (self.directory / "token").write_bytes(b"\xef\xbb\xbfBearer t\r\n")
        rest = f"filter = 'n > 1'\nsecret = '{SECRET}'\nheaders.Authorization = {{ file = 'token' }}\n{TLS}"
        bridge = Bridge(self, table("webhook", nginx, rest)).ready()
        document = {"n": 2, "a": {"list": [1, None], "none": None}, **TRACE}
        self.broker.send([{"n": 1}, document])
        [request] = first(bridge, 1, nginx.requests)
        self.assertEqual(json.loads(request["x_body"]), document)
        signed = f"{request['webhook_id']}.{request['webhook_timestamp']}.{request['x_body']}".encode()
        signature = base64.b64encode(hmac.digest(KEY, signed, "sha256")).decode()
        expected = {"webhook_signature": f"v1,{signature}", "idempotency_key": request["webhook_id"], **TRACE}
        expected |= {"authorization": "Bearer t", "content_type": "application/json"}
        self.assertEqual({name: request[name] for name in expected}, expected)
        bridge.process.send_signal(signal.SIGTERM)
        self.assertEqual(bridge.process.wait(TIMEOUT), 0)

        untrusting = Bridge(self, table("webhook", nginx, rest.replace("ca.pem", "other.pem"))).ready()
        self.broker.send([{"n": 3}])
        untrusting.wait_for_log("UnknownIssuer")

    def test_only_events_that_fail_alone_become_dead_letters(self):
        rules = "if (-f down) { return 404; } if ($http_x_body ~ bad) { return 422; }"
        nginx = Nginx(self, rules + " if ($http_x_body ~ crash) { return 500; }")
        self.broker.call("durable", "create", "bridge-b", "n > 0", "--max-attempts", "1")
        dead = self.broker.subscribe("dead", "enroute.failed = 'bridge-b'")
        (self.directory / "down").touch()
        self.broker.send([{"n": 1, "is": "bad"}, {"n": 2, "is": "crash"}, {"n": 3}])
        bridge = Bridge(self, table("webhook", nginx, "filter = 'n > 0'\nenvelope = true")).ready()
        first(bridge, 9, lambda: nginx.requests(404))
        (self.directory / "down").unlink()
        first(bridge, 1, nginx.requests)
        # The outage may have ended in the middle of a batch, which this event's company makes up for.
        self.broker.send([{"n": 4}])
        letters = {it["attributes"]["failed.n"] for it in first(bridge, 2, dead)}
        self.assertEqual(letters, {1, 2})
        self.assertEqual(json.loads(nginx.requests()[0]["x_body"])["attributes"], {"n": 3})

    def test_a_full_batch_of_failing_events_does_not_block_the_others(self):
        nginx = Nginx(self, "if ($http_x_body ~ crash) { return 500; }")
        self.broker.call("durable", "create", "bridge-b", "n > 0", "--max-attempts", "1")
        dead = self.broker.subscribe("dead", "enroute.failed = 'bridge-b'")
        self.broker.send([{"n": n, "is": "crash" if n <= 3 else "good"} for n in range(1, 10)])
        bridge = Bridge(self, table("webhook", nginx, "filter = 'n > 0'\nmax_in_flight = 1")).ready()
        delivered = [json.loads(it["x_body"])["n"] for it in first(bridge, 6, nginx.requests)]
        self.assertEqual(delivered, [4, 5, 6, 7, 8, 9])
        self.assertEqual({it["attributes"]["failed.n"] for it in first(bridge, 3, dead)}, {1, 2, 3})

    def test_status_500_for_all_events_makes_no_dead_letters(self):
        nginx = Nginx(self, "return 500;")
        self.broker.call("durable", "create", "bridge-b", "n > 0", "--max-attempts", "1")
        self.broker.send([{"n": 1}, {"n": 2}])
        bridge = Bridge(self, table("webhook", nginx, "filter = 'n > 0'\nmax_in_flight = 1")).ready()
        first(bridge, 7, lambda: nginx.requests(500))
        self.assertEqual(self.broker.show("bridge-b")["dead_letters"], 0)

    def test_a_changed_filter_does_not_discard_the_backlog(self):
        self.broker.call("durable", "create", "bridge-b", "n > 0")
        self.broker.send([{"n": 1}])
        hook = f"[[webhook]]\nname = 'b'\nurl = 'http://127.0.0.1:{self.reserve_port()}'\nfilter = 'n > 5'"
        self.assertIn("enroute durable update", Bridge(self, hook).failure())

    def test_access_rules_apply_to_the_identity(self):
        peer = json.loads(run(ENROUTE, "key", "--json", "--data-dir", self.directory / "identity"))["peer"]
        (self.directory / "rules.toml").write_text(
            f"[[access.rule]]\nname = 'r'\nwho = ['{peer}']\nsubscribe = 'n > 0'\nowns = ['bridge-b']"
        )
        self.broker.kill()
        self.broker.command += ["--config", "rules.toml"]
        self.broker.start()
        hook = f"[[webhook]]\nname = 'b'\nurl = 'http://127.0.0.1:{self.reserve_port()}'\nfilter = 'n > 0'"
        self.assertIn("identity", Bridge(self, hook).failure())
        other = Bridge(self, hook.replace("'b'", "'c'"), enroute="identity = 'identity'")
        self.assertIn('does not own the name "bridge-c"', other.failure())
        Bridge(self, hook, enroute="identity = 'identity'").ready()


class BothDirections:
    """The tests that MQTT and NATS share. Addresses are written with slashes."""

    def address(self, text):
        return text.replace("/", self.SEPARATOR)

    def both(self, server, target, rest="", **options):
        export = f"export = {{ filter = 'n > 0', {self.ADDRESS} = '{self.address(target)}' }}"
        return Bridge(self, table(self.KIND, server, f"{self.IMPORT}\n{export}\n{rest}", **options))

    def test_no_message_returns_to_its_source(self):
        self.create_certificates()
        server = self.SERVER(self, tls=True)
        messages, events = self.watch(server), self.broker.subscribe("all", "n > 0")
        bridge = self.both(server, "in/{n}", TLS).ready(2)
        # Each direction is ordered, so an echo would arrive before the next message in its direction.
        for n in (1, 3, 5):
            server.publish(self.address("in/x"), json.dumps({"n": n}).encode(), TRACE)
            first(bridge, n, events)
            self.broker.send([{"n": n + 1, **TRACE}])
            first(bridge, n + 1, messages)
        self.assertEqual([event["attributes"]["n"] for event in first(bridge, 6, events)], [1, 2, 3, 4, 5, 6])
        self.assertEqual([json.loads(payload)["n"] for _, _, payload in messages()], [1, 2, 3, 4, 5, 6])
        imported = {self.ADDRESS: self.address("in/x"), f"{self.ADDRESS}.l1": "in", f"{self.ADDRESS}.l2": "x"}
        self.assertEqual(events()[0]["attributes"], {"n": 1, "enroute.via": "b", **imported, **TRACE, **self.QOS})
        address, headers, _ = messages()[1]
        self.assertEqual((address, headers), (self.address("in/2"), headers | TRACE | {"Enroute-Via": "b"}))

    def test_wrong_credentials_and_certificates_end_the_program(self):
        self.create_certificates()
        server = self.SERVER(self, tls=True)
        self.assertIn("check `username`", self.both(server, "out/a", TLS, password="wrong").failure())
        self.assertIn("UnknownIssuer", self.both(server, "out/a", TLS.replace("ca.pem", "other.pem")).failure())

    def test_payloads_become_attributes(self):
        server, events = self.SERVER(self, self.LARGE), self.broker.subscribe("all", "enroute.via = 'b'")
        bridge = Bridge(self, table(self.KIND, server, self.IMPORT)).ready()
        forged = {self.ADDRESS: "x", "enroute": {"via": "c"}, "tags": ["a"]}
        wide = json.dumps({"n": 1, "list": list(range(30_000))}).encode()
        cases = [
            (b"21.5", {"value": 21.5}),
            (b"\xef\xbb\xbfon\r\n", {"value": "on"}),
            (b"[1,2]", {"value": [1, 2]}),
            (b"", {}),
            (b"\xff\x00", {}),
            (b'{"cut":', {"value": '{"cut":'}),
            (wide, {"n": 1}),
            (json.dumps(forged).encode(), {f"payload.{self.ADDRESS}": "x", "payload.enroute.via": "c", "tags": ["a"]}),
        ]
        for payload in [b"x" * 2_000_000, *(payload for payload, _ in cases)]:
            server.publish(self.address("in/a"), payload, {"site": "north", "traceparent": "invalid"})
        letter, *received = first(bridge, len(cases) + 1, events)
        self.assertEqual(letter["attributes"]["enroute.failed"], "bridge-b")
        for (payload, expected), event in zip(cases, received, strict=True):
            attributes = {k: v for k, v in event["attributes"].items() if not k.startswith((self.ADDRESS, "enroute."))}
            self.assertEqual(attributes, {"site": "north", **expected, **self.QOS})
            self.assertEqual(
                event.get("payload", "").encode() or base64.b64decode(event.get("payload_base64", "")), payload
            )

    def test_events_that_cannot_be_sent_become_dead_letters(self):
        server = self.SERVER(self, self.SMALL)
        messages, dead = self.watch(server), self.broker.subscribe("dead", "enroute.failed = 'bridge-b'")
        self.broker.call("durable", "create", "bridge-b", "n > 0", "--max-attempts", "1")
        bridge = self.both(server, "{to}").ready(2)
        good = self.address("in/a")
        bad = [{}, {"to": ""}, {"to": "a\r\nb"}, {"to": "$SYS"}, {"to": self.WILDCARD}, {"to": good, "x": "x" * 9000}]
        self.broker.send([{"n": 1, **it} for it in bad] + [{"n": 2, "to": good}])
        first(bridge, len(bad), dead)
        self.assertEqual(json.loads(first(bridge, 1, messages)[0][2])["n"], 2)


class Mqtt(BothDirections, Case):
    KIND, SERVER, ADDRESS, SEPARATOR, WILDCARD = "mqtt", Mosquitto, "topic", "/", "in/#"
    IMPORT, SMALL, LARGE = "import.topics = ['in/+']", "max_packet_size 4096", ""
    QOS = {"mqtt.qos": 1}

    def watch(self, server):
        return server.subscribe("in/#")

    def test_an_event_that_ends_the_connection_does_not_block_the_others(self):
        server = Mosquitto(self, "message_size_limit 1000")
        messages = self.watch(server)
        bridge = self.both(server, "{to}").ready(2)
        self.broker.send([{"n": 1, "to": "in" + "/a" * 300}, {"n": 2, "to": "in/a", "x": "x" * 2000}])
        self.broker.send([{"n": 3, "to": "in/a"}])
        self.assertEqual(json.loads(first(bridge, 1, messages)[0][2])["n"], 3)

    def test_a_restart_neither_repeats_retained_messages_nor_keeps_old_topics(self):
        server, events = Mosquitto(self), self.broker.subscribe("all", "value > 0")
        server.publish("kept", b"1", retain=True)
        bridge = Bridge(self, table("mqtt", server, "import.topics = ['kept', 'old/#']")).ready()
        first(bridge, 1, events)
        bridge.process.send_signal(signal.SIGTERM)
        self.assertEqual(bridge.process.wait(TIMEOUT), 0)
        bridge = Bridge(self, table("mqtt", server, "import.topics = ['kept', '$share/g/new/#']")).ready()
        server.publish("old/a", b"2")
        server.publish("new", b"3")
        self.assertEqual([event["attributes"]["value"] for event in first(bridge, 2, events)], [1, 3])


class JetStream(BothDirections, Case):
    QOS = {}
    KIND, SERVER, ADDRESS, SEPARATOR, WILDCARD = "nats", Nats, "subject", ".", "in.>"
    IMPORT, SMALL, LARGE = "import = { stream = 'IN', subject = 'in.*' }", "max_payload: 4096", "max_payload: 4MB"

    def watch(self, server):
        return lambda: server.messages("IN")

    def test_a_missing_stream_ends_the_program(self):
        self.assertIn("stream not found", Bridge(self, table("nats", Nats(self), "import.stream = 'NONE'")).failure())

    def test_a_token_is_accepted(self):
        port = self.reserve_port()
        Process(self, "nats", ["nats-server", "--addr", "127.0.0.1", "--port", port, "--auth", "t"], port).start()
        text = f"[[nats]]\nname = 'b'\nurl = 'nats://127.0.0.1:{port}'\njetstream = false\nimport.subject = 'a'\n"
        self.assertIn("authorization violation", Bridge(self, text + "token = 'wrong'").failure())
        Bridge(self, text + "token = 't'").ready()

    def test_core_nats_connects_two_bridges_without_a_loop(self):
        server, events = Nats(self), self.broker.subscribe("all", "n > 0")
        rest = "jetstream = false\nimport.subject = 'core'\nexport = { filter = 'n > 0', subject = 'core' }"
        bridge = Bridge(self, table("nats", server, rest, name="a") + table("nats", server, rest)).ready(4)

        def vias(n):
            return [it["attributes"].get("enroute.via") for it in events() if it["attributes"]["n"] == n]

        # Core NATS does not confirm subscriptions, so the test repeats until both are in place.
        n = 0

        def crosses_both():
            nonlocal n
            n += 1
            self.broker.send([{"n": n}])
            return next((it for it in range(1, n) if len(vias(it)) >= 3), None)

        self.assertCountEqual(vias(bridge.wait_for(crosses_both, "both imports")), [None, "a,b", "b,a"])


class Configuration(Case):
    def test_the_example_in_the_manual_runs(self):
        nginx, mosquitto, nats = Nginx(self), Mosquitto(self), Nats(self)
        nats.api("STREAM.CREATE.ORDERS", [{"name": "ORDERS", "subjects": ["orders.>"]}])
        nats.api("STREAM.CREATE.ALARMS", [{"name": "ALARMS", "subjects": ["alarms.>"]}])
        text = (ROOT / "docs/guides/bridges.md").read_text().split("```toml\n")[1].split("```")[0]
        urls = iter([nginx.url, mosquitto.url, nats.url])
        text = re.sub(r'url = ".*"', lambda _: f'url = "{next(urls)}"', text).replace('"bridge"', '"ann"')
        (self.directory / "password").write_text(PASSWORD + "\n")
        self.enterContext(mock.patch.dict(os.environ, HOOK_SECRET=SECRET))
        bridge, commands = Bridge(self, ""), mosquitto.subscribe("commands/#")
        text = text.replace("localhost:7440", self.broker.address)
        (self.directory / "bridge.toml").write_text("\ufeff" + text, newline="\r\n")
        bridge.ready(5)
        nats.publish("orders.new", b'{"kind":"order","total":250}')
        mosquitto.publish("plant/oven", b'{"celsius":300}')
        self.broker.send([{"kind": "command", "device": "oven"}])
        self.assertEqual(first(bridge, 1, nginx.requests)[0]["x_body"], '{"kind":"order","total":250}')
        self.assertEqual(first(bridge, 1, commands)[0][0], "commands/oven")
        subject, headers, payload = first(bridge, 1, lambda: nats.messages("ALARMS"))[0]
        self.assertEqual((subject, headers["Enroute-Via"], payload), ("alarms.oven", "plant,shop", b'{"celsius":300}'))

    def test_errors_do_not_quote_secrets(self):
        for line in ["pasword = '271828'", "secret = '271828", "secret = 271828", "headers = 'Bearer 271828'"]:
            with self.subTest(line):
                log = Bridge(self, f"[[webhook]]\n{line}\n").failure()
                self.assertIn("bridge.toml: line 5, column ", log)
                self.assertNotIn("271828", log)

    def test_mistakes_are_named(self):
        hook = "[[webhook]]\nname = 'a'\nfilter = 'n > 0'\nurl = 'http://127.0.0.1:1'\n"
        mqtt, nats = (f"[[{it}]]\nname = 'a'\nurl = '{it}://127.0.0.1:1'\n" for it in ("mqtt", "nats"))
        for text, expected in [
            ("", "there is no bridge"),
            (hook + "retries = 1", "unknown field `retries`"),
            (hook + hook, "two bridges have the name 'a'"),
            (hook.replace("'a'", "'a,b'"), "not a valid name"),
            (hook.replace("n > 0", "n >"), "invalid filter"),
            (hook.replace("http", "ftp"), "`url` must be"),
            (hook.replace(":1'", ":99999'"), "`url` must be"),
            (hook.replace("//", "//u:p@"), "must not contain credentials"),
            (hook + "tls.ca_file = 'x'", "`tls` needs a URL"),
            (hook.replace("http", "https") + "tls.ca_file = 'wrong.toml'", "has no certificates"),
            (hook + "secret = 'plain'", "whsec_"),
            (hook + "secret.env = 'NO_SUCH_VARIABLE'", "$NO_SUCH_VARIABLE"),
            (hook + "secret.path = 'x'", '{ file = "PATH" }'),
            (hook + "timeout = 5", "unit"),
            (hook + "max_in_flight = 0", "from 1 to 4096"),
            (hook + "headers.Webhook-Id = 'x'", "sets the header"),
            (mqtt, "neither `import` nor `export`"),
            (mqtt + "import.topics = ['a/#/b']", "not a valid topic filter"),
            (mqtt + "export = { filter = 'TRUE', topic = 'a/{b' }", "in braces"),
            (mqtt + "export = { filter = 'TRUE', topic = 'a/+' }", "not a valid topic"),
            (nats + "import.subject = 'a'", "`jetstream = false`"),
            (nats + "import.stream = 'A'\nusername = 'u'", "give either"),
            (nats + "import.stream = 'A'\ncredentials = 'u'", "invalid `credentials`"),
            ("[enroute]\nidentity = 'none'\n" + hook, "enroute key"),
        ]:
            with self.subTest(text):
                (self.directory / "wrong.toml").write_text(text)
                result = subprocess.run(
                    [BRIDGE, "--check", self.directory / "wrong.toml"], capture_output=True, text=True
                )
                self.assertEqual(result.returncode, 1)
                self.assertIn(expected, result.stderr)
        self.assertEqual(subprocess.run([BRIDGE, "--nonsense"], capture_output=True).returncode, 2)
