"""Checks the arguments of the public methods, and converts them for the native module."""

from __future__ import annotations

import functools
import json
import logging
import os
import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from time import monotonic
from typing import Final, Literal, TypeAlias

from . import _native, _node_log
from ._errors import error
from ._filter import Filter

Data: TypeAlias = Mapping[str, object]
Params: TypeAlias = Mapping[str, object]
Payload: TypeAlias = bytes | bytearray | memoryview
#: Only a message to a topic may be anything but a dict.
Body: TypeAlias = Data | str | float | Payload
Outgoing: TypeAlias = Body | _native.TopicMessage
Duration: TypeAlias = float | timedelta
Position: TypeAlias = str | float | timedelta | datetime
FilePath: TypeAlias = str | os.PathLike[str]
WhenFull: TypeAlias = Literal["drop_oldest", "drop_newest", "block"]
SlowSubscriber: TypeAlias = Literal["drop_oldest", "drop_newest", "disconnect", "block"]
Sharing: TypeAlias = tuple[int, float | None, str | None]
DurableOptions: TypeAlias = tuple[str | None, int | None, float | None, float | None]

logger = logging.getLogger("enroute_pubsub")

#: Longer durations, such as infinity, are cut to this many seconds, which every clock can still add.
_MAX_SECONDS = 1e10
#: A durable subscription starts this many seconds before a datetime.
_START_MARGIN = 1.0
_MAX_IN_FLIGHT = 65_535
_PERIOD = r"([0-9]+(?:\.[0-9]+)?)(ms|s|m|h|d)"
_UNIT_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3_600, "d": 86_400}


class Route:
    """The ways to publish, as `client.rs` numbers them."""

    BEST_EFFORT: Final = 0
    RELIABLE: Final = 1
    DURABLE: Final = 2
    PRODUCER: Final = 3


def route(reliable: bool, durable: bool) -> int:
    return Route.DURABLE if durable else Route.RELIABLE if reliable else Route.BEST_EFFORT


def seconds(name: str, value: Duration) -> float:
    number = value.total_seconds() if isinstance(value, timedelta) else value
    if not isinstance(number, int | float) or not number >= 0:
        raise error("invalid_argument", f"{name} must be seconds or a timedelta, and not negative, but it is {value!r}")
    return min(number, _MAX_SECONDS)


def optional_seconds(name: str, value: Duration | None) -> float | None:
    return None if value is None else seconds(name, value)


def count(name: str, value: int, least: int = 1, most: int = 2**32 - 1) -> int:
    if not isinstance(value, int) or not least <= value <= most:
        raise error("invalid_argument", f"{name} must be an integer from {least} to {most}, but it is {value!r}")
    return value


def sharing(max_in_flight: int, ack_wait: Duration | None, key: str | None) -> Sharing:
    return count("max_in_flight", max_in_flight, most=_MAX_IN_FLIGHT), optional_seconds("ack_wait", ack_wait), key


def durable_options(
    key: str | None, max_attempts: int | None, backoff: Duration | None, max_backoff: Duration | None
) -> DurableOptions:
    if max_attempts is not None:
        count("max_attempts", max_attempts, most=255)
    return key, max_attempts, optional_seconds("backoff", backoff), optional_seconds("max_backoff", max_backoff)


def position(name: str, value: Position) -> str | float:
    """Returns a text for the native module to parse, or seconds before now."""
    if isinstance(value, datetime):
        now = datetime.now(timezone.utc)
        if value.utcoffset() is None or value > now:
            raise error("invalid_argument", f"{name} must have a time zone and be in the past, but it is {value}")
        value = now - value
    elif isinstance(value, str) and re.fullmatch(f"(?:{_PERIOD})+", value):
        value = sum(float(number) * _UNIT_SECONDS[unit] for number, unit in re.findall(_PERIOD, value))
    return value if isinstance(value, str) else seconds(name, value)


@contextmanager
def durable_start(value: Position) -> Iterator[str | float]:
    """Yields the start of a durable subscription, which the block creates.

    The protocol carries a time as an age, so the request's latency moves it forward. A margin makes up for that.
    """
    began = monotonic()
    start = position("start", value)
    if isinstance(start, str) or not isinstance(value, datetime):
        yield start
        return
    yield start + _START_MARGIN
    if (excess := monotonic() - began - _START_MARGIN) > 0:
        logger.warning("the broker was slow, so a new subscription may start up to %.3f s after %s", excess, value)


def parse_filter(text: str | Filter, params: Params | None) -> _native.Filter:
    """Logs the warnings of a text. Those of a Filter are left to the program that has parsed it."""
    if isinstance(text, Filter):
        if params:
            raise error("invalid_argument", "a Filter already has its values, so pass params to Filter()")
        return text._parsed
    parsed = Filter(text, params)._parsed
    for warning in parsed.warnings:
        logger.warning("%s", warning)
    return parsed


