"""Publishing and consuming with the blocking API."""

import gc
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone

import pytest
from conftest import WAIT, Broker, numbers

import enroute_pubsub as enroute
from enroute_pubsub import _options


def publish_numbers(client, values, **options):
    for n in values:
        client.publish_nowait({"n": n}, **options)
    client.flush(WAIT)


def test_every_mode_is_delivered_and_only_durable_events_are_replayed(client):
    live = client.subscribe("n > 0")
    receipts = [
        client.publish({"n": 1}),
        client.publish({"n": 2}, reliable=True),
        client.publish({"n": 3}, durable=True),
    ]
    assert [live.next(WAIT).id for _ in receipts] == [receipt.id for receipt in receipts]
    assert [message.data["n"] for message in client.subscribe("n > 0", since="start").history()] == [3]


def test_a_replay_resumes_from_a_token_or_an_id(client):
    publish_numbers(client, range(3), durable=True)
    with client.subscribe("TRUE", since=3600) as replay:
        first = replay.next(WAIT)
    for since in (replay.resume_token, first.id):
        assert numbers(client.subscribe("TRUE", since=since), 2) == [1, 2]


def test_an_unreachable_source_is_reported_as_a_gap(start_broker):
    source = start_broker()
    gaps = []
    with enroute.node(peers=source.address, on_gap=gaps.append) as node:
        node.wait_joined(1, WAIT)
        with enroute.connect(source.address) as client, node.subscribe("TRUE") as live:
            client.publish({"n": 1}, durable=True)
            live.next(WAIT)
        source.kill()
        with pytest.raises(enroute.IncompleteHistoryError):
            list(node.subscribe("TRUE", since="start").history())
        (delayed,) = node.delayed_sources
    assert gaps[0].after.startswith(delayed)
    assert gaps[0].unreachable


def test_a_full_buffer_drops_counts_and_warns(client, caplog):
    small, last = client.subscribe("n < 10", capacity=3), client.subscribe("n = 10")
    publish_numbers(client, range(11))
    last.next(WAIT)
    assert (numbers(small, 3), small.dropped) == ([7, 8, 9], 7)
    assert "7 events have been dropped" in caplog.text


def test_a_full_buffer_keeps_durable_events(client):
    small = client.subscribe("TRUE", capacity=3)
    for n in range(20):
        client.publish({"n": n}, durable=True)
    assert (numbers(small, 20), small.dropped) == (list(range(20)), 0)


def test_failures_of_queued_events_are_raised_once():
    with enroute.node() as node:
        node.publish_nowait({"n": 1}, durable=True)
        with pytest.raises(enroute.RefusedError, match="1 earlier event from publish_nowait") as raised:
            node.flush(WAIT)
        assert raised.value.code == "no_storage"
        node.flush(WAIT)
        node.publish_nowait({"n": 2}, durable=True)
        with pytest.raises(enroute.RefusedError):
            node.close()


def test_an_advertisement_restricts_publishing(client):
    client.advertise("small", "n < 5")
    with pytest.raises(enroute.RefusedError, match="not advertised"):
        client.publish({"n": 5})
    client.unadvertise("small")
    client.publish({"n": 5})


def test_only_acknowledged_events_leave_a_durable_subscription(broker, client):
    with client.durable("orders", "TRUE") as orders:
        publish_numbers(client, range(4), durable=True)
        with orders.next(WAIT):
            pass
        with pytest.raises(KeyError), orders.next(WAIT):
            raise KeyError
        orders.next(WAIT)
        gc.collect()
    broker.kill()
    assert broker.start()
    with enroute.connect(broker.address) as later:
        assert numbers(later.durable("orders"), 3) == [1, 2, 3]


def test_a_later_acknowledgement_does_not_cover_a_failed_event(client, caplog):
    with client.durable("orders", "TRUE") as orders:
        publish_numbers(client, range(3), durable=True)
        earlier, failed, later = (orders.next(WAIT) for _ in range(3))
        with pytest.raises(KeyError), failed:
            raise KeyError
        with pytest.raises(enroute.EnrouteError, match=failed.id), later:
            pass
        with pytest.raises(enroute.EnrouteError, match=failed.id):
            later.ack(WAIT)
        earlier.ack(WAIT)
    assert caplog.text.count(failed.id) == 1
    assert numbers(client.durable("orders"), 2) == [1, 2]


