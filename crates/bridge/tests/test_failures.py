"""Each direction of each bridge moves its events while all three programs are killed."""

import json
import os
import re

from servers import PASSWORD, Bridge, Case, Mosquitto, Nats, Nginx

EVENTS = int(os.environ.get("BRIDGE_EVENTS", "1000"))
LOGIN = f"username = 'ann'\npassword = '{PASSWORD}'"


class Failures(Case):
    def move(self, tables, source, destination, received, in_flight):
        """Returns the number of duplicates.

        `received` lists the documents that the destination has. `in_flight` asks the source whether the bridge holds
        events that it has not acknowledged.
        """
        bridge = Bridge(self, tables).ready()
        rounds = [[bridge], [source], [destination], [bridge, destination]]
        sent = 0

        def numbers():
            return {document["n"] for document in received()}

        for index, victims in enumerate(rounds):
            first, sent = sent, EVENTS * (index + 1) // len(rounds)
            # The first event shows that the bridge has reconnected to both sides.
            source.send([{"kind": "order", "n": first}])
            bridge.wait_for(lambda first=first: first in numbers(), "the first event of the round")
            # The destination stays paused until the kill, so the bridge cannot finish the round before it.
            destination.persist()
            destination.pause()
            source.send({"kind": "order", "n": n} for n in range(first + 1, sent))
            bridge.wait_for(in_flight, "events in flight")
            source.persist()
            for victim in victims:
                victim.kill()
            if destination not in victims:
                destination.resume()
            for victim in victims:
                victim.start()
            bridge.wait_for(lambda sent=sent: numbers() == set(range(sent)), f"{sent} events")
        duplicates = len(received()) - EVENTS
        print(f"{EVENTS} events, none lost, {duplicates} duplicates", end=" ", flush=True)
        return duplicates

    def export(self, tables, destination, received):
        self.move(tables, self.broker, destination, received, lambda: self.broker.show("bridge-b")["in_flight"])

    def imported(self):
        events = self.broker.subscribe("sink", "kind = 'order'")
        # The test's own consumer sees an event twice if the broker is killed before it stores the acknowledgement.
        return lambda: list({event["id"]: event["attributes"] for event in events()}.values())

    def test_webhook(self):
        nginx = Nginx(self)
        tables = f"[[webhook]]\nname = 'b'\nurl = '{nginx.url}'\nfilter = \"kind = 'order'\""
        self.export(tables, nginx, lambda: [json.loads(it["x_body"]) for it in nginx.requests()])

    def test_mqtt_export(self):
        server = Mosquitto(self)
        messages = server.subscribe("out/#")
        tables = (
            f"[[mqtt]]\nname = 'b'\nurl = '{server.url}'\n{LOGIN}\nexport = {{ filter = 'n >= 0', topic = 'out/a' }}"
        )
        self.export(tables, server, lambda: [json.loads(payload) for _, _, payload in messages()])

    def test_mqtt_import(self):
        server = Mosquitto(self, "log_type all")
        tables = f"[[mqtt]]\nname = 'b'\nurl = '{server.url}'\n{LOGIN}\nimport.topics = ['in/#']"

        def in_flight():
            log = server.log.read_text()
            sent = re.findall(r"Sending PUBLISH to enroute-b-import \(d., q1, r., m(\d+)", log)
            return sent and f"Received PUBACK from enroute-b-import (Mid: {sent[-1]}," not in log

        self.move(tables, server, self.broker, self.imported(), in_flight)

    def test_nats_export(self):
        server = Nats(self)
        tables = f"[[nats]]\nname = 'b'\nurl = '{server.url}'\n{LOGIN}\n"
        tables += "export = { filter = 'n >= 0', subject = 'out.a' }"
        self.export(tables, server, lambda: [json.loads(it[2]) for it in server.messages("OUT")])

    def test_nats_import(self):
        server = Nats(self)
        tables = f"[[nats]]\nname = 'b'\nurl = '{server.url}'\n{LOGIN}\nimport = {{ stream = 'IN', ack_wait = '2s' }}"

        def in_flight():
            return server.api("CONSUMER.INFO.IN.enroute-b", [{}])[0]["num_ack_pending"]

        self.assertEqual(self.move(tables, server, self.broker, self.imported(), in_flight), 0)
