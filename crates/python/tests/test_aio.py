"""The asyncio API, and cancellation."""

import asyncio
import gc
import inspect
import os
import random

import pytest
from conftest import WAIT

import enroute_pubsub as enroute
from enroute_pubsub import aio


def test_both_apis_have_the_same_methods_and_arguments():
    def parameters(function):
        return list(inspect.signature(function).parameters.values()) if callable(function) else None

    def public(item):
        if not inspect.isclass(item):
            return parameters(item)
        return {name: parameters(member) for name, member in inspect.getmembers(item) if not name.startswith("_")}

    for name in aio.__all__:
        assert public(getattr(aio, name)) == public(getattr(enroute, name)), name


def test_every_kind_of_publishing_and_consuming(broker):
    async def main():
        async with aio.connect(broker.address) as client:
            await client.wait_connected(WAIT)
            await client.advertise("all", "TRUE")
            await client.create_durable("shared", "n > 0")
            subscriptions = [
                await client.subscribe("n > 0"),
                await client.group("group", "n > 0"),
                await client.durable("only", "n > 0"),
                await client.shared("shared"),
            ]
            publisher = await client.publisher("meter")
            await client.publish({"n": 1}, idempotency_key="first")
            await client.publish_nowait({"n": 2}, durable=True)
            await client.flush()
            await publisher.publish({"n": 3})
            await publisher.publish_nowait({"n": 4})
            await publisher.flush()
            received = []
            for subscription in subscriptions:
                received.append([await subscription.next(WAIT) for _ in range(4)])
            assert [[message.data["n"] for message in messages] for messages in received] == [[1, 2, 3, 4]] * 4
            await received[2][-1].ack(WAIT)
            for message in received[3]:
                async with message:
                    pass
            await subscriptions[3].close()
            assert [(await client.durable_info(name))["waiting"] for name in ("only", "shared")] == [0, 0]
            async with client.subscribe("n > 2", since="start") as replay:
                assert [message.data["n"] async for message in replay.history()] == [3, 4]
            await client.delete_durable("shared")
            await client.unadvertise("all")
            assert await client.status()

    asyncio.run(main())


def test_a_request_collects_the_replies_of_all_responders():
    async def respond(client, requests, number):
        async for request in requests:
            await client.reply(request, {"n": number})

    async def main():
        async with aio.node(listen="127.0.0.1:0") as node, aio.connect(node.addresses) as other:
            responders = [
                asyncio.create_task(respond(client, await client.subscribe("TRUE"), number))
                for number, client in enumerate([node, other])
            ]
            assert sorted([reply.data["n"] async for reply in node.request_all({}, timeout=WAIT)]) == [0, 1]
        await asyncio.gather(*responders)

    asyncio.run(main())


def test_cancelled_reads_lose_nothing(broker):
    async def main():
        rng, received = random.Random(1), []

        async def read():
            received.append((await subscription.next()).data["n"])

        async with aio.connect(broker.address) as client, client.subscribe("TRUE") as subscription:
            for n in range(300):
                readers = [asyncio.create_task(read()) for _ in range(2)]
                await asyncio.sleep(0)
                await (client.publish if rng.random() < 0.5 else client.publish_nowait)({"n": n})
                for reader in readers:
                    reader.cancel()
                await asyncio.gather(*readers, return_exceptions=True)
            while len(received) < 300:
                await asyncio.wait_for(read(), WAIT)
        assert received == list(range(300))

    asyncio.run(main())


def test_cancelled_calls_leave_a_working_client_and_no_subscription(broker):
    async def main():
        async with aio.connect(broker.address) as client:
            broker.freeze()
            calls = [
                client.subscribe("kind = 'ping'"),
                client.publish({}),
                client.status(),
                aio.connect(broker.address),
            ]
            tasks = [asyncio.create_task(call) for call in calls]
            done, _ = await asyncio.wait(tasks, timeout=0.1)
            assert not done
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            broker.thaw()
            await client.status()
            with pytest.raises(enroute.NoRespondersError):
                await client.request({"kind": "ping"}, timeout=WAIT)

    asyncio.run(main())


def test_a_loop_that_never_waits_can_be_cancelled(broker):
    has_started = asyncio.Event()

    async def consume(subscription, seen):
        async for message in subscription:
            seen.append(message)
            has_started.set()
            # This blocks the event loop for longer than a task's turn.
            sum(range(1_000_000))

    async def main():
        async with aio.connect(broker.address) as client:
            subscription, last, seen = await client.subscribe("TRUE"), await client.subscribe("n = 99"), []
            for n in range(100):
                await client.publish_nowait({"n": n})
            await last.next(WAIT)
            task = asyncio.create_task(consume(subscription, seen))
            await has_started.wait()
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            assert (await subscription.next(0)).data["n"] == len(seen)

    asyncio.run(main())


def test_a_client_outlives_event_loops_without_leaking_their_descriptors():
    async def time_out():
        with pytest.raises(enroute.TimedOutError):
            await subscription.next(0.001)
        await node.publish({})
        await subscription.next(WAIT)

    def descriptors():
        gc.collect()
        return len(os.listdir("/dev/fd"))

    node = asyncio.run(aio.node())
    subscription = asyncio.run(node.subscribe("TRUE"))
    before = descriptors()
    for _ in range(30):
        asyncio.run(time_out())
    assert descriptors() < before + 10
    asyncio.run(node.close())