def test_a_failed_event_can_be_retried_and_a_covered_one_is_reported(client, caplog):
    orders = client.durable("orders", "TRUE")
    publish_numbers(client, range(3), durable=True)
    retried, covered, last = (orders.next(WAIT) for _ in range(3))
    with pytest.raises(KeyError), retried:
        raise KeyError
    with retried:
        pass
    last.ack(WAIT)
    with pytest.raises(KeyError), covered:
        raise KeyError
    assert f"event {covered.id} has failed" in caplog.text


def test_a_start_time_has_a_margin_and_a_longer_delay_is_reported(client, caplog, monkeypatch):
    monkeypatch.setattr(_options, "monotonic", iter([0, 0.5, 10, 13]).__next__)
    start = datetime.now(timezone.utc) - timedelta(hours=1)
    with _options.durable_start(start) as age:
        assert age >= 3601
    assert not caplog.text
    client.publish({"n": 1}, durable=True)
    client.create_durable("orders", "TRUE", start=start)
    assert "up to 2.000 s after" in caplog.text
    assert numbers(client.durable("orders"), 1) == [1]


def test_a_publisher_stores_each_event_once_across_a_crash(broker, client):
    publisher = client.publisher("meter")
    for n in range(600):
        if n == 300:
            broker.kill()
            assert broker.start()
        publisher.publish_nowait({"n": n})
    publisher.flush(WAIT)
    assert client.publisher("meter").last == 600
    assert [message.data["n"] for message in client.subscribe("TRUE", since="start").history()] == list(range(600))
    with pytest.raises(enroute.ClosedError):
        publisher.publish({"n": 600})


def test_a_retry_with_an_idempotency_key_is_stored_once_even_in_another_trace(client):
    traces = [f"00-{digit * 32}-{digit * 16}-01" for digit in "12"]
    first, retry = (client.publish({"n": 1}, idempotency_key="order-1", traceparent=trace) for trace in traces)
    assert (first.duplicate, retry.duplicate, retry.id) == (False, True, first.id)
    with pytest.raises(enroute.RefusedError, match="its own key"):
        client.publish({"n": 2}, idempotency_key="order-1")
    assert [message.traceparent for message in client.subscribe("TRUE", since="start").history()] == traces[:1]


def test_an_exception_rejects_a_shared_event_until_it_is_a_dead_letter(client):
    client.create_durable("jobs", "n > 0", max_attempts=2, backoff=0.001)
    dead_letters, jobs = client.subscribe("enroute.failed = 'jobs'"), client.shared("jobs")
    client.publish({"n": 1}, durable=True)
    for attempt in (1, 2):
        with pytest.raises(KeyError), jobs.next(WAIT) as job:
            job.data["customer"]
        assert job.attempts == attempt
    assert dead_letters.next(WAIT).attributes["enroute.reason"] == "KeyError: 'customer'"


def test_a_forgotten_shared_event_is_redelivered(client):
    jobs = client.shared("jobs", "TRUE")
    client.publish({"n": 1}, durable=True)
    jobs.next(WAIT)
    assert jobs.next(WAIT).attempts == 2


def test_closing_a_shared_consumer_returns_the_events_that_the_program_still_holds(broker, client):
    with client.shared("jobs", "TRUE") as jobs:
        publish_numbers(client, range(3), durable=True)
        held = jobs.next(WAIT)
    with enroute.connect(broker.address) as other:
        assert sorted(numbers(other.shared("jobs"), 3)) == [0, 1, 2]
    with pytest.raises(enroute.ClosedError):
        held.ack()


