"""Each direction of each bridge moves its events while all three programs are killed."""

import json
import os

from servers import PASSWORD, Bridge, Case, Mosquitto, Nats, Nginx

EVENTS = int(os.environ.get("BRIDGE_EVENTS", "1000"))
LOGIN = f"username = 'ann'\npassword = '{PASSWORD}'"


class Failures(Case):
    def move(self, tables, source, destination, received):
        """Returns the number of duplicates. `received` lists the documents that the destination has."""
        bridge = Bridge(self, tables).ready()
        rounds = [[bridge], [source], [destination], [bridge, destination]]
        sent = 0

        def numbers():
            return {document["n"] for document in received()}

        for index, victims in enumerate(rounds):
            first, sent = sent, EVENTS * (index + 1) // len(rounds)
            # A paused destination leaves the bridge with events that are sent but not confirmed.
            destination.persist()
            destination.pause()
            source.send({"kind": "order", "n": n} for n in range(first, sent))
            source.persist()
            if destination not in victims:
                destination.resume()
                bridge.wait_for(lambda first=first: len(numbers()) > first, "the first event of the round")
            for victim in victims:
                victim.kill()
            for victim in victims:
                victim.start()
            bridge.wait_for(lambda sent=sent: numbers() == set(range(sent)), f"{sent} events")
        duplicates = len(received()) - EVENTS
        print(f"{EVENTS} events, none lost, {duplicates} duplicates", end=" ", flush=True)
        return duplicates

    def imported(self):
        events = self.broker.subscribe("sink", "kind = 'order'")
        # The test's own consumer sees an event twice if the broker is killed before it stores the acknowledgement.
        return lambda: list({event["id"]: event["attributes"] for event in events()}.values())

    def test_webhook(self):
        nginx = Nginx(self)
        tables = f"[[webhook]]\nname = 'hook'\nurl = '{nginx.url}'\nfilter = \"kind = 'order'\""
        self.move(tables, self.broker, nginx, lambda: [json.loads(it["x_body"]) for it in nginx.requests()])

    def test_mqtt_export(self):
        server = Mosquitto(self)
        messages = server.subscribe("out/#")
        tables = (
            f"[[mqtt]]\nname = 'm'\nurl = '{server.url}'\n{LOGIN}\nexport = {{ filter = 'n >= 0', topic = 'out/a' }}"
        )
        self.move(tables, self.broker, server, lambda: [json.loads(payload) for _, _, payload in messages()])

    def test_mqtt_import(self):
        server = Mosquitto(self)
        tables = f"[[mqtt]]\nname = 'm'\nurl = '{server.url}'\n{LOGIN}\nimport.topics = ['in/#']"
        self.move(tables, server, self.broker, self.imported())

    def test_nats_export(self):
        server = Nats(self)
        tables = f"[[nats]]\nname = 'n'\nurl = '{server.url}'\n{LOGIN}\n"
        tables += "export = { filter = 'n >= 0', subject = 'out.a' }"
        self.move(tables, self.broker, server, lambda: [json.loads(it[2]) for it in server.messages("OUT")])

    def test_nats_import(self):
        server = Nats(self)
        tables = f"[[nats]]\nname = 'n'\nurl = '{server.url}'\n{LOGIN}\nimport = {{ stream = 'IN', ack_wait = '2s' }}"
        self.assertEqual(self.move(tables, server, self.broker, self.imported()), 0)
