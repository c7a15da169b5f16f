"""The parts of clients, subscriptions and deliveries that never wait, which both APIs inherit."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import TracebackType
from typing import TYPE_CHECKING, Generic, Literal, TypeAlias, TypeVar

from . import _lifetime, _native
from ._errors import ClosedError, ForkedError, error
from ._filter import Filter
from ._model import Connection, Gap, Message
from ._options import (
    Duration,
    Params,
    Position,
    WhenFull,
    count,
    durable_options,
    durable_start,
    logger,
    optional_filter,
    optional_seconds,
    parse_filter,
    position,
    sharing,
)

if TYPE_CHECKING:
    from typing_extensions import Self

M = TypeVar("M", bound=Message, covariant=True)
Kind: TypeAlias = Literal["plain", "durable", "shared", "group"]
GapFields: TypeAlias = tuple[str, str, str, bool]
GapHandler: TypeAlias = Callable[[Gap], object]

#: As many events as a broker queues for a client by default.
_DEFAULT_CAPACITY = 65_536


def _log_gap(gap: Gap) -> None:
    logger.warning("events may be missing: %s", gap.description)


class BaseClient:
    def __init__(self, native: _native.Client, on_gap: GapHandler | None) -> None:
        self._native = native
        self._on_gap = on_gap or _log_gap
        self._subscription_numbers = itertools.count(1)
        #: Identifies the publisher that holds the session's one producer id.
        self._publisher_token = object()
        _lifetime.track(self, native)

    @property
    def connection(self) -> Connection:
        """The current state of the connection."""
        return Connection(*self._native.connection())

    @property
    def delayed_sources(self) -> frozenset[str]:
        """The ids of the brokers that a gap has reported as unreachable, until their events have arrived."""
        return frozenset(self._native.delayed_sources())

    def _subscribe(
        self,
        filter: str | Filter,
        params: Params | None,
        since: Position | None,
        capacity: int | None,
        when_full: WhenFull | None,
    ) -> _native.Operation[_native.Consumer]:
        name, parsed = f"subscription {next(self._subscription_numbers)}", parse_filter(filter, params)
        if since is not None:
            if capacity is not None or when_full is not None:
                raise error("invalid_argument", "a replay drops nothing, so since excludes capacity and when_full")
            return self._native.replay(name, parsed, position("since", since))
        if when_full == "block" and capacity is not None:
            raise error("invalid_argument", 'when_full="block" uses the buffer of the client, so it excludes capacity')
        capacity = _DEFAULT_CAPACITY if capacity is None else count("capacity", capacity)
        return self._native.subscribe(name, parsed, capacity, when_full)

    def _shared(
        self,
        name: str,
        filter: str | Filter | None,
        params: Params | None,
        max_in_flight: int,
        ack_wait: Duration | None,
        key: str | None,
        force: bool,
    ) -> _native.Operation[_native.Consumer]:
        return self._native.shared(name, optional_filter(filter, params), force, sharing(max_in_flight, ack_wait, key))

    def _group(
        self, name: str, filter: str | Filter, params: Params | None, max_in_flight: int, key: str | None
    ) -> _native.Operation[_native.Consumer]:
        return self._native.group(name, parse_filter(filter, params), sharing(max_in_flight, None, key))

    @contextmanager
    def _create_durable(
        self,
        name: str,
        filter: str | Filter,
        params: Params | None,
        start: Position,
        key: str | None,
        max_attempts: int | None,
        backoff: Duration | None,
        max_backoff: Duration | None,
    ) -> Iterator[_native.Operation[None]]:
        options = durable_options(key, max_attempts, backoff, max_backoff)
        parsed = parse_filter(filter, params)
        with durable_start(start) as first:
            yield self._native.create_durable(name, parsed, first, options)

    def _claim(self, name: str, allow_failover: bool) -> tuple[_native.Operation[int], object]:
        operation = self._native.publisher(name, allow_failover)
        self._publisher_token = object()
        return operation, self._publisher_token

    def _report_gaps(self) -> None:
        for fields in self._native.take_gaps():
            self._on_gap(Gap(*fields))


class BaseNode(BaseClient):
    @property
    def addresses(self) -> list[str]:
        """The addresses on which the broker listens, with the actual ports."""
        return self._native.addresses()

    @property
    def peer_id(self) -> str:
        """The broker's peer id, which invitations and allow-lists refer to."""
        return self._native.peer_id()


class BasePublisher:
    def __init__(self, client: BaseClient, token: object, last: int) -> None:
        self._client = client
        self._token = token
        #: The number of events that the broker had stored under this name when the publisher was created.
        self.last = last

    @property
    def _native(self) -> _native.Client:
        if self._client._publisher_token is not self._token:
            raise error("closed", "a client has one publisher at a time, and a later one has replaced this one")
        return self._client._native


class FailedEvents:
    """Keeps the cumulative acknowledgements of a durable subscription from covering an event whose block has raised."""

    def __init__(self) -> None:
        #: The number of each failed event's delivery, by the event's id.
        self._numbers: dict[str, int] = {}
        self._last_acknowledged = 0
        self._has_warned = False

    def add(self, delivery: BaseDelivery) -> None:
        if delivery._number < self._last_acknowledged:
            logger.warning("event %s has failed, but a later acknowledgement has already covered it", delivery.id)
        else:
            self._numbers.setdefault(delivery.id, delivery._number)

    def acknowledge(self, delivery: BaseDelivery) -> None:
        """Records an acknowledgement, or refuses it."""
        if self._numbers:
            # A redelivered event keeps its place. The copy lets other threads add failures meanwhile.
            number = self._numbers.get(delivery.id, delivery._number)
            failed = next((id for id, other in self._numbers.copy().items() if other < number), None)
            if failed is not None:
                refusal = error("failed_event", f"the acknowledgement would also cover the failed event {failed}")
                # The handler that has swallowed the first exception is likely to swallow this one too.
                if not self._has_warned:
                    self._has_warned = True
                    logger.warning("%s", refusal)
                raise refusal
            self._numbers.pop(delivery.id, None)
            self._has_warned = False
        self._last_acknowledged = max(self._last_acknowledged, delivery._number)


