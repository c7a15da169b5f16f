"""Publishes the flights and weather of January 2013 exactly once, and consumes the flights durably.

    enroute run --data-dir data &
    python flights.py examples/data/nyc-2013-01.jsonl.gz

The broker's address is $ENROUTE_BROKER, or else 127.0.0.1:7440. You can interrupt the program and run it again: it
publishes only the remaining records, and consumes only the unacknowledged flights.
"""

import gzip
import itertools
import json
import sys
from collections import Counter

import enroute_pubsub as enroute


def publish(client: enroute.Client, path: str) -> None:
    publisher = client.publisher("january")
    published = 0
    with gzip.open(path, "rt", encoding="utf-8") as lines:
        for line in itertools.islice(lines, publisher.last, None):
            publisher.publish_nowait(json.loads(line))
            published += 1
    publisher.flush()
    print(f"published {published} events; the broker already had {publisher.last}")


def consume(client: enroute.Client) -> None:
    backlog = client.durable_info("flights")["waiting"]
    flights: Counter[str] = Counter()
    late: Counter[str] = Counter()
    with client.durable("flights") as subscription:
        for flight in itertools.islice(subscription, backlog):
            with flight:
                flights[flight.data["origin"]] += 1
                late[flight.data["origin"]] += flight.data.get("dep_delay", 0) >= 60
    print(f"consumed {flights.total()} flights, of which {late.total()} left an hour late or more")
    for origin in sorted(flights):
        print(f"  {origin}: {flights[origin]} flights, {late[origin]} late")


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    try:
        with enroute.connect() as client:
            client.create_durable("flights", "kind = 'flight'")
            publish(client, sys.argv[1])
            consume(client)
    except (enroute.EnrouteError, OSError) as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
