"""Turns each match into a notification for the alert's owner. Any number of workers can run."""

import logging

import enroute_pubsub as enroute

with enroute.connect() as client:
    for hit in client.filter_set("alerts").consume():
        try:
            with hit:  # After an exception, the broker retries the hit, and finally makes it a dead letter.
                for name in hit.matched:
                    owner, alert = name.split("/", 1)
                    notification = {"kind": "notification", "owner": owner, "alert": alert, "flight": hit.data}
                    # The key keeps a retry from notifying twice.
                    client.publish(notification, idempotency_key=f"{hit.id} {name}")
        except Exception:
            logging.exception("attempt %d for event %s has failed", hit.attempts, hit.id)
