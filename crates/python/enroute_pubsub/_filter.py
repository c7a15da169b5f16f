"""Filters as values."""

from __future__ import annotations

from collections.abc import Mapping, Set
from typing import NoReturn

from . import _native
from ._errors import error
from ._values import convert


class Filter:
    """A parsed filter, which every method accepts in place of a filter's text. It needs no broker.

    `&` and `|` combine it with another filter or text. Each side is parsed separately, so `restriction & text` never
    matches more than the restriction, whatever a user has typed. `str()` returns the canonical text.

    Args:
        text: A condition such as `dest IN :places AND dep_delay >= :least`. An invalid one raises FilterError.
        params: The values of its parameters. A list, tuple or set can follow `IN`.
    """

    __slots__ = ("_parsed",)

    def __init__(self, text: str, params: Mapping[str, object] | None = None) -> None:
        values = [(name, _parameter(value)) for name, value in (params or {}).items()]
        try:
            self._parsed = _native.Filter(text, values)
        except UnicodeEncodeError:
            raise error("invalid_filter", "the text has an unpaired surrogate") from None

    @classmethod
    def topic(cls, pattern: str) -> Filter:
        """Returns the filter for an MQTT topic filter, as in `Filter.topic("home/+/celsius") & "value > 20"`."""
        try:
            return cls._of(_native.Filter.topic(pattern))
        except UnicodeEncodeError:
            raise error("invalid_filter", "the topic has an unpaired surrogate") from None

    @classmethod
    def _of(cls, parsed: _native.Filter) -> Filter:
        filter = cls.__new__(cls)
        filter._parsed = parsed
        return filter

    @property
    def warnings(self) -> list[str]:
        """The reasons why the filter may miss events that its author expects."""
        return self._parsed.warnings

    def matches(self, data: Mapping[str, object]) -> bool:
        """Returns whether the filter would match this dict if it were published."""
        return self._parsed.matches(data)

    def __and__(self, other: Filter | str) -> Filter:
        return self._combine(other, needs_both=True)

    def __or__(self, other: Filter | str) -> Filter:
        return self._combine(other, needs_both=False)

    __rand__ = __and__
    __ror__ = __or__

    def _combine(self, other: Filter | str, *, needs_both: bool) -> Filter:
        other = other if isinstance(other, Filter) else Filter(other)
        return self._of(self._parsed.combine(other._parsed, needs_both))

    def __bool__(self) -> NoReturn:
        # `restriction and text` would silently drop the restriction.
        raise TypeError("a Filter has no truth value: combine filters with & and |, and not with `and` and `or`")

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Filter) and str(self) == str(other)

    def __hash__(self) -> int:
        return hash(str(self))

    def __str__(self) -> str:
        return self._parsed.text()

    def __repr__(self) -> str:
        return f"Filter({str(self)!r})"


def _parameter(value: object) -> object:
    value = _single(value)
    return [_single(item) for item in value] if isinstance(value, list | tuple | Set) else value


def _single(value: object) -> object:
    # A missing value stays as it is, so that the error can name it.
    converted = value if isinstance(value, str | int | float) else convert(value)
    return value if converted is None else converted
