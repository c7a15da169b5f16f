"""Conversions between Python's values and those of events. The native module calls some of them."""

from __future__ import annotations

import functools
import json
import math
import sys
from collections.abc import Callable
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any, TypeVar
from uuid import UUID

T = TypeVar("T")

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MICROSECOND = timedelta(microseconds=1)


def register_converter(kind: type[T], converter: Callable[[T], object]) -> None:
    """Lets events and filter parameters contain instances of a class, which the converter turns into supported values.

    It can also replace a default conversion: `register_converter(Decimal, str)` publishes strings. A converter for
    `float` gets only NaN and the infinities, so `register_converter(float, lambda _: None)` publishes them as None.
    """
    convert.register(kind, converter)


@functools.singledispatch
def convert(value: object) -> object:
    """Returns the replacement for a value that an event cannot hold, or the same object if there is none."""
    if _is_missing(value):
        return None
    if isinstance(value, Decimal):
        is_integer = value.is_finite() and value.copy_abs() < 2**128 and value == int(value)
        return int(value) if is_integer else math.nan if value.is_nan() else _from_decimal(value)
    if isinstance(value, UUID | date) and not isinstance(value, datetime):
        return str(value)
    numpy = sys.modules.get("numpy")
    return _from_numpy(value) if numpy and isinstance(value, numpy.generic | numpy.ndarray) else value


class Rounded(float):
    """The nearest float to a decimal. Filter parameters use it as it is, and events keep the digits."""

    digits: str


def _from_decimal(value: Decimal) -> float:
    if not value.is_finite() or Decimal(repr(float(value))) == value:
        return float(value)
    rounded = Rounded(value)
    rounded.digits = str(value)
    return rounded


def _is_missing(value: object) -> bool:
    if isinstance(value, datetime):
        # Only pandas.NaT differs from itself.
        return value != value
    return value is getattr(sys.modules.get("pandas"), "NA", None)


def _from_numpy(value: Any) -> object:
    if value.ndim > 0:
        return list(value)
    if value.dtype.kind == "f":
        # The text of a float32 such as 0.1 has no spurious digits.
        return float(str(value))
    if value.dtype.kind == "M":
        time = value.astype("datetime64[us]").item()
        return time.replace(tzinfo=timezone.utc) if isinstance(time, datetime) else None if time is None else value
    return value.item() if value.dtype.kind in "biuU" else value


def nanoseconds(value: object) -> int | None:
    """Returns the time since the epoch, or None unless the value is a datetime that a timestamp can hold."""
    if not isinstance(value, datetime) or _is_missing(value) or value.utcoffset() is None:
        return None
    result = (value - _EPOCH) // _MICROSECOND * 1000
    return result if abs(result) < 2**63 else None


def describe(value: object) -> str:
    """Says why an attribute cannot hold a value."""
    if value is None or _is_missing(value):
        return f"{value}, which is a missing value"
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
