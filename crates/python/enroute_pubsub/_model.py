"""The objects that the blocking API and the asyncio API both return."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Literal

from . import _native
from ._values import decode


@dataclass(frozen=True, slots=True)
class Receipt:
    """The broker's acknowledgement of a published event.

    Attributes:
        id: The event's id.
        destinations: The number of other brokers to which the event was sent.
        complete: Whether the broker knew the subscriptions of all reachable brokers.
        duplicate: Whether the broker already had the event under its idempotency key or its producer id.
        warnings: The values that filters cannot see, or see changed. There is also a warning if the invitation of an
            embedded broker keeps the event from ever leaving it.
    """

    id: str
    destinations: int
    complete: bool
    duplicate: bool
    warnings: list[str] = field(default_factory=list, compare=False)


@dataclass(frozen=True, slots=True)
class Synced:
    """The state of a leaf that has exchanged all durable events with its hubs.

    Attributes:
        waiting: The number of events that the leaf's durable subscriptions have not acknowledged yet.
        delayed_sources: The number of absent brokers that may have further events.
    """

    waiting: int
    delayed_sources: int


@dataclass(frozen=True, slots=True)
class Gap:
    """A range of one broker's reliable or durable events that cannot be delivered.

    Attributes:
        description: The range in words.
        after: The id of the last event before the range.
        until: The id of the last event that may be missing.
        unreachable: Whether the range has no known end, because its broker is unreachable.
    """

    description: str
    after: str
    until: str
    unreachable: bool


@dataclass(frozen=True, slots=True)
class Connection:
    """The state of a client's connection at one moment.

    Attributes:
        state: Whether the client is connected, is trying to connect, or has ended.
        broker: The id of the current or most recent broker.
        interruptions: The number of lost connections. Plain subscriptions miss the events published meanwhile.
        dropped: The number of events that brokers have dropped because this client reads too slowly.
        last_error: The cause of the last lost connection or failed attempt.
    """

    state: Literal["connecting", "connected", "closed"]
    broker: str | None
    interruptions: int
    dropped: int
    last_error: str | None


class Event:
    """The content of a message or a reply."""

    __slots__ = ("_data", "_event")

    def __init__(self, event: _native.Event) -> None:
        self._event = event
        self._data: dict[str, Any] | None = None

    @property
    def data(self) -> dict[str, Any]:
        """The dict that was published. Timestamps are datetimes in UTC."""
        if self._data is None:
            self._data = decode(self._event.document(), self._event.times())
        return self._data

    @property
    def attributes(self) -> dict[str, Any]:
        """The values that filters see, under dotted names. They include an MQTT message's topic."""
        return decode(self._event.attributes(), self._event.times())

    @property
    def payload(self) -> bytes:
        """The payload. For a dict that is too large for attributes, this is its JSON text."""
        return self._event.payload()

    @property
    def traceparent(self) -> str | None:
        """The W3C trace context, if the event has a valid one."""
        return self._event.traceparent()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._event.attributes()}>"


class Message(Event):
    """An event that a subscription has received."""

    __slots__ = ("_message",)

    def __init__(self, message: _native.Message) -> None:
        super().__init__(message.event())
        self._message = message

    @property
    def id(self) -> str:
        """The event's id, which a redelivery keeps."""
        return self._message.id()

    @property
    def age(self) -> timedelta | None:
        """The time since a durable event was published, including any wait at an offline broker. None if unknown."""
        milliseconds = self._message.age_ms()
        return None if milliseconds is None else timedelta(milliseconds=milliseconds)

    @property
    def topic(self) -> str | None:
        """The MQTT topic, if the event has one that agrees with its levels."""
        return self._message.topic()

    @property
    def is_request(self) -> bool:
        """Whether the publisher is waiting for a reply."""
        return self._message.is_request()
