"""Publishes and subscribes with Python's standard library alone.

    enroute run --http
    python3 examples/http/events.py
"""
import json
import sys
import urllib.parse
import urllib.request


class Enroute:
    """A broker's gateway; with a token, if it asks for one."""

    def __init__(self, url="http://127.0.0.1:7480", token=None):
        self.url = url
        self.headers = {"Authorization": f"Bearer {token}"} if token else {}

    def publish(self, *events):
        """Publishes events, each a dict; returns when they are on their way to all who want them."""
        lines = "\n".join(map(json.dumps, events)).encode()
        with self._ask("/v1/events", lines) as answer:
            return json.load(answer)

    def subscribe(self, text, **values):
        """The events that match a filter, in which values stand as :name. The subscription is in force when this returns."""
        parameters = {"filter": text}
        for name, value in values.items():
            parameters |= {f":{name}": value} if isinstance(value, str) else {f":{name}:": json.dumps(value)}
        return self._events(self._ask("/v1/events?" + urllib.parse.urlencode(parameters)))

    @staticmethod
    def _events(answer):
        with answer:
            for line in filter(str.strip, map(bytes.decode, answer)):
                event = json.loads(line)
                if "attributes" in event:
                    yield event["attributes"]
                else:
                    print("note:", event, file=sys.stderr)

    def _ask(self, path, body=None):
        try:
            return urllib.request.urlopen(urllib.request.Request(self.url + path, body, self.headers))
        except urllib.error.HTTPError as error:
            problem = json.load(error)
            raise RuntimeError(f"{problem['detail']} ({problem.get('hint', problem['kind'])})") from None


if __name__ == "__main__":
    enroute = Enroute(*sys.argv[1:])
    late = enroute.subscribe("dest = :dest AND dep_delay >= :least", dest="SFO", least=60)
    enroute.publish({"dest": "LAX", "dep_delay": 90}, {"dest": "SFO", "dep_delay": 5}, {"dest": "SFO", "dep_delay": 75})
    print("late:", next(late))
