"""The asyncio API. It mirrors the blocking one, whose docstrings describe the arguments.

    async with enroute_pubsub.aio.connect("localhost:7440") as client:
        async for message in await client.subscribe("dep_delay >= 60"):
            print(message.data)

A call that returns a client, a subscription or a live query can be awaited, or used in `async with`.

Every wait can be cancelled. A cancelled read loses no message, and a cancelled subscribe leaves no subscription. A
cancelled publish may or may not have published its event.
"""

from __future__ import annotations

import json
import math
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING, Any

from . import _lifetime, _native
from ._core import BaseClient, BaseDelivery, BaseNode, BasePublisher, BaseSubscription, GapHandler, M, plain_message
from ._errors import ClosedError, ForkedError, error
from ._filter import Filter
from ._filter_set import BaseFilterSet, NamedFilters, PutReport, ReplaceReport, list_limit, parse_all, warnings_of
from ._hit import BaseHit
from ._live import BaseLiveQuery, Change, query_of, table_of
from ._model import Event, Message, Receipt, Synced
from ._opening import opening
from ._options import (
    Body,
    ConnectOptions,
    Data,
    Duration,
    FilePath,
    Params,
    Payload,
    Position,
    Route,
    SlowSubscriber,
    WhenFull,
    count,
    durable_options,
    optional_filter,
    optional_seconds,
    outgoing,
    parse_filter,
    route,
    seconds,
    sharing,
    start_node,
    traced,
)
from ._wait import NEVER, Deadline, must_yield, suspend, yield_now

if TYPE_CHECKING:
    from typing_extensions import Self

__all__ = [
    "Client",
    "Delivery",
    "FilterSet",
    "Hit",
    "LiveQuery",
    "Node",
    "Publisher",
    "Subscription",
    "connect",
    "node",
]


@opening
async def connect(
    brokers: str | Sequence[str] | None = None,
    *,
    identity: FilePath | None = None,
    invitation: str | None = None,
    ca_file: FilePath | None = None,
    name: str | None = None,
    reconnect: bool = True,
    retry_initial_connect: bool = False,
    offline_buffer: int = 0,
    keep_alive: Duration | None = None,
    slow_subscriber: SlowSubscriber | None = None,
    on_gap: GapHandler | None = None,
    timeout: Duration | None = None,
) -> Client:
    """Connects to a broker. The connection is always encrypted."""
    options = ConnectOptions(
        addresses=brokers,
        identity=identity,
        invitation=invitation,
        ca_file=ca_file,
        name=name,
        reconnect=reconnect,
        retry_initial_connect=retry_initial_connect,
        offline_buffer=offline_buffer,
        keep_alive=keep_alive,
        slow_subscriber=slow_subscriber,
    )
    return Client(await suspend(_native.connect(options), Deadline(timeout)), on_gap)


@opening
async def node(
    *,
    config: FilePath | None = None,
    access_file: FilePath | None = None,
    on_gap: GapHandler | None = None,
    **settings: object,
) -> Node:
    """Starts a broker in this process, and returns a client of it."""
    return Node(await suspend(start_node(config, settings, access_file)), on_gap)


class Delivery(BaseDelivery):
    """A message that must be acknowledged. `with` and `async with` do that at the end of the block."""

    __slots__ = ()

    async def ack(self, timeout: Duration | None = None) -> None:
        """Acknowledges the event, and waits until the broker can no longer redeliver it."""
        deadline = Deadline(timeout)
        await suspend(self._ack(), deadline)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, exception: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.__exit__(kind, exception, traceback)


