"""The parts of live queries that never wait, which both APIs share."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from time import time
from types import MappingProxyType
from typing import Any, Literal, TypeAlias

from . import _native
from ._errors import error
from ._filter import Filter
from ._options import Duration, Params, Position, logger, optional_seconds, parse_filter, position
from ._values import decode

Key: TypeAlias = str | int | float | bool | datetime
ChangeKind: TypeAlias = Literal["enter", "update", "leave", "ready", "stale", "lost"]
ChangeFields: TypeAlias = tuple[ChangeKind | Literal["warning"], str, list[tuple[str, int]]]
Table: TypeAlias = (
    "str | tuple[_native.Filter, str, bool, str | None, float | None, _native.Filter | None, float | None]"
)
Query: TypeAlias = "tuple[_native.Filter, list[str], float | None, float | None, float | None]"


@dataclass(frozen=True, slots=True)
class Change:
    """A change of a live query's result, or of its state.

    Attributes:
        kind: A row can `"enter"`, `"update"` or `"leave"`. The result is complete at `"ready"`, and may be outdated
            from `"stale"` until the next `"ready"`. `"lost"` reports events that have not reached the table.
        key: The row's key, or None unless the change concerns a row.
        data: The row that has entered or was updated. For other kinds, it is empty.
        silent: Whether the key has had no event for the query's `silent` period.
        why: The reason why the row has left.
        lost: The number of events that the table has missed. A gap or a lost connection counts as one.
    """

    kind: ChangeKind
    key: Key | None = None
    data: dict[str, Any] = field(default_factory=dict)
    silent: bool = False
    why: Literal["unmatched", "evicted", "reset", "deleted", "expired"] | None = None
    lost: int = 0


def _parse(filter: str | Filter, params: Params | None) -> _native.Filter:
    # The parameters may be meant for the query's other filters.
    return parse_filter(filter, None if isinstance(filter, Filter) else params)


def table_of(
    table: str | None,
    filter: str | Filter | None,
    params: Params | None,
    key: str | None,
    order: str | None,
    since: Position | None,
    key_by: str | None,
    delete_when: str | Filter | None,
    expire_after: Duration | None,
) -> Table:
    if table is not None:
        if (filter, key, order, since) != (None, None, None, None):
            raise error("invalid_argument", "table excludes filter, key, order and since; choose its rows with where")
        if (key_by, delete_when, expire_after) != (None, None, None):
            raise error("invalid_argument", "table excludes key_by, delete_when and expire_after")
        return table
    if key_by is not None:
        if key is not None:
            raise error("invalid_argument", "key excludes key_by")
        key = key_by
    if filter is None or key is None:
        raise error("invalid_argument", "a live query needs a table, or a filter and a key")
    period = None if since is None else time() if since == "start" else position("since", since)
    if isinstance(period, str):
        raise error("invalid_argument", f'since is {since!r}, and not "start", a duration or a datetime')
    deletion = None if delete_when is None else _parse(delete_when, params)
    expiry = optional_seconds("expire_after", expire_after)
    return _parse(filter, params), key, key_by is not None, order, period, deletion, expiry


def query_of(
    where: str | Filter,
    params: Params | None,
    select: Sequence[str] | None,
    every: Duration | None,
    silent: Duration | None,
    stale_after: Duration | None,
) -> Query:
    return (
        _parse(where, params),
        [select] if isinstance(select, str) else list(select or []),
        optional_seconds("every", every),
        optional_seconds("silent", silent),
        optional_seconds("stale_after", stale_after),
    )


class BaseLiveQuery:
    def __init__(self, client: object, query: _native.LiveQuery) -> None:
        # The reference keeps the client open.
        self._client = client
        self._query = query
        self._rows: dict[Key, dict[str, Any]] = {}

    @property
    def rows(self) -> Mapping[Key, dict[str, Any]]:
        """The result by key, after the changes that have been read so far."""
        return MappingProxyType(self._rows)

    def _accept(self, fields: ChangeFields) -> Change | None:
        """Applies a change to the rows. A warning is logged instead."""
        kind, text, times = fields
        members = decode(text, times)
        if kind == "warning":
            logger.warning("%s", members["warning"])
            return None
        if kind in ("enter", "update"):
            self._rows[members["key"]] = members["attributes"]
            return Change(kind, members["key"], members["attributes"], members.get("silent", False))
        if kind == "leave":
            self._rows.pop(members["key"], None)
            return Change(kind, members["key"], why=members["why"])
        return Change(kind, lost=members.get("lost", 0))
