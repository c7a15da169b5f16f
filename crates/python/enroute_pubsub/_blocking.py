"""The blocking API. `aio.py` mirrors it, and a test compares their signatures."""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING, Any

from . import _lifetime, _native, _node_log
from ._core import BaseClient, BaseDelivery, BaseNode, BasePublisher, BaseSubscription, GapHandler, M, plain_message
from ._errors import ClosedError, ForkedError, error
from ._filter import Filter
from ._filter_set import BaseFilterSet, NamedFilters, PutReport, ReplaceReport, list_limit, parse_all, warnings_of
from ._hit import BaseHit
from ._live import BaseLiveQuery, Change, query_of, table_of
from ._model import Event, Message, Receipt, Synced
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
from ._wait import NEVER, Deadline, block

if TYPE_CHECKING:
    from typing_extensions import Self


def connect(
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
    """Connects to a broker. The connection is always encrypted.

    Args:
        brokers: `HOST:PORT`, a `wss://` URL or a multiaddress, or several for failover. The default is
            $ENROUTE_BROKER, or else 127.0.0.1:7440.
        identity: The directory of a key from `enroute key`. The default is $ENROUTE_IDENTITY, or else a random key.
        invitation: The line that `enroute invite` has printed for that key. The default is $ENROUTE_INVITATION,
            or else the file `identity.invitation` beside the key.
        ca_file: A PEM file with the certificates to trust for `wss://`. The default is $ENROUTE_CA_FILE, or else the
            system's certificates.
        name: The client's name in `enroute status`.
        reconnect: Whether to reconnect after a lost connection, and to restore the subscriptions.
        retry_initial_connect: Whether to return immediately and connect in the background.
        offline_buffer: The most events to buffer while disconnected. With 0, publishing fails then.
        keep_alive: The heartbeat interval, from 1 to 60 seconds. The default is 5 seconds.
        slow_subscriber: The broker's policy when this client reads too slowly.
        on_gap: Called for each gap, by the code that is reading a subscription or closing the client. The default
            logs a warning.
        timeout: The longest time to wait for the connection.
    """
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
    return Client(block(_native.connect(options), Deadline(timeout)), on_gap)


def node(
    *,
    config: FilePath | None = None,
    access_file: FilePath | None = None,
    on_gap: GapHandler | None = None,
    **settings: object,
) -> Node:
    """Starts a broker in this process, and returns a client of it.

    Args:
        config: A configuration file, such as that of a site, in place of the settings.
        access_file: A file of access rules for the clients that connect over the network.
        on_gap: As in `connect`.
        **settings: The settings of a broker's configuration file, such as `data_dir`, `listen`, `peers`, `leaf` and
            `invitation`. Without `listen`, the broker accepts no connections.
    """
    return Node(block(start_node(config, settings, access_file)), on_gap)


class Delivery(BaseDelivery):
    """A message that must be acknowledged.

    `with delivery:` acknowledges it at the end of the block. After an exception, a shared subscription rejects it, and
    the only consumer of a durable subscription leaves it unacknowledged. Until it is acknowledged, acknowledging a
    later event raises an error, because that would cover the failed one too.
    """

    __slots__ = ()

    def ack(self, timeout: Duration | None = None) -> None:
        """Acknowledges the event, and waits until the broker can no longer redeliver it."""
        deadline = Deadline(timeout)
        block(self._ack(), deadline)


class Hit(BaseHit, Delivery):
    """A message of a filter set. Its acknowledgement covers the `matched` names, except for those that have failed.

    The broker retries only those, and finally makes them a dead letter. `nack`, and an exception that leaves
    `with hit:`, reject all names.
    """

    def publish_each(self, build: Callable[[str], Data | None], *, step: str = "") -> None:
        """Publishes the durable event `build(name)` for each name, in batches, and waits until they are stored.

        A name is skipped if it has failed already, or if `build` returns None. It fails if `build` raises or its event
        is not stored. The events have idempotency keys, so a redelivery within ten minutes publishes none of them
        twice. The keys include `step`, so each call for one hit needs its own, such as "inbox" and "push".
        """
        for name, publication in self._publications(build, step):
            with self.attempt(name):
                block(publication)

    def __exit__(
        self, kind: type[BaseException] | None, exception: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._must_wait(exception):
            with suppress(ClosedError, ForkedError):
                self.ack()
        super().__exit__(kind, exception, traceback)


class Subscription(BaseSubscription[M]):
    """An iterator of messages. It ends when it or its client is closed, and raises an error for any other end."""

    def next(self, timeout: Duration | None = None) -> M:
        """Waits for the next message. Raises TimedOutError after the timeout, or ClosedError after a close."""
        message = self._receive(Deadline(timeout), history=False)
        if message is None:
            raise error("closed", "the subscription has been closed")
        return message

    def history(self) -> Iterator[M]:
        """Yields a replay's stored events until it has caught up, and raises IncompleteHistoryError after a gap."""
        while (message := self._receive(NEVER, history=True)) is not None:
            yield message

    def close(self) -> None:
        """Ends the subscription. A durable one stays at its broker, which redelivers the unacknowledged events.

        A shared one rejects the messages that the program has read but not settled, which counts as an attempt.
        """
        with suppress(ForkedError):
            block(self._consumer.close())

    def _receive(self, deadline: Deadline, *, history: bool) -> M | None:
        while isinstance(received := block(self._next(history), deadline), tuple):
            self._report_gap(received)
        return None if received is None else self._accept(received)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> M:
        message = self._receive(NEVER, history=False)
        if message is None:
            raise StopIteration
        return message

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, exception: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()


class LiveQuery(BaseLiveQuery):
    """An iterator of changes. It ends when it or its client is closed, and raises an error for any other end."""

    def next(self, timeout: Duration | None = None) -> Change:
        """Waits for the next change. Raises TimedOutError after the timeout, or ClosedError after a close."""
        change = self._receive(Deadline(timeout))
        if change is None:
            raise error("closed", "the live query has been closed")
        return change

    def close(self) -> None:
        """Ends the query."""
        with suppress(ForkedError):
            self._query.close()

    def _receive(self, deadline: Deadline) -> Change | None:
        while (fields := block(self._query.next(), deadline)) is not None:
            if (change := self._accept(fields)) is not None:
                return change
        return None

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        change = self._receive(NEVER)
        if change is None:
            raise StopIteration
        return change

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, exception: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()


class Publisher(BasePublisher):
    """An idempotent producer: the broker stores each of its events once, across reconnections and restarts.

    A program that restarts skips its first `last` events.
    """

    def publish(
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
        return Receipt(*block(operation, Deadline(timeout)))

    def publish_nowait(
        self, data: Body, *, topic: str | None = None, payload: Payload | None = None, traceparent: str | None = None
    ) -> None:
        """Queues a durable event, as `Client.publish_nowait` does. It is sent again after a lost connection."""
        event = outgoing(data, payload, topic, traceparent, durable=True)
        if (full := self._native.queue(Route.PRODUCER, event, payload)) is not None:
            block(full)

    def flush(self, timeout: Duration | None = None) -> None:
        """Waits until the broker has stored the queued events, and raises an error if any has failed."""
        block(self._native.flush(Route.PRODUCER), Deadline(timeout))


class FilterSet(BaseFilterSet):
    """One durable queue with many named filters. An edit applies to later events, and never changes the backlog.

    `Client.durable_info` and `Client.delete_durable` accept its name.
    """

    def create(
        self,
        within: str | Filter | None = None,
        *,
        key: str | None = None,
        max_attempts: int | None = None,
        backoff: Duration | None = None,
        max_backoff: Duration | None = None,
    ) -> None:
        """Creates the set with options. Otherwise the first `put`, `put_many` or `consume` creates it.

        The set refuses filters that `within` does not cover. The other options are those of `Client.create_durable`.
        A set that has had neither options nor filters takes these options, so a worker may start first.
        """
        options = durable_options(key, max_attempts, backoff, max_backoff)
        block(self._native.create(optional_filter(within, None), options))

    def put(self, name: str, filter: str | Filter, *, params: Params | None = None) -> None:
        """Adds or replaces a filter, and returns when it is stored and active."""
        block(self._native.put(name, parse_filter(filter, params)))

    def put_many(self, filters: NamedFilters) -> PutReport:
        """Adds or replaces the filters of a dict, or of any number of pairs of a name and a filter.

        A bad filter is named in the report, and does not affect the others. After an exception, repeat the call.
        """
        report = PutReport()
        for batch in self._batches(filters, report):
            report._add(*block(self._native.put_many(batch)))
        return report

    def replace(self, prefix: str, filters: NamedFilters) -> ReplaceReport:
        """Makes the filters whose names start with a prefix equal to these, and writes only the differences.

        The names include the prefix. If the iteration raises or a filter is invalid, the call raises and removes
        nothing. Without filters, it removes all names below the prefix.
        """
        parsed = list(parse_all(filters))
        return ReplaceReport(*block(self._native.replace(prefix, parsed)), warnings_of(parsed))

    def remove(self, name: str) -> bool:
        """Removes a filter, and returns whether it existed."""
        return block(self._native.remove(name))

    def match(self, data: Data) -> list[str]:
        """Returns the sorted names of the filters that an event would match, without publishing it."""
        return block(self._native.matches(data))

    def list(
        self, prefix: str = "", *, after: str | None = None, limit: int | None = None
    ) -> Iterator[tuple[str, Filter]]:
        """Yields the names that start with a prefix, in order and with their filters. It fetches a page at a time."""
        left = list_limit(limit)
        while left > 0:
            page, after = block(self._native.page(prefix, after, left))
            left = 0 if after is None else left - len(page)
            for name, parsed in page:
                yield name, Filter._of(parsed)

    def consume(self, *, max_in_flight: int = 16, ack_wait: Duration | None = None) -> Subscription[Hit]:
        """Attaches as one of several workers, as `Client.shared` does. A delivery's `matched` lists its filters.

        An event that matches very many filters arrives several times, each time with other names.
        """
        consumer = block(self._native.consume(sharing(max_in_flight, ack_wait, None)))
        return Subscription(self._client, consumer, Hit, "shared")


class Client(BaseClient):
    """A session with a broker, which several threads may use at once. Durations are seconds or timedeltas."""

    def publish(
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
        """Publishes an event, and waits for the broker's receipt. By default, delivery is at-most-once.

        Args:
            data: A dict, which may contain dicts, lists, strings, numbers, booleans, None and aware datetimes.
                Decimals, UUIDs, dates and NumPy values are converted.
            topic: Publishes a message to this MQTT topic. The data is its payload: text and bytes as they are, and
                anything else as JSON. A durable message has QoS 1.
            payload: Bytes that travel with the event. Filters do not see them.
            reliable: Whether the event survives failed links and failed brokers along its route.
            durable: Whether the broker stores the event on disk before it confirms. This implies `reliable`.
            idempotency_key: Lets this broker recognise a retry within ten minutes. This implies `durable`.
            traceparent: A W3C trace context, which is added to the data unless that has its own.
            timeout: The longest time to wait. After it, the event may or may not have been published.
        """
        if idempotency_key is None:
            event = outgoing(data, payload, topic, traceparent, durable)
            operation = self._native.publish(route(reliable, durable), event, payload)
        else:
            event = outgoing(data, payload, topic, traceparent, durable=True)
            untraced = event if traceparent is None else outgoing(data, payload, topic, None, durable=True)
            operation = self._native.publish_once(idempotency_key, event, untraced, payload)
        return Receipt(*block(operation, Deadline(timeout)))

    def publish_nowait(
        self,
        data: Body,
        *,
        topic: str | None = None,
        payload: Payload | None = None,
        reliable: bool = False,
        durable: bool = False,
        traceparent: str | None = None,
    ) -> None:
        """Queues an event, which is much faster than `publish`. The call waits only while the queue is full.

        If a queued event fails, a later `publish`, `publish_nowait`, `flush` or `close` raises the error, once. A call
        that raises has not published its own event.
        """
        event = outgoing(data, payload, topic, traceparent, durable)
        if (full := self._native.queue(route(reliable, durable), event, payload)) is not None:
            block(full)

    def flush(self, timeout: Duration | None = None) -> None:
        """Waits for the receipts of the queued events, and raises an error if any has failed."""
        block(self._native.flush(Route.BEST_EFFORT), Deadline(timeout))

    def wait_uploaded(self, timeout: Duration | None = 30) -> None:
        """Waits until the core brokers have stored the durable events that this broker, a leaf, has accepted so far.

        After that, the device can be switched off. Events that no core broker wants, and local events, are stored
        nowhere else. Like `flush`, it raises an error if a queued event has failed. `None` waits without a limit.

        Raises:
            TimedOutError: Its cause names what the leaf was waiting for. The events stay in the leaf's log.
            EnrouteError: This is a core broker, or a leaf without `data_dir`.
        """
        block(self._native.wait_uploaded(seconds("timeout", math.inf if timeout is None else timeout)))

    def sync(self, timeout: Duration | None = 30) -> Synced:
        """Like `wait_uploaded`, and also waits until the leaf's durable subscriptions have stored their events."""
        return Synced(*block(self._native.sync(seconds("timeout", math.inf if timeout is None else timeout))))

    def publisher(self, name: str, *, allow_failover: bool = False) -> Publisher:
        """Claims a producer id for exactly-once publishing. A client has one publisher at a time.

        From now on the client reconnects only to this broker, unless `allow_failover` accepts duplicates instead.
        """
        operation, token = self._claim(name, allow_failover)
        return Publisher(self, token, block(operation))

    def subscribe(
        self,
        filter: str | Filter,
        *,
        params: Params | None = None,
        since: Position | None = None,
        capacity: int | None = None,
        when_full: WhenFull | None = None,
    ) -> Subscription[Message]:
        """Subscribes to the events that match a filter, and returns when the subscription is active.

        Args:
            filter: A condition such as `kind = 'order' AND total > :least`.
            params: The values of the filter's parameters. Use them for all input from users.
            since: Replays the stored durable events first: from `"start"`, a duration before now or a datetime, or
                after an event id or a resume token.
            capacity: The most unread events to buffer. The default is 65,536.
            when_full: The policy for a full buffer: `"drop_oldest"`, `"drop_newest"` or `"block"`. With `"block"`, all
                subscriptions of the client wait, and the broker applies its `slow_subscriber` policy. The default
                blocks for durable events, and drops the oldest of the others.
        """
        return Subscription(self, block(self._subscribe(filter, params, since, capacity, when_full)), plain_message)

    def live(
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
        """Starts a live query, which reports the matching rows of a table and then their changes.

        Args:
            filter: The scope of a private table: every event about its keys, whatever their state.
            key: The attribute that identifies a row of that table.
            order: The attribute whose greatest value marks a key's latest event.
            since: First reads the durable events since `"start"`, a duration before now or a datetime.
            key_by: Expressions that identify a row instead of `key`, such as `"site, device"`.
            delete_when: The filter for the events that delete their key's row.
            expire_after: Removes a row after this time without an event.
            table: The name of a table that is served elsewhere, instead of the arguments above.
            where: The condition that a row must meet to be in the result.
            params: The values of the parameters in `filter` and `where`.
            select: Keeps only these attributes and the key. Other attributes cause no update.
            every: Reports at most one change per key in this interval.
            silent: Updates a row with `silent=True` after this time without an event.
            stale_after: The time without an answer after which the result is stale. The default is 30 seconds.
        """
        source = table_of(table, filter, params, key, order, since, key_by, delete_when, expire_after)
        query = query_of(where, params, select, every, silent, stale_after)
        return LiveQuery(self, block(self._native.live(source, query)))

    def durable(
        self,
        name: str,
        filter: str | Filter | None = None,
        *,
        params: Params | None = None,
        force: bool = False,
        since: Duration | None = None,
    ) -> Subscription[Delivery]:
        """Attaches to a durable subscription as its only consumer. Delivery is at-least-once and in order.

        Acknowledging an event also acknowledges all earlier ones.

        Args:
            name: The subscription's name.
            filter: Creates the subscription or changes its filter. Without it, the subscription must exist.
            params: The values of the filter's parameters.
            force: Whether to narrow or replace the stored filter, even if that discards waiting events.
            since: If this call creates the subscription, it starts with the durable events of this period.
        """
        age = optional_seconds("since", since)
        consumer = block(self._native.durable(name, optional_filter(filter, params), force, age))
        return Subscription(self, consumer, Delivery, "durable")

    def shared(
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
        """Attaches to a durable subscription as one of several consumers, each of which needs its own client.

        Delivery is at-least-once, and each event is acknowledged or rejected individually.

        Args:
            name: The subscription's name.
            filter: As in `durable`.
            params: The values of the filter's parameters.
            max_in_flight: The most unacknowledged events of this consumer. Use 1 for slow jobs.
            ack_wait: The ack timeout, after which the broker gives this consumer's events to others.
            key: The ordering key. Events with the same value of this attribute arrive one at a time, in order.
            force: As in `durable`.
        """
        consumer = block(self._shared(name, filter, params, max_in_flight, ack_wait, key, force))
        return Subscription(self, consumer, Delivery, "shared")

    def group(
        self,
        name: str,
        filter: str | Filter,
        *,
        params: Params | None = None,
        max_in_flight: int = 16,
        key: str | None = None,
        auto_ack: bool = True,
    ) -> Subscription[Delivery]:
        """Joins a queue group, in which each event goes to one member. Delivery is at-most-once.

        Args:
            name: The group's name. Each member needs its own client.
            filter: The events that this member accepts.
            params: The values of the filter's parameters.
            max_in_flight: The most unacknowledged events of this member. Use 1 for slow jobs.
            key: The ordering key. Events with the same value of this attribute go to the same member, in order.
            auto_ack: Whether asking for the next message acknowledges the previous one. Turn it off to process
                several messages at once, and acknowledge each yourself.
        """
        consumer = block(self._group(name, filter, params, max_in_flight, key))
        return Subscription(self, consumer, Delivery, "group", auto_ack)

    def filter_set(self, name: str) -> FilterSet:
        """Returns the handle of a filter set, without contacting the broker."""
        return FilterSet(self, name)

    def create_durable(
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
        """Creates a durable subscription without consuming it. Nothing changes if it exists with these settings.

        Args:
            name: The subscription's name.
            filter: The events to store.
            params: The values of the filter's parameters.
            start: The first event: `"start"`, `"end"`, a duration before now, a datetime or an event id. A datetime
                also includes up to one second before it.
            key: The ordering key for shared consumers.
            max_attempts: The failed deliveries after which an event becomes a dead letter. The default is 16.
            backoff: The delay before the first redelivery, which then doubles. The default is 0.1 seconds.
            max_backoff: The longest delay before a redelivery. The default is 60 seconds.
        """
        with self._create_durable(name, filter, params, start, key, max_attempts, backoff, max_backoff) as operation:
            block(operation)

    def durable_info(self, name: str) -> dict[str, Any]:
        """Returns a durable subscription's settings and state. Its backlog is under `waiting`."""
        info: dict[str, Any] = json.loads(block(self._native.durable_info(name)))
        return info

    def delete_durable(self, name: str) -> None:
        """Deletes a durable subscription and its backlog, and ends the consumers of other clients.

        A consumer of this client receives nothing more but does not end, so close it.
        """
        block(self._native.delete_durable(name))

    def request(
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
        return Event(block(self._native.request(event, payload, seconds("timeout", timeout))))

    def request_all(
        self,
        data: Body,
        *,
        topic: str | None = None,
        payload: Payload | None = None,
        traceparent: str | None = None,
        timeout: Duration = 5.0,
    ) -> Iterator[Event]:
        """Sends a request when the iteration starts, and yields the replies until every recipient has replied.

        Raises NoRespondersError if there are none, and TimedOutError if one is still missing after the timeout.
        """
        deadline = Deadline(timeout)
        event = outgoing(data, payload, topic, traceparent)
        replies = block(self._native.request_all(event, payload), deadline)
        if (reply := block(replies.next(), deadline)) is None:
            raise error("no_responders", "no subscription matches the request")
        while reply is not None:
            yield Event(reply)
            reply = block(replies.next(), deadline)

    def reply(
        self, request: Message, data: Data, *, payload: Payload | None = None, traceparent: str | None = None
    ) -> None:
        """Replies to a message whose `is_request` is true."""
        block(self._native.reply(request._message, traced(data, traceparent), payload))

    def advertise(self, name: str, filter: str | Filter, *, params: Params | None = None) -> None:
        """Declares which events this client will publish. It may then publish only events that it has advertised."""
        block(self._native.advertise(name, parse_filter(filter, params)))

    def unadvertise(self, name: str) -> None:
        """Removes an advertisement."""
        block(self._native.unadvertise(name))

    def status(self) -> dict[str, Any]:
        """Returns the broker's status, as `enroute status --json` prints it."""
        status: dict[str, Any] = json.loads(block(self._native.status()))
        return status

    def wait_connected(self, timeout: Duration | None = None) -> None:
        """Waits until the client is connected."""
        block(self._native.connected(), Deadline(timeout))

    def close(self) -> None:
        """Sends the queued events and acknowledgements, and ends the session and its subscriptions.

        Raises an error if a queued event has failed. Without a broker, it gives up after 12 seconds.
        """
        # After Ctrl-C in this wait, the program should not wait again when it exits.
        _lifetime.forget(self._native)
        # A forked child may leave its parent's `with` block, and has nothing to close.
        with suppress(ForkedError):
            block(self._native.close())
            _node_log.flush()
            self._report_gaps()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, exception: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()


class Node(Client, BaseNode):
    """A client of a broker in this process. Closing it stops the broker."""

    def wait_joined(self, brokers: int = 1, timeout: Duration | None = None) -> None:
        """Waits until this many other brokers are reachable, so that later subscriptions and events reach them."""
        block(self._native.joined(count("brokers", brokers, least=0)), Deadline(timeout))
