"""One event with many recipients, through a killed worker and a killed broker. $ENROUTE_TEST_MATCHES sets the size."""

import json
import os
import subprocess
import sys
from contextlib import contextmanager

from conftest import PROGRAM, WAIT, run

import enroute_pubsub as enroute

MATCHES = int(os.environ.get("ENROUTE_TEST_MATCHES", "6000"))

#: It stops in the middle of a message, after the given number of names, until it reads a line.
WORKER = """
import itertools, logging, sys
import enroute_pubsub as enroute

logging.disable()
calls = itertools.count()

def notification(name):
    if next(calls) == int(sys.argv[2]):
        print("paused", flush=True)
        input()
    if name.endswith("00"):
        raise LookupError("no address")
    return {"kind": "notification", "owner": name}

for hit in enroute.connect(sys.argv[1]).filter_set("alerts").consume():
    with hit:
        hit.publish_each(notification)
"""


@contextmanager
def paused_worker(broker):
    command = [sys.executable, "-c", WORKER, broker.address, str(MATCHES // 3)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as worker:
        try:
            assert worker.stdout.readline() == "paused\n"
            yield worker
        finally:
            worker.kill()


def test_every_recipient_is_notified_once_and_only_the_failing_ones_become_dead_letters(broker):
    names = [f"a-tenant-with-many-users/saved-searches/{n:08}" for n in range(MATCHES)]
    with enroute.connect(broker.address) as client:
        alerts = client.filter_set("alerts")
        alerts.create(max_attempts=5, backoff=0.01)
        alerts.replace("", dict.fromkeys(names, "kind = 'listing'"))
        client.create_durable("dead", "enroute.failed = 'alerts'")
        client.publish({"kind": "listing"}, durable=True)
        messages = client.durable_info("alerts")["waiting"]
    with paused_worker(broker):
        pass
    with paused_worker(broker) as worker:
        broker.kill()
        assert broker.start()
        print(file=worker.stdin, flush=True)
        with enroute.connect(broker.address) as client:
            letters = client.durable("dead")
            while client.durable_info("alerts")["waiting"] > 0:
                letters.next(5 * WAIT).ack()
            assert client.durable_info("alerts")["dead_letters"] == messages > 2
            history = client.subscribe("kind = 'notification'", since="start").history()
            assert sorted(it.data["owner"] for it in history) == [name for name in names if not name.endswith("00")]
    run(PROGRAM, "durable", "redeliver", "alerts", "--broker", broker.address)
    dead = run(PROGRAM, "sub", "--durable", "alerts", "--shared", "--count", str(messages), "--broker", broker.address)
    assert sorted(name for line in dead.stdout.splitlines() for name in json.loads(line)["matched"]) == names[::100]