class BaseDelivery(Message):
    __slots__ = ("_is_settled", "_number", "_subscription")

    def __init__(self, message: _native.Message, subscription: BaseSubscription[Self]) -> None:
        super().__init__(message)
        # The reference also keeps the client open for the acknowledgement.
        self._subscription = subscription
        self._number = next(subscription._delivery_numbers)
        self._is_settled = False

    @property
    def attempts(self) -> int:
        """The number of deliveries of this event, including this one. Only shared subscriptions count beyond 1.

        It includes deliveries that were only prefetched, so it can exceed `max_attempts`, which limits failures.
        """
        return self._message.redeliveries + 1

    @property
    def matched(self) -> list[str]:
        """The sorted names of the matching filters of a filter set. It is empty for other subscriptions."""
        return self._message.matched()

    def ack_nowait(self) -> None:
        """Acknowledges the event without waiting for the broker's confirmation."""
        self._ack()

    def nack(self, reason: str = "", *, delay: Duration | None = None, dead_letter: bool = False) -> None:
        """Rejects an event of a shared subscription, which the broker redelivers after a backoff.

        After the subscription's maximum number of attempts, the event becomes a dead letter with this reason.

        Args:
            reason: The text for the dead letter.
            delay: The time until the next attempt, instead of the backoff. It is at most 24 hours, and a restart of
                the broker ends it early. Later events with the same ordering key wait too.
            dead_letter: Whether to give up on the event, as if this were its last attempt.
        """
        if self._subscription._kind != "shared":
            raise error("invalid_argument", "only the events of a shared() subscription can be rejected")
        if dead_letter and delay is not None:
            raise error("invalid_argument", "a nack has either delay or dead_letter")
        self._message.nack(reason.encode(errors="replace").decode(), optional_seconds("delay", delay), dead_letter)
        self._is_settled = True

    def release(self) -> None:
        """Leaves an event of a shared subscription unprocessed, without using up a delivery attempt.

        Call it before you close the subscription. The event stays in flight until then, and goes to another consumer.
        """
        if self._subscription._kind != "shared":
            raise error("invalid_argument", "only the events of a shared() subscription can be released")
        self._is_settled = True
        self._message.release()

    def _ack(self) -> _native.Operation[None]:
        if self._subscription._kind == "durable":
            self._subscription._failed.acknowledge(self)
        self._is_settled = True
        return self._send_ack()

    def _send_ack(self) -> _native.Operation[None]:
        return self._message.ack()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, exception: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._is_settled:
            return
        # If a signal handler has closed the subscription meanwhile, the broker redelivers the event. In a forked child,
        # the event is the parent's to settle.
        with suppress(ClosedError, ForkedError):
            if exception is None or self._subscription._kind == "group":
                self._ack()
            elif self._subscription._kind == "shared":
                self.nack(f"{type(exception).__name__}: {exception}")
            else:
                self._subscription._failed.add(self)


class BaseSubscription(Generic[M]):
    def __init__(
        self,
        client: BaseClient,
        consumer: _native.Consumer,
        wrap: Callable[[_native.Message, Self], M],
        kind: Kind = "plain",
        auto_ack: bool = False,
    ) -> None:
        self._client = client
        self._consumer = consumer
        self._wrap: Callable[..., M] = wrap
        self._kind = kind
        self._auto_ack = auto_ack
        #: The message that asking for the next one acknowledges.
        self._previous: _native.Message | None = None
        self._next_drop_warning = 1
        self._delivery_numbers = itertools.count(1)
        self._failed = FailedEvents()

    @property
    def confirmed(self) -> bool:
        """Whether all reachable brokers had confirmed the subscription when it was created."""
        return self._consumer.confirmed

    @property
    def dropped(self) -> int:
        """The number of events that were dropped because this subscription's buffer was full."""
        return self._consumer.dropped()

    @property
    def resume_token(self) -> str | None:
        """A replay's position after the last message, which `subscribe(since=)` accepts. None unless it is a replay."""
        return self._consumer.resume_token()

    def _next(self, history: bool) -> _native.Operation[_native.Message | GapFields | None]:
        operation = self._consumer.next(history)
        previous, self._previous = self._previous, None
        if previous is not None:
            # Closing a group's subscription has already acknowledged the message.
            with suppress(ClosedError):
                previous.ack()
        return operation

    def _accept(self, message: _native.Message) -> M:
        if self._auto_ack:
            self._previous = message
        if message.dropped >= self._next_drop_warning:
            self._next_drop_warning = 2 * message.dropped
            logger.warning("%d events have been dropped because this program reads too slowly", message.dropped)
        return self._wrap(message, self)

    def _report_gap(self, fields: GapFields) -> None:
        self._client._on_gap(Gap(*fields))


def plain_message(message: _native.Message, _subscription: object) -> Message:
    return Message(message)
