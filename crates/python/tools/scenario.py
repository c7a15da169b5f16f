"""The Python driver of the common scenario, which packages/scenario/README.md specifies."""

import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import enroute_pubsub as enroute

TIMEOUT = 60
TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
DOCUMENT = {
    "kind": "doc",
    "customer": {"name": "Zoë", "address": {"city": "Köln"}},
    "items": [{"sku": "a", "count": 2}],
    "tags": ["rush"],
    "note": None,
    "paid": True,
    "total": 2.5,
}


def report(step: str, **fields: object) -> None:
    print(json.dumps({"step": step, **fields}), flush=True)


def plain_events(client: enroute.Client) -> None:
    with client.subscribe("kind = 'reading' AND celsius > 25") as readings:
        for n, celsius in enumerate([20, 30, 25, 25.5], start=1):
            client.publish({"kind": "reading", "n": n, "celsius": celsius})
        report("filter", received=[readings.next(TIMEOUT).data["n"] for _ in range(2)])
    with client.subscribe("customer.address.city = 'Köln'") as documents:
        client.publish(DOCUMENT)
        report("nested", received=documents.next(TIMEOUT).data)
    with client.subscribe("kind = 'traced'") as traced:
        client.publish({"kind": "traced"}, traceparent=TRACEPARENT)
        report("traceparent", received=traced.next(TIMEOUT).traceparent)


def orders_across_a_crash(client: enroute.Client) -> None:
    received: dict[str, int] = {}
    with client.durable("orders", "kind = 'order'") as orders:

        def work(publish_until: int, consume_until: int) -> None:
            shop = client.publisher("shop")
            for n in range(shop.last + 1, publish_until + 1):
                shop.publish({"kind": "order", "n": n})
            while consume_until not in received.values():
                order = orders.next(TIMEOUT)
                received.setdefault(order.id, order.data["n"])
                order.ack(TIMEOUT)

        work(publish_until=5, consume_until=2)
        report("kill")
        sys.stdin.readline()
        client.wait_connected(TIMEOUT)
        work(publish_until=10, consume_until=10)
    report("durable", received=list(received.values()))


def rejected_job(client: enroute.Client) -> None:
    with client.shared("jobs", "kind = 'job'") as jobs:
        client.publish({"kind": "job", "n": 1}, durable=True)
        first = jobs.next(TIMEOUT)
        first.nack("not yet")
        second = jobs.next(TIMEOUT)
        second.ack(TIMEOUT)
    both = first, second
    report("nack", received=[job.data["n"] for job in both], redelivered=[job.attempts > 1 for job in both])


def chosen_retries(
    client: enroute.Client, name: str, jobs: enroute.Subscription[enroute.Delivery] | enroute.Subscription[enroute.Hit]
) -> None:
    with jobs, client.subscribe(f"enroute.failed = '{name}'") as failed:
        for n in 1, 2:
            client.publish({"n": n}, topic=f"{name}/van", durable=True)
        first = jobs.next(TIMEOUT)
        rejected_at = time.monotonic()
        first.nack("busy", delay=0.3)
        second = jobs.next(TIMEOUT)
        has_waited = time.monotonic() - rejected_at >= 0.25
        second.nack("invalid", dead_letter=True)
        third = jobs.next(TIMEOUT)
        third.ack(TIMEOUT)
        reason = failed.next(TIMEOUT).attributes["enroute.reason"]
    received = [job.data["n"] for job in (first, second, third)]
    report("retry", topic=first.topic, received=received, has_waited=has_waited, reason=reason)


def queue_group(client: enroute.Client, broker: str) -> None:
    with enroute.connect(broker) as other:
        members = [member.group("resize", "kind = 'image'") for member in (client, other)]
        for n in range(1, 7):
            client.publish({"kind": "image", "n": n})
        received: list[int] = []
        while len(received) < 6:
            for member in members:
                try:
                    with member.next(0.05) as image:
                        received.append(image.data["n"])
                except enroute.TimedOutError:
                    continue
    report("group", received=sorted(received))


def requests(client: enroute.Client) -> None:
    with client.subscribe("kind = 'quote'") as quotes, ThreadPoolExecutor() as threads:
        reply = threads.submit(client.request, {"kind": "quote", "symbol": "ACME"}, timeout=TIMEOUT)
        request = quotes.next(TIMEOUT)
        client.reply(request, {"symbol": request.data["symbol"], "price": 42})
        report("request", reply=reply.result().data)
    try:
        client.request({"kind": "unknown"}, timeout=TIMEOUT)
    except enroute.NoRespondersError as error:
        report("error", kind=error.code, has_hint=bool(error.hint))


def main() -> None:
    broker = os.environ["SCENARIO_BROKER"]
    with enroute.connect(broker) as client:
        plain_events(client)
        orders_across_a_crash(client)
        rejected_job(client)
        chosen_retries(client, "tasks", client.shared("tasks"))
        chosen_retries(client, "alerts", client.filter_set("alerts").consume())
        queue_group(client, broker)
        requests(client)


if __name__ == "__main__":
    main()
