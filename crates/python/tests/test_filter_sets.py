"""Filter sets, in both APIs."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest
from conftest import WAIT, Broker

import enroute_pubsub as enroute


def test_an_edit_applies_to_later_events_and_survives_a_crash(broker: Broker, client: enroute.Client) -> None:
    alerts = client.filter_set("alerts")
    alerts.put("ann/1", "dest IN :places", params={"places": ["SFO", "LAX"]})
    alerts.put("bob/1", enroute.Filter("delay >= 60"))
    flight = {"dest": "SFO", "delay": 75}
    client.publish(flight, durable=True)
    assert [alerts.remove("ann/1"), alerts.remove("ann/1")] == [True, False]
    assert alerts.match(flight) == ["bob/1"]
    client.publish(flight, durable=True)
    broker.kill()
    broker.start()
    with enroute.connect(broker.address) as worker:
        hits = worker.filter_set("alerts").consume()
        for names in ["ann/1", "bob/1"], ["bob/1"]:
            with hits.next(WAIT) as hit:
                assert (hit.matched, hit.data) == (names, flight)


def test_a_batch_names_its_bad_filters_and_is_listed_in_pages(client: enroute.Client) -> None:
    alerts, good = client.filter_set("alerts"), {f"ann/{n:04}": f"n = {n}" for n in range(2_100)}
    alerts.create("n >= 0")
    report = alerts.put_many(iter([("syntax", "n >"), *good.items(), ("wide", "TRUE"), ("bob/1", "n = 1")]))
    assert report.stored == len(good) + 1
    assert {name: it.code for name, it in report.refused.items()} == {
        "syntax": "invalid_filter",
        "wide": "invalid_argument",
    }
    assert {name: str(filter) for name, filter in alerts.list("ann/")} == good
    assert list(dict(alerts.list(after="ann/0007", limit=2))) == ["ann/0008", "ann/0009"]


def test_a_set_is_used_through_another_broker(start_broker: Callable[..., Broker], tmp_path: Path) -> None:
    with enroute.node(data_dir=tmp_path / "home", listen="127.0.0.1:0") as home:
        other = start_broker("--peer", home.addresses[0])
        home.wait_joined(1, WAIT)
        home.filter_set("alerts").create(max_attempts=1)
        dead_letters = home.subscribe("enroute.failed = 'alerts'")
        with enroute.connect(other.address) as client:
            alerts = client.filter_set("alerts")
            alerts.put("ann/1", "n = 1")
            assert home.filter_set("alerts").match({"n": 1}) == ["ann/1"]
            client.publish({"n": 1}, durable=True)
            unsettled = alerts.consume().next(WAIT)
        assert dead_letters.next(WAIT).attributes["failed.n"] == unsettled.data["n"]
        with pytest.raises(enroute.ClosedError):
            alerts.remove("ann/1")


def test_asyncio_retries_a_hit_with_its_names(broker: Broker) -> None:
    async def main() -> None:
        async with enroute.aio.connect(broker.address) as client:
            alerts = client.filter_set("alerts")
            await alerts.create(backoff=0.001)
            await alerts.put("a", "n = 1")
            assert await alerts.put_many({"b": "n > 0", "c": "n < 5"}) == enroute.PutReport(2)
            assert await alerts.remove("c")
            assert [name async for name, _ in alerts.list()] == await alerts.match({"n": 1}) == ["a", "b"]
            await client.publish({"n": 1}, durable=True)
            async with alerts.consume() as hits:
                (await hits.next(WAIT)).nack()
                async with await hits.next(WAIT) as hit:
                    assert (hit.matched, hit.attempts) == (["a", "b"], 2)

    asyncio.run(main())


def test_an_unknown_set_is_named(client: enroute.Client) -> None:
    alerts = client.filter_set("typo")
    for call in lambda: list(alerts.list()), lambda: alerts.remove("a"), lambda: alerts.match({}):
        with pytest.raises(enroute.RefusedError, match="no set is named 'typo'"):
            call()


@pytest.mark.parametrize("is_at_home", [True, False])
def test_a_prefetched_hit_does_not_fail_with_its_worker(
    start_broker: Callable[..., Broker], tmp_path: Path, is_at_home: bool
) -> None:
    program = """
