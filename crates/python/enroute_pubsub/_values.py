"""Conversions between Python's values and those of events. The native module calls the first two functions."""

from __future__ import annotations

import json
from datetime import datetime, timedelta, timezone
from typing import Any

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MICROSECOND = timedelta(microseconds=1)


def nanoseconds(value: object) -> int | None:
    """Returns the time since the epoch, or None unless the value is a datetime that a timestamp can hold."""
    if not isinstance(value, datetime) or value.utcoffset() is None:
        return None
    result = (value - _EPOCH) // _MICROSECOND * 1000
    return result if abs(result) < 2**63 else None


def describe(value: object) -> str:
    """Says why an attribute cannot hold a value."""
    if isinstance(value, datetime):
        return "a datetime without a time zone" if value.utcoffset() is None else "a datetime outside 1678 to 2261"
    if isinstance(value, float):
        return f"{value}, which is not a finite number"
    if isinstance(value, int):
        return "an integer of more than 64 bits"
    if isinstance(value, str):
        return "a string with an unpaired surrogate"
    return f"of the unsupported type {type(value).__name__}"


def decode(text: str, times: list[tuple[str, int]]) -> dict[str, Any]:
    """Parses a JSON object, and replaces the strings that stand for timestamp attributes with datetimes."""
    document: dict[str, Any] = json.loads(text)
    for name, since_epoch in times:
        _replace(document, name, _EPOCH + since_epoch // 1000 * _MICROSECOND)
    return document


def _replace(document: dict[str, Any], name: str, time: datetime) -> bool:
    if isinstance(document.get(name), str):
        document[name] = time
        return True
    # A dot either separates two keys or belongs to one.
    for dot, character in enumerate(name):
        inner = document.get(name[:dot]) if character == "." else None
        if isinstance(inner, dict) and _replace(inner, name[dot + 1 :], time):
            return True
    return False
