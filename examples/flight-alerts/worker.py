"""Turns each match into a notification for the alert's owner. Any number of workers can run."""

from functools import partial

import enroute_pubsub as enroute

#: A notification is stored once for each recipient, so it has only what the page shows.
SHOWN = "carrier", "flight", "dest", "dep_delay"


def notification(hit: enroute.Hit, name: str) -> dict[str, object]:
    owner, alert = name.split("/", 1)
    flight = {field: hit.data.get(field) for field in SHOWN}
    return {"kind": "notification", "owner": owner, "alert": alert, "flight": flight}


with enroute.connect() as client:
    for hit in client.filter_set("alerts").consume():
        with hit:  # The broker retries only the names that fail, and finally makes them a dead letter.
            hit.publish_each(partial(notification, hit))