def test_released_events_keep_their_attempts(client: enroute.Client) -> None:
    client.create_durable("jobs", "n >= 0", max_attempts=1)
    publish_numbers(client, range(3), durable=True)
    with client.shared("jobs") as jobs:
        for job in [jobs.next(WAIT) for _ in range(3)]:
            with job:
                job.release()
        with pytest.raises(enroute.InvalidArgumentError, match="released"):
            job.ack()
    assert sorted(numbers(client.shared("jobs"), 3)) == [0, 1, 2]


def test_a_replaced_publisher_stays_replaced_after_a_crash(broker: Broker, client: enroute.Client) -> None:
    old = client.publisher("meter")
    assert not old.publish({"n": 0}).duplicate
    with enroute.connect(broker.address) as other:
        new = other.publisher("meter")
        broker.kill()
        assert broker.start()
        with pytest.raises(enroute.RefusedError, match="taken over"):
            old.publish({"n": -1})
        assert not new.publish({"n": 1}).duplicate


def test_a_consumer_that_is_taken_over_or_deleted_raises(broker, client):
    first = client.durable("orders", "n > 0")
    with enroute.connect(broker.address) as other:
        client.publish({"n": 1}, durable=True)
        with pytest.raises(enroute.RefusedError, match="force=True"):
            other.durable("orders", "n > 5")
        second = other.durable("orders", "n > 5", force=True)
        with pytest.raises(enroute.RefusedError, match="taken over"):
            list(first)
        client.delete_durable("orders")
        with pytest.raises(enroute.RefusedError):
            list(second)
    with pytest.raises(enroute.RefusedError, match="unknown"):
        client.durable("orders")


def test_a_group_member_makes_room_by_asking_for_the_next_event(client):
    member = client.group("resize", "TRUE", max_in_flight=1)
    publish_numbers(client, range(3))
    assert numbers(member, 3) == [0, 1, 2]


def test_without_auto_ack_only_an_acknowledgement_makes_room(client):
    member = client.group("resize", "TRUE", max_in_flight=1, auto_ack=False)
    publish_numbers(client, range(3))
    member.next(WAIT).ack()
    member.next(WAIT)
    gc.collect()
    # After this round trip, an event for which the broker had room would have arrived.
    client.status()
    with pytest.raises(TimeoutError):
        member.next(0)


def test_requests(local):
    first, second = local.subscribe("kind = 'ping'"), local.subscribe("kind = 'ping'")
    with ThreadPoolExecutor() as threads:
        replies = threads.submit(lambda: [reply.data for reply in local.request_all({"kind": "ping"}, timeout=WAIT)])
        local.reply(first.next(WAIT), {"n": 1})
        assert replies.result() == [{"n": 1}]
    assert second.next(WAIT).is_request
    with pytest.raises(enroute.TimedOutError):
        local.request({"kind": "ping"}, timeout=0.05)
    with pytest.raises(enroute.NoRespondersError):
        list(local.request_all({"kind": "unknown"}, timeout=WAIT))


def test_threads_share_a_subscription_and_a_close_ends_their_loops(client):
    subscription = client.subscribe("TRUE")
    with ThreadPoolExecutor(8) as threads:
        readers = [threads.submit(numbers, subscription, 500) for _ in range(4)]
        for start in range(0, 2000, 500):
            threads.submit(publish_numbers, client, range(start, start + 500))
        assert sorted(n for reader in readers for n in reader.result()) == list(range(2000))
        loops = [threads.submit(list, subscription) for _ in range(2)]
        client.close()
        assert [loop.result() for loop in loops] == [[], []]
    with pytest.raises(enroute.ClosedError):
        client.publish({})


def test_an_invalid_retry_leaves_the_message_unsettled(client: enroute.Client) -> None:
    jobs = client.shared("jobs", "n > 0")
    client.publish({"n": 1}, durable=True)
    job = jobs.next(WAIT)
    with pytest.raises(enroute.EnrouteError, match="24 hours"):
        job.nack(delay=timedelta(days=2))
    with pytest.raises(ValueError, match="negative"):
        job.nack(delay=-1)
    with pytest.raises(ValueError, match="either"):
        job.nack(delay=0, dead_letter=True)
    job.ack(WAIT)
