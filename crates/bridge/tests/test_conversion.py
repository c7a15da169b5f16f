"""An MQTT message that crosses a bridge stays the same message."""

from servers import PASSWORD, Bridge, Case, Mosquitto, run


class Conversion(Case):
    def table(self, name: str, server: Mosquitto, rest: str) -> str:
        return f"[[mqtt]]\nname = '{name}'\nurl = '{server.url}'\nusername = 'ann'\npassword = '{PASSWORD}'\n{rest}\n"

    def test_empty_and_retained_messages_cross_two_bridges(self) -> None:
        server = Mosquitto(self)
        messages, events = server.subscribe("out/#"), self.broker.subscribe("all", "topic.l1 = 'in'")
        export = """export = { filter = "topic.l1 = 'in'", topic = 'out/{{topic.l2}}', retain = true }"""
        tables = self.table("a", server, "import = { topics = ['in/#'], retain = true }")
        bridge = Bridge(self, tables + self.table("b", server, export)).ready(2)
        sent = [("cleared", b"on", True), ("cleared", b"", True), ("query", b"", False), ("kept", b"on", True)]
        for name, payload, retain in sent:
            server.publish(f"in/{name}", payload, {"floor": "7"}, retain)
        bridge.wait_for(lambda: len(messages()) == len(events()) == len(sent), "the messages")
        self.assertEqual([(it[0], it[2]) for it in messages()], [(f"out/{it[0]}", it[1]) for it in sent])
        stored = [[it["attributes"].get(name) for name in ("floor", "mqtt.qos", "mqtt.retain")] for it in events()]
        self.assertEqual(stored, [["7", 1, retain or None] for _, _, retain in sent])
        first = run("mosquitto_sub", *server.client, "-t", "out/cleared", "-t", "out/kept", "-v", "-C", "1")
        self.assertEqual(first, "out/kept on\n")

    def test_a_new_export_gets_the_retained_messages_of_the_first_import(self) -> None:
        server = Mosquitto(self)
        messages = server.subscribe("out/#")
        server.publish("in/early", b"on", retain=True)
        export = """export = { filter = "topic.l1 = 'in'", topic = 'out/{{topic.l2}}' }"""
        tables = self.table("a", server, "import = { topics = ['in/#'], retain = true }")
        bridge = Bridge(self, tables + self.table("b", server, export)).ready(2)
        bridge.wait_for(lambda: len(messages()) == 1, "the message")
        self.assertEqual([(it[0], it[2]) for it in messages()], [("out/early", b"on")])

    def test_overlapping_topics_import_each_message_once(self) -> None:
        server, events = Mosquitto(self), self.broker.subscribe("all", "topic.l1 = 'in'")
        bridge = Bridge(self, self.table("a", server, "import.topics = ['in/#', '+/a', 'in/a']")).ready()
        for payload in (b"1", b"1", b"2"):
            server.publish("in/a", payload, retain=True)
        bridge.wait_for(lambda: len(events()) >= 3, "the messages")
        stored = [(it["attributes"]["value"], "mqtt.retain" in it["attributes"]) for it in events()]
        self.assertEqual(stored, [(1, False), (1, False), (2, False)])