class Hit(BaseHit, Delivery):
    """A message of a filter set. Its acknowledgement covers the `matched` names, except for those that have failed."""

    async def publish_each(self, build: Callable[[str], Data | None], *, step: str = "") -> None:
        """Publishes the durable event `build(name)` for each name, in batches, and waits until they are stored."""
        for name, publication in self._publications(build, step):
            with self.attempt(name):
                await suspend(publication)

    async def __aexit__(
        self, kind: type[BaseException] | None, exception: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._must_wait(exception):
            with suppress(ClosedError, ForkedError):
                await self.ack()
        self.__exit__(kind, exception, traceback)


class Subscription(BaseSubscription[M]):
    """An iterator of messages. It ends when it or its client is closed, and raises an error for any other end."""

    async def next(self, timeout: Duration | None = None) -> M:
        """Waits for the next message. Raises TimedOutError after the timeout, or ClosedError after a close."""
        message = await self._receive(Deadline(timeout), history=False)
        if message is None:
            raise error("closed", "the subscription has been closed")
        return message

    async def history(self) -> AsyncIterator[M]:
        """Yields a replay's stored events until it has caught up, and raises IncompleteHistoryError after a gap."""
        while (message := await self._receive(NEVER, history=True)) is not None:
            yield message

    async def close(self) -> None:
        """Ends the subscription. A durable one stays at its broker, which redelivers the unacknowledged events."""
        with suppress(ForkedError):
            await suspend(self._consumer.close())

    async def _receive(self, deadline: Deadline, *, history: bool) -> M | None:
        if must_yield():
            await yield_now()
        while isinstance(received := await suspend(self._next(history), deadline), tuple):
            self._report_gap(received)
        return None if received is None else self._accept(received)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> M:
        message = await self._receive(NEVER, history=False)
        if message is None:
            raise StopAsyncIteration
        return message

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, exception: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()


class LiveQuery(BaseLiveQuery):
    """An iterator of changes. It ends when it or its client is closed, and raises an error for any other end."""

    async def next(self, timeout: Duration | None = None) -> Change:
        """Waits for the next change. Raises TimedOutError after the timeout, or ClosedError after a close."""
        change = await self._receive(Deadline(timeout))
        if change is None:
            raise error("closed", "the live query has been closed")
        return change

    async def close(self) -> None:
        """Ends the query."""
        with suppress(ForkedError):
            self._query.close()

    async def _receive(self, deadline: Deadline) -> Change | None:
        if must_yield():
            await yield_now()
        while (fields := await suspend(self._query.next(), deadline)) is not None:
            if (change := self._accept(fields)) is not None:
                return change
        return None

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        change = await self._receive(NEVER)
        if change is None:
            raise StopAsyncIteration
        return change

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, exception: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()


class Publisher(BasePublisher):
    """An idempotent producer: the broker stores each of its events once, across reconnections and restarts."""

    async def publish(
        self,
        data: Body,
        *,
        topic: str | None = None,
        payload: Payload | None = None,
        traceparent: str | None = None,
        timeout: Duration | None = None,
    ) -> Receipt:
        """Publishes a durable event, and waits until the broker has stored it."""
        event = outgoing(data, payload, topic, traceparent, durable=True)
        operation = self._native.publish(Route.PRODUCER, event, payload)
        return Receipt(*await suspend(operation, Deadline(timeout)))

    async def publish_nowait(
        self, data: Body, *, topic: str | None = None, payload: Payload | None = None, traceparent: str | None = None
    ) -> None:
        """Queues a durable event, as `Client.publish_nowait` does. It is sent again after a lost connection."""
        event = outgoing(data, payload, topic, traceparent, durable=True)
        if (full := self._native.queue(Route.PRODUCER, event, payload)) is not None:
            await suspend(full)
        elif must_yield():
            await yield_now()

    async def flush(self, timeout: Duration | None = None) -> None:
        """Waits until the broker has stored the queued events, and raises an error if any has failed."""
        await suspend(self._native.flush(Route.PRODUCER), Deadline(timeout))


class FilterSet(BaseFilterSet):
    """One durable queue with many named filters. An edit applies to later events, and never changes the backlog."""

    async def create(
        self,
        within: str | Filter | None = None,
        *,
        key: str | None = None,
        max_attempts: int | None = None,
        backoff: Duration | None = None,
        max_backoff: Duration | None = None,
    ) -> None:
        """Creates the set with options. Otherwise the first `put`, `put_many` or `consume` creates it."""
        options = durable_options(key, max_attempts, backoff, max_backoff)
        await suspend(self._native.create(optional_filter(within, None), options))

    async def put(self, name: str, filter: str | Filter, *, params: Params | None = None) -> None:
        """Adds or replaces a filter, and returns when it is stored and active."""
        await suspend(self._native.put(name, parse_filter(filter, params)))

    async def put_many(self, filters: NamedFilters) -> PutReport:
        """Adds or replaces the filters of a dict, or of any number of pairs of a name and a filter."""
        report = PutReport()
        for batch in self._batches(filters, report):
            report._add(*await suspend(self._native.put_many(batch)))
        return report

    async def replace(self, prefix: str, filters: NamedFilters) -> ReplaceReport:
        """Makes the filters whose names start with a prefix equal to these, and writes only the differences."""
        parsed = []
        for named in parse_all(filters):
            parsed.append(named)
            if must_yield():
                await yield_now()
        return ReplaceReport(*await suspend(self._native.replace(prefix, parsed)), warnings_of(parsed))

    async def remove(self, name: str) -> bool:
        """Removes a filter, and returns whether it existed."""
        return await suspend(self._native.remove(name))

    async def match(self, data: Data) -> list[str]:
        """Returns the sorted names of the filters that an event would match, without publishing it."""
        return await suspend(self._native.matches(data))

    async def list(
        self, prefix: str = "", *, after: str | None = None, limit: int | None = None
    ) -> AsyncIterator[tuple[str, Filter]]:
        """Yields the names that start with a prefix, in order and with their filters. It fetches a page at a time."""
        left = list_limit(limit)
        while left > 0:
            page, after = await suspend(self._native.page(prefix, after, left))
            left = 0 if after is None else left - len(page)
            for name, parsed in page:
                yield name, Filter._of(parsed)

    @opening
    async def consume(self, *, max_in_flight: int = 16, ack_wait: Duration | None = None) -> Subscription[Hit]:
        """Attaches as one of several workers, as `Client.shared` does. A delivery's `matched` lists its filters."""
        consumer = await suspend(self._native.consume(sharing(max_in_flight, ack_wait, None)))
        return Subscription(self._client, consumer, Hit, "shared")


class Client(BaseClient):
    """A session with a broker, which several tasks may use at once. Durations are seconds or timedeltas."""

    async def publish(
        self,
        data: Body,
        *,
        topic: str | None = None,
        payload: Payload | None = None,
        reliable: bool = False,
        durable: bool = False,
        idempotency_key: str | None = None,
        traceparent: str | None = None,
        timeout: Duration | None = None,
    ) -> Receipt:
        """Publishes an event, and waits for the broker's receipt. By default, delivery is at-most-once."""
        if idempotency_key is None:
            event = outgoing(data, payload, topic, traceparent, durable)
            operation = self._native.publish(route(reliable, durable), event, payload)
        else:
            event = outgoing(data, payload, topic, traceparent, durable=True)
            untraced = event if traceparent is None else outgoing(data, payload, topic, None, durable=True)
            operation = self._native.publish_once(idempotency_key, event, untraced, payload)
        return Receipt(*await suspend(operation, Deadline(timeout)))

    async def publish_nowait(
        self,
        data: Body,
        *,
        topic: str | None = None,
        payload: Payload | None = None,
        reliable: bool = False,
        durable: bool = False,
        traceparent: str | None = None,
    ) -> None:
        """Queues an event, which is much faster than `publish`. The call waits only while the queue is full."""
        event = outgoing(data, payload, topic, traceparent, durable)
        if (full := self._native.queue(route(reliable, durable), event, payload)) is not None:
            await suspend(full)
        elif must_yield():
            await yield_now()

    async def flush(self, timeout: Duration | None = None) -> None:
        """Waits for the receipts of the queued events, and raises an error if any has failed."""
        await suspend(self._native.flush(Route.BEST_EFFORT), Deadline(timeout))

    async def wait_uploaded(self, timeout: Duration | None = 30) -> None:
        """Waits until the core brokers have stored the durable events that this broker, a leaf, has accepted so far.

        Events that no core broker wants, and local events, are stored nowhere else.
        """
        await suspend(self._native.wait_uploaded(seconds("timeout", math.inf if timeout is None else timeout)))

    async def sync(self, timeout: Duration | None = 30) -> Synced:
        """Like `wait_uploaded`, and also waits until the leaf's durable subscriptions have stored their events."""
        return Synced(*await suspend(self._native.sync(seconds("timeout", math.inf if timeout is None else timeout))))

    async def publisher(self, name: str, *, allow_failover: bool = False) -> Publisher:
        """Claims a producer id for exactly-once publishing. A client has one publisher at a time."""
        operation, token = self._claim(name, allow_failover)
        return Publisher(self, token, await suspend(operation))

    @opening
    async def subscribe(
        self,
        filter: str | Filter,
        *,
        params: Params | None = None,
        since: Position | None = None,
        capacity: int | None = None,
        when_full: WhenFull | None = None,
    ) -> Subscription[Message]:
        """Subscribes to the events that match a filter, and returns when the subscription is active."""
        return Subscription(
            self, await suspend(self._subscribe(filter, params, since, capacity, when_full)), plain_message
        )

    @opening
    async def live(
        self,
        filter: str | Filter | None = None,
        *,
        key: str | None = None,
        order: str | None = None,
        since: Position | None = None,
        key_by: str | None = None,
        delete_when: str | Filter | None = None,
        expire_after: Duration | None = None,
        table: str | None = None,
        where: str | Filter = "TRUE",
        params: Params | None = None,
        select: Sequence[str] | None = None,
        every: Duration | None = None,
        silent: Duration | None = None,
        stale_after: Duration | None = None,
    ) -> LiveQuery:
        """Starts a live query, which reports the matching rows of a table and then their changes."""
        source = table_of(table, filter, params, key, order, since, key_by, delete_when, expire_after)
        query = query_of(where, params, select, every, silent, stale_after)
        return LiveQuery(self, await suspend(self._native.live(source, query)))

    @opening
    async def durable(
        self,
        name: str,
        filter: str | Filter | None = None,
        *,
        params: Params | None = None,
        force: bool = False,
        since: Duration | None = None,
    ) -> Subscription[Delivery]:
        """Attaches to a durable subscription as its only consumer. Delivery is at-least-once and in order."""
        age = optional_seconds("since", since)
        consumer = await suspend(self._native.durable(name, optional_filter(filter, params), force, age))
        return Subscription(self, consumer, Delivery, "durable")

    @opening
    async def shared(
        self,
        name: str,
        filter: str | Filter | None = None,
        *,
        params: Params | None = None,
        max_in_flight: int = 16,
        ack_wait: Duration | None = None,
        key: str | None = None,
        force: bool = False,
    ) -> Subscription[Delivery]:
        """Attaches to a durable subscription as one of several consumers, each of which needs its own client."""
        consumer = await suspend(self._shared(name, filter, params, max_in_flight, ack_wait, key, force))
        return Subscription(self, consumer, Delivery, "shared")

    @opening
    async def group(
        self,
        name: str,
        filter: str | Filter,
        *,
        params: Params | None = None,
        max_in_flight: int = 16,
        key: str | None = None,
        auto_ack: bool = True,
    ) -> Subscription[Delivery]:
        """Joins a queue group, in which each event goes to one member. Delivery is at-most-once."""
        consumer = await suspend(self._group(name, filter, params, max_in_flight, key))
        return Subscription(self, consumer, Delivery, "group", auto_ack)

    def filter_set(self, name: str) -> FilterSet:
        """Returns the handle of a filter set, without contacting the broker."""
        return FilterSet(self, name)

    async def create_durable(
        self,
        name: str,
        filter: str | Filter,
        *,
        params: Params | None = None,
        start: Position = "end",
        key: str | None = None,
        max_attempts: int | None = None,
        backoff: Duration | None = None,
        max_backoff: Duration | None = None,
    ) -> None:
        """Creates a durable subscription without consuming it. Nothing changes if it exists with these settings."""
        with self._create_durable(name, filter, params, start, key, max_attempts, backoff, max_backoff) as operation:
            await suspend(operation)

    async def durable_info(self, name: str) -> dict[str, Any]:
        """Returns a durable subscription's settings and state. Its backlog is under `waiting`."""
        info: dict[str, Any] = json.loads(await suspend(self._native.durable_info(name)))
        return info

    async def delete_durable(self, name: str) -> None:
        """Deletes a durable subscription and its backlog, and ends the consumers of other clients.

        A consumer of this client receives nothing more but does not end, so close it.
        """
        await suspend(self._native.delete_durable(name))

    async def request(
        self,
        data: Body,
        *,
        topic: str | None = None,
        payload: Payload | None = None,
        traceparent: str | None = None,
        timeout: Duration = 5.0,
    ) -> Event:
        """Sends a request and returns the first reply. Raises NoRespondersError or TimedOutError."""
        event = outgoing(data, payload, topic, traceparent)
        return Event(await suspend(self._native.request(event, payload, seconds("timeout", timeout))))

    async def request_all(
        self,
        data: Body,
        *,
        topic: str | None = None,
        payload: Payload | None = None,
        traceparent: str | None = None,
        timeout: Duration = 5.0,
    ) -> AsyncIterator[Event]:
        """Sends a request when the iteration starts, and yields the replies until every recipient has replied."""
        deadline = Deadline(timeout)
        event = outgoing(data, payload, topic, traceparent)
        replies = await suspend(self._native.request_all(event, payload), deadline)
        if (reply := await suspend(replies.next(), deadline)) is None:
            raise error("no_responders", "no subscription matches the request")
        while reply is not None:
            yield Event(reply)
            reply = await suspend(replies.next(), deadline)

    async def reply(
        self, request: Message, data: Data, *, payload: Payload | None = None, traceparent: str | None = None
    ) -> None:
        """Replies to a message whose `is_request` is true."""
        await suspend(self._native.reply(request._message, traced(data, traceparent), payload))

    async def advertise(self, name: str, filter: str | Filter, *, params: Params | None = None) -> None:
        """Declares which events this client will publish. It may then publish only events that it has advertised."""
        await suspend(self._native.advertise(name, parse_filter(filter, params)))

    async def unadvertise(self, name: str) -> None:
        """Removes an advertisement."""
        await suspend(self._native.unadvertise(name))

    async def status(self) -> dict[str, Any]:
        """Returns the broker's status, as `enroute status --json` prints it."""
        status: dict[str, Any] = json.loads(await suspend(self._native.status()))
        return status

    async def wait_connected(self, timeout: Duration | None = None) -> None:
        """Waits until the client is connected."""
        await suspend(self._native.connected(), Deadline(timeout))

    async def close(self) -> None:
        """Sends the queued events and acknowledgements, and ends the session and its subscriptions."""
        # A forked child may leave its parent's `with` block, and has nothing to close.
        with suppress(ForkedError):
            await suspend(self._native.close())
            self._report_gaps()
        # If the wait is cancelled, closing continues in the background, and the program waits for it when it exits.
        _lifetime.forget(self._native)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, exception: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()


class Node(Client, BaseNode):
    """A client of a broker in this process. Closing it stops the broker."""

    async def wait_joined(self, brokers: int = 1, timeout: Duration | None = None) -> None:
        """Waits until this many other brokers are reachable, so that later subscriptions and events reach them."""
        await suspend(self._native.joined(count("brokers", brokers, least=0)), Deadline(timeout))
