"""Ctrl-C, fork and exit."""

import os
import signal
import sys
import threading

import pytest
from conftest import WAIT, Broker, numbers

import enroute_pubsub as enroute


def interrupt(call):
    """Sends SIGINT once the main thread waits in the call, and expects KeyboardInterrupt."""
    main, is_over = threading.main_thread().ident, threading.Event()

    def press_ctrl_c():
        while not is_over.wait(0.005):
            if sys._current_frames()[main].f_code.co_name == "block":
                return os.kill(os.getpid(), signal.SIGINT)

    # A shell starts background jobs with SIGINT ignored.
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    thread = threading.Thread(target=press_ctrl_c)
    thread.start()
    try:
        with pytest.raises(KeyboardInterrupt):
            call()
    finally:
        is_over.set()
        thread.join()
        signal.signal(signal.SIGINT, previous)


def test_ctrl_c_ends_every_wait_and_leaves_the_client_usable(broker, client, local):
    closing = enroute.connect(broker.address)
    quiet, orders, publisher = client.subscribe("n = 2"), client.durable("orders", "n = 1"), client.publisher("meter")
    live = client.live("n = 2", key="n")
    publisher.publish({"n": 1})
    order = orders.next(WAIT)
    broker.freeze()
    offline = enroute.connect(broker.address, retry_initial_connect=True)

    def flood():
        while True:
            client.publish_nowait({"filler": "x" * 2000})

    closing.publish_nowait({})
    client.publish_nowait({})
    for call in [
        lambda: list(quiet),
        lambda: quiet.next(WAIT),
        lambda: list(live),
        lambda: client.live(table="north"),
        lambda: client.publish({}),
        client.flush,
        lambda: publisher.publish({}),
        lambda: client.subscribe("TRUE"),
        lambda: client.shared("jobs", "TRUE"),
        lambda: client.request({}, timeout=WAIT),
        lambda: list(client.request_all({}, timeout=WAIT)),
        client.status,
        order.ack,
        orders.close,
        flood,
        closing.close,
        offline.wait_connected,
        lambda: enroute.connect(broker.address),
        local.wait_joined,
    ]:
        interrupt(call)
    broker.thaw()
    order.ack(WAIT)
    client.publish({"n": 2})
    assert numbers(quiet, 1) == [2]
    while 2 not in live.rows:
        live.next(WAIT)
    offline.close()


def test_ctrl_c_ends_an_asyncio_program(broker):
    program = """
import asyncio, os, signal
from enroute_pubsub import aio

async def main():
    async with aio.connect() as client:
        subscription = await client.subscribe("TRUE")
        asyncio.get_running_loop().call_soon(os.kill, os.getpid(), signal.SIGINT)
        await subscription.next()

signal.signal(signal.SIGINT, signal.default_int_handler)
try:
    asyncio.run(main())
except KeyboardInterrupt:
    print("interrupted")
"""
    result = broker.python("-c", program)
    assert (result.stdout, result.stderr) == ("interrupted\n", "")


def test_a_child_works_if_it_is_forked_before_the_first_connection(broker):
    program = """
import os, sys
import enroute_pubsub as enroute

if os.fork() == 0:
    print(enroute.connect().connection.state)
    sys.exit()
sys.exit(os.wait()[1] != 0)
"""
    assert broker.python("-c", program).stdout == "connected\n"


def test_a_later_child_gets_errors_and_does_not_disturb_its_parent(broker):
    program = """
import gc, os, sys
import enroute_pubsub as enroute

with enroute.connect() as client, enroute.node() as node, client.shared("jobs", "TRUE") as jobs:
    client.publish({"n": 1}, durable=True)
    job = jobs.next()
    if os.fork() == 0:
        for call in (lambda: client.publish({}), jobs.next, job.ack, node.status, enroute.node):
            try:
                call()
            except enroute.ForkedError:
                print("forked", end=" ")
        print(job.data, flush=True)
        del job, call
        gc.collect()
        sys.exit()
    assert os.wait()[1] == 0
    job.ack()
    client.publish({"n": 2}, durable=True)
    print(jobs.next().data)
"""
    result = broker.python("-W", "ignore::DeprecationWarning", "-c", program)
    assert (result.stdout, result.stderr) == ("forked " * 5 + "{'n': 1}\n{'n': 2}\n", "")


@pytest.mark.parametrize("ending", ["", "del client, subscription"])
def test_exit_without_close_sends_the_queued_events(broker, client, ending):
    program = f"""
import threading
import enroute_pubsub as enroute

threading.Thread(target=list, args=[enroute.node().subscribe("TRUE")], daemon=True).start()
client = enroute.connect()
subscription = client.subscribe("n < 0")
for n in range(2000):
    client.publish_nowait(dict(n=n), durable=True)
{ending}
"""
    client.create_durable("all", "TRUE")
    assert broker.python("-c", program).stderr == ""
    assert client.durable_info("all")["waiting"] == 2000


def test_events_that_fail_at_exit_are_reported(broker):
    program = "import enroute_pubsub; enroute_pubsub.node().publish_nowait({}, durable=True)"
    assert "1 earlier event from publish_nowait failed" in broker.python("-c", program).stderr


def test_children_of_a_connected_parent_connect_with_keys_of_their_own(broker: Broker) -> None:
    program = """
import asyncio, os, sys, threading
import enroute_pubsub as enroute

async def work():
    async with enroute.aio.connect() as client:
        stop = await client.subscribe(STOP)
        await client.publish({"n": 1}, durable=True)
        await stop.next(60)

STOP = enroute.Filter("stop")
parents = [enroute.connect() for _ in range(4)]
threading.Thread(target=list, args=[parents[1].subscribe(STOP)], daemon=True).start()
started = parents[0].subscribe("n = 1")
for _ in range(3):
    if os.fork() == 0:
        sys.exit(asyncio.run(work()))
for _ in range(3):
    started.next(60)
print(len({client["peer_id"] for client in parents[0].status()["clients"]}))
parents[0].publish({"stop": True})
print([os.wait()[1] for _ in range(3)])
"""
    result = broker.python("-W", "ignore::DeprecationWarning", "-c", program)
    assert (result.stdout, result.stderr) == ("7\n[0, 0, 0]\n", "")


def test_a_wait_lets_other_greenlets_run(broker: Broker) -> None:
    program = """
import gevent.monkey
gevent.monkey.patch_all()
import enroute_pubsub as enroute

with enroute.connect() as client:
    events = client.subscribe("TRUE")
    gevent.spawn(client.publish, {"n": 1})
    print(events.next(60).data)
    try:
        events.next(0.01)
    except enroute.TimedOutError:
        print("timeout")
"""
    assert broker.python("-c", program).stdout == "{'n': 1}\ntimeout\n"


@pytest.mark.parametrize("block", ["with enroute.connect() as client", "if client := enroute.connect()"])
def test_a_job_that_ends_its_worker_becomes_a_dead_letter(broker: Broker, client: enroute.Client, block: str) -> None:
    program = f"""
import enroute_pubsub as enroute

{block}:
    for job in client.shared("jobs"):
        print(job.data["user"])
        job.ack()
        break
"""
    client.create_durable("jobs", "n > 0", max_attempts=1)
    dead_letters = client.subscribe("enroute.failed = 'jobs'")
    for data in {"n": 1}, {"n": 2, "user": "ann"}:
        client.publish(data, durable=True)
    with pytest.raises(AssertionError, match="KeyError"):
        broker.python("-c", program)
    assert dead_letters.next(WAIT).attributes["failed.n"] == 1
    assert broker.python("-c", program).stdout == "ann\n"
