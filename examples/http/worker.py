"""Publishes events exactly once and consumes them from a work queue, with Python's standard library alone.

Start a broker with `enroute run --http --data-dir data`, and then run `python3 examples/http/worker.py`.
"""

import json
import sys
import urllib.request
import uuid
from typing import Any

URL = sys.argv[1] if len(sys.argv) > 1 else "http://127.0.0.1:7480"


def call(method: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(URL + path, data, headers or {}, method=method)) as response:
        return None if response.status == 204 else json.load(response)


def main() -> None:
    created = call("POST", "/v1/consumers", {"durable": "shipping", "shared": True, "filter": "kind = 'parcel'"})
    consumer = f"/v1/consumers/{created['id']}"

    # The second request stands for a retry. It has the same key, so the broker does not store the events again.
    key = {"Idempotency-Key": str(uuid.uuid4())}
    for _ in range(2):
        call("POST", "/v1/events", [{"kind": "parcel", "n": n} for n in (1, 2, 3)], key)

    after = 0
    done: list[int] = []
    while after < 3:
        # One call acknowledges the finished events and waits for the next ones.
        events = call("POST", consumer, {"ack": done, "after": after, "wait": "25s"})["events"]
        for event in events:
            print("shipped", event["attributes"]["n"])
            after = event["number"]
        done = [event["number"] for event in events]
    call("POST", consumer, {"ack": done, "max": 0})
    call("DELETE", consumer)
    print("backlog", call("GET", "/v1/durable/shipping")["waiting"])


if __name__ == "__main__":
    main()