import sys
import enroute_pubsub as enroute

hits = enroute.connect(sys.argv[1]).filter_set("alerts").consume()
with hits.next(30) as hit:
    print(hit.data["user"])
"""
    with enroute.node(data_dir=tmp_path / "home", listen="127.0.0.1:0") as home:
        other = start_broker("--peer", home.addresses[0])
        home.wait_joined(1, WAIT)
        address = home.addresses[0] if is_at_home else other.address
        alerts = home.filter_set("alerts")
        alerts.create(max_attempts=1)
        alerts.put("ann/1", "n > 0")
        for data in {"n": 1}, {"n": 2}, {"n": 3, "user": "ann"}, {"n": 4, "user": "bob"}:
            home.publish(data, durable=True)
        for _ in range(2):
            with pytest.raises(AssertionError, match="KeyError"):
                other.python("-c", program, address)
        assert [other.python("-c", program, address).stdout for _ in range(2)] == ["ann\n", "bob\n"]


def test_a_prefix_is_replaced_unless_its_input_fails(client: enroute.Client) -> None:
    def interrupted():
        yield "a/1", "n = 7"
        raise OSError("the database has gone")

    alerts = client.filter_set("alerts")
    assert alerts.replace("", {"a/1": "n = 1", "a/2": "n = 2", "b/1": "n = 1"}) == enroute.ReplaceReport(3, 0, 0)
    with pytest.raises(OSError, match="database"):
        alerts.replace("a/", interrupted())
    for name, filter in ("a/typo", "n >"), ("b/foreign", "n = 1"):
        with pytest.raises(enroute.EnrouteError, match=name):
            alerts.replace("a/", {name: filter})
    assert alerts.replace("a/", {"a/1": "n = 1", "a/3": "n = 3"}) == enroute.ReplaceReport(1, 1, 1)
    assert alerts.replace("", alerts.list()) == enroute.ReplaceReport(0, 3, 0)
    assert list(alerts.replace("c/", {"c/1": "n = 1", "c/2": "dest = SFO"}).warnings) == ["c/2"]
    assert alerts.replace("c/", {}).warnings == {}
    assert alerts.replace("a/", {}).removed == 2
    assert list(dict(alerts.list())) == ["b/1"]


def test_asyncio_retries_only_the_failed_names(broker: Broker) -> None:
    async def main() -> None:
        async with enroute.aio.connect(broker.address) as client:
            alerts = client.filter_set("alerts")
            hits = await alerts.consume()
            await alerts.create("n > 0", backoff=0.001)
            await client.create_durable("out", "owner IS NOT NULL")
            events = {"x" * 255: {"owner": "x"}, "skipped": None, "invalid": {"owner": object()}}
            await alerts.replace("", dict.fromkeys([*events, "unknown"], "n = 1"))
            await client.publish({"n": 1}, durable=True)
            hit = await hits.next(WAIT)
            await hit.publish_each(events.__getitem__)
            hit.nack()
            events["x" * 255]["attempt"] = 2
            async with await hits.next(WAIT) as hit:
                await hit.publish_each(events.__getitem__)
                with pytest.raises(enroute.InvalidArgumentError, match="not among"):
                    hit.fail("other")
            assert (await hits.next(WAIT)).matched == list(hit.failed) == ["invalid", "unknown"]
            assert (await client.durable_info("out"))["waiting"] == 1

    asyncio.run(main())


def test_a_retry_may_skip_a_step(client: enroute.Client) -> None:
    alerts = client.filter_set("alerts")
    alerts.create(backoff=0.001)
    alerts.put("ann", "n = 1")
    client.create_durable("out", "via IS NOT NULL")
    client.publish({"n": 1}, durable=True)
    hits = alerts.consume()
    with hits.next(WAIT) as hit:
        hit.publish_each(lambda _: {"via": "inbox"})
        with pytest.raises(enroute.InvalidArgumentError, match="its own step"):
            hit.publish_each(lambda _: {"via": "push"})
        hit.fail("ann")
    with hits.next(WAIT) as hit:
        hit.publish_each(lambda _: {"via": "push"}, step="push")
    assert client.durable_info("out")["waiting"] == 2