def optional_filter(text: str | Filter | None, params: Params | None) -> _native.Filter | None:
    if text is None and params:
        raise error("invalid_argument", "params needs a filter")
    return None if text is None else parse_filter(text, params)


def traced(data: Data, traceparent: str | None) -> Data:
    """Adds a W3C trace context, unless the event has its own. An invalid one is ignored, as the standard asks."""
    if traceparent is None or not isinstance(data, Mapping) or "traceparent" in data:
        return data
    return {**data, "traceparent": traceparent} if _native.is_traceparent(traceparent) else data


def outgoing(
    data: Body, payload: Payload | None, topic: str | None, traceparent: str | None, durable: bool = False
) -> Outgoing:
    """Returns the event to publish, which is a message if it has a topic."""
    if topic is None:
        return traced(data, traceparent) if traceparent is not None and isinstance(data, Mapping) else data
    if payload is not None:
        raise error("invalid_argument", "topic excludes payload, because the first argument is the message's payload")
    has_own = isinstance(data, Mapping) and "traceparent" in data
    if traceparent is not None and (has_own or not _native.is_traceparent(traceparent)):
        traceparent = None
    body = bytes(data) if isinstance(data, bytearray | memoryview) else data
    return _native.TopicMessage(topic, body, durable, traceparent)


def client_name() -> str:
    program = os.path.basename(sys.argv[0]) if sys.argv else ""
    return f"{program or 'python'}[{os.getpid()}]"


@dataclass
class ConnectOptions:
    """The arguments of `connect`. Those that are omitted come from the variables that the `enroute` program reads."""

    addresses: str | Sequence[str] | None
    identity: FilePath | None
    invitation: str | None
    ca_file: FilePath | None
    name: str | None
    reconnect: bool
    retry_initial_connect: bool
    offline_buffer: int
    keep_alive: Duration | None
    slow_subscriber: SlowSubscriber | None

    def __post_init__(self) -> None:
        addresses = self.addresses if self.addresses is not None else _variable("BROKER") or "127.0.0.1:7440"
        self.brokers = [it.strip() for it in (addresses.split(",") if isinstance(addresses, str) else addresses)]
        self.identity = self.identity or _variable("IDENTITY")
        self.ca_file = self.ca_file or _variable("CA_FILE")
        # An invitation is often read from a file, with a line break or a byte order mark.
        self.invitation = (self.invitation or _variable("INVITATION") or "").strip("\ufeff \t\r\n") or None
        self.name = self.name or client_name()
        self.keep_alive = optional_seconds("keep_alive", self.keep_alive)
        if self.keep_alive is not None and not 1 <= self.keep_alive <= 60:
            raise error("invalid_argument", "keep_alive must be from 1 to 60 seconds")
        if not self.reconnect and self.retry_initial_connect:
            raise error("invalid_argument", "retry_initial_connect needs reconnect=True")
        if count("offline_buffer", self.offline_buffer, least=0) and not self.reconnect:
            raise error("invalid_argument", "offline_buffer needs reconnect=True")


def _variable(name: str) -> str | None:
    return os.environ.get(f"ENROUTE_{name}") or None


def start_node(
    config: FilePath | None, settings: Mapping[str, object], access_file: FilePath | None
) -> _native.Operation[_native.Client]:
    """Writes the settings as a configuration file would have them, so that they have the same names and checks."""
    lines = []
    for name, value in settings.items():
        if value is not None:
            is_one_of_many = name in ("listen", "peers", "leaf", "announce", "allow") and isinstance(value, str)
            lines.append(f"{_toml(name)} = {_toml([value] if is_one_of_many else value)}\n")
    if config is not None and lines:
        raise error("invalid_settings", "config= cannot be combined with other settings; write them in that file")
    _node_log.start()
    return _native.start_node(config, "".join(lines), access_file, client_name())


def _toml(value: object) -> str:
    if isinstance(value, os.PathLike):
        value = os.fspath(value)
    if isinstance(value, timedelta):
        value = f"{value // timedelta(milliseconds=1)}ms"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_toml, value))}]"
    if not isinstance(value, str | int | float):
        raise error("invalid_settings", f"{value!r} is not a string, number, bool, path, timedelta or list")
    return json.dumps(value, ensure_ascii=False)


@functools.lru_cache(maxsize=256)
def warn_once(warning: str) -> None:
    """Logs a warning about a published value, unless a recent event had the same one."""
    logger.warning("%s", warning)
