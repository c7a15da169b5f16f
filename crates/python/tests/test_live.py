"""Live queries."""

import asyncio
import random
import subprocess
from datetime import datetime, timedelta, timezone

import pytest
from conftest import PROGRAM, WAIT

import enroute_pubsub as enroute
from enroute_pubsub import Change, aio

ORDERS = {"filter": "kind = 'order'", "key": "id", "order": "version"}


def order(id, version, **more):
    return {"kind": "order", "id": id, "version": version, "state": "open", **more}


def until(live, condition):
    while not condition(change := live.next(WAIT)):
        pass
    return change


def test_rows_enter_change_and_leave_with_their_nesting_and_timestamps(client):
    time = datetime(2013, 1, 30, 16, tzinfo=timezone.utc)
    customer = {"since": time, "tags": ["a"]}
    for event in [order(time, 1, customer=customer), order(2, 2, state="paid"), order(2, 1)]:
        client.publish(event, durable=True)
    query = {"where": "state = :state", "params": {"state": "open"}, "select": ["customer", "total"]}
    with client.live(**ORDERS, since=timedelta(hours=1), **query) as live:
        assert live.next(WAIT) == Change("enter", time, {"id": time, "customer": customer})
        assert live.next(WAIT) == Change("ready")
        client.publish(order(time, 2, total=5))
        assert live.next(WAIT) == Change("update", time, {"id": time, "total": 5})
        assert live.rows == {time: {"id": time, "total": 5}}
        client.publish(order(time, 3, state="paid"))
        assert (live.next(WAIT), live.rows) == (Change("leave", time, why="unmatched"), {})
        with pytest.raises(enroute.TimedOutError):
            live.next(0.01)
    assert list(live) == []
    with pytest.raises(enroute.ClosedError):
        live.next(WAIT)


def test_a_named_table_is_stale_until_it_is_served_and_reports_silence(broker, client):
    client.publish(order(1, 1), durable=True)
    live = client.live(table="north", select="state", silent=0.05, every=0.01, stale_after=1)
    assert live.next(WAIT) == Change("stale")
    command = [PROGRAM, "table", "north", "kind = 'order'", "--key", "id", "--since", "1h", "--broker", broker.address]
    with subprocess.Popen(command) as table:
        try:
            assert until(live, lambda change: change.silent).data == {"id": 1, "state": "open"}
        finally:
            table.kill()


def test_a_query_continues_after_a_restart_of_the_broker(broker, client):
    live = client.live(**ORDERS, since="start", where="state = 'open'")
    client.publish(order(1, 1), durable=True)
    until(live, lambda change: change.key == 1)
    broker.kill()
    assert broker.start()
    with enroute.connect(broker.address) as other:
        other.publish(order(1, 2, state="paid"), durable=True)
        other.publish(order(2, 1), durable=True)
    until(live, lambda _: list(live.rows) == [2])


def test_a_lost_connection_is_an_error_without_reconnection(broker):
    with enroute.connect(broker.address, reconnect=False) as client:
        live = client.live(**ORDERS)
        broker.kill()
        with pytest.raises(enroute.UnavailableError):
            list(live)


def test_ignored_events_are_logged(local, caplog):
    with local.live(**ORDERS) as live:
        local.publish({"kind": "order", "version": 1})
        # The warning may follow the first row, but precedes the second.
        for id in (1, 2):
            local.publish(order(id, 1))
            until(live, lambda change: change.kind == "enter")
    assert "the table ignores events" in caplog.text


@pytest.mark.parametrize(
    "arguments",
    [
        {},
        {"filter": "TRUE"},
        {**ORDERS, "table": "north"},
        {**ORDERS, "where": "state ="},
        {**ORDERS, "key": ""},
        {**ORDERS, "every": -1},
        {**ORDERS, "silent": 0},
        {**ORDERS, "since": "yesterday"},
        {"table": "north", "stale_after": 0},
    ],
)
def test_invalid_arguments_are_refused(local, arguments):
    with pytest.raises(enroute.InvalidArgumentError):
        local.live(**arguments)


def test_cancelled_reads_lose_nothing_and_closing_the_client_ends_the_loop():
    async def main():
        rng, expected = random.Random(1), {}

        async def read_all():
            async for _ in live:
                pass

        async with aio.node() as node:
            live = await node.live(**ORDERS, where="state = 'open'")
            for version in range(300):
                readers = [asyncio.create_task(read_all()) for _ in range(2)]
                await asyncio.sleep(0)
                event = order(rng.randrange(100), version, state=rng.choice(["open", "paid"]))
                expected[event["id"]] = event
                await node.publish(event)
                for reader in readers:
                    reader.cancel()
                await asyncio.gather(*readers, return_exceptions=True)
            while live.rows != {id: event for id, event in expected.items() if event["state"] == "open"}:
                await live.next(WAIT)
            reader = asyncio.create_task(read_all())
            await asyncio.sleep(0)
        await asyncio.wait_for(reader, WAIT)

    asyncio.run(main())


def test_compound_keys_deletions_and_expiry(client: enroute.Client) -> None:
    with client.live("a = 1", key_by="a, b", delete_when="gone", expire_after=timedelta(hours=1)) as live:
        assert live.next(WAIT) == Change("ready")
        client.publish({"a": 1, "b": 2})
        assert live.next(WAIT) == Change("enter", "[1,2]", {"a": 1, "b": 2})
        client.publish({"a": 1, "b": 2, "gone": True})
        assert live.next(WAIT) == Change("leave", "[1,2]", why="deleted")
