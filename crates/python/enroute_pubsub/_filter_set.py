"""The parts of filter sets that never wait, which both APIs share."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

from . import _native
from ._core import BaseClient
from ._errors import EnrouteError, FilterError, error
from ._filter import Filter
from ._options import count, logger, parse_filter

NamedFilters: TypeAlias = Mapping[str, str | Filter] | Iterable[tuple[str, str | Filter]]

#: The filters that are parsed before a request is sent. It limits the memory, and the pauses of an event loop.
_BATCH = 2_000


@dataclass(slots=True)
class PutReport:
    """The result of `FilterSet.put_many`.

    Attributes:
        stored: The number of filters that were added or replaced.
        refused: The error of each other filter, by its name. An earlier filter of that name stays in the set.
    """

    stored: int = 0
    refused: dict[str, EnrouteError] = field(default_factory=dict)

    def _add(self, stored: int, refused: list[tuple[str, str, str]]) -> None:
        self.stored += stored
        self.refused.update((name, error(code, cause)) for name, code, cause in refused)


@dataclass(frozen=True, slots=True)
class ReplaceReport:
    """The result of `FilterSet.replace`.

    Attributes:
        stored: The number of filters that were new or different.
        unchanged: The number of filters that the set already had.
        removed: The number of filters that were removed.
        warnings: The likely mistakes of each filter that has some, by its name.
    """

    stored: int
    unchanged: int
    removed: int
    warnings: dict[str, list[str]] = field(default_factory=dict, compare=False, repr=False)


def warnings_of(filters: Iterable[tuple[str, _native.Filter]]) -> dict[str, list[str]]:
    return {name: warnings for name, filter in filters if (warnings := filter.warnings)}


def parse_all(filters: NamedFilters) -> Iterator[tuple[str, _native.Filter]]:
    """Yields all filters, or raises an error that names the first invalid one."""
    if isinstance(filters, str | bytes):
        raise error("invalid_argument", "the filters must be a dict, or pairs of a name and a filter")
    for name, filter in filters.items() if isinstance(filters, Mapping) else filters:
        try:
            yield name, parse_filter(filter, None)
        except FilterError as failure:
            failure.cause = f"filter {name!r}: {failure.cause}"
            raise


def list_limit(limit: int | None) -> int:
    return count("limit", 2**32 - 1 if limit is None else limit)


class BaseFilterSet:
    def __init__(self, client: BaseClient, name: str) -> None:
        self._client = client
        self._native = _native.FilterSet(client._native, name)
        #: The name of the set, and of its durable subscription.
        self.name = name

    def _batches(self, filters: NamedFilters, report: PutReport) -> Iterator[list[tuple[str, _native.Filter]]]:
        """Yields the valid filters, and adds the others to the report. At the end, it logs the report's refusals."""
        batch = []
        for name, filter in filters.items() if isinstance(filters, Mapping) else filters:
            try:
                batch.append((name, parse_filter(filter, None)))
            except FilterError as failure:
                report.refused[name] = failure
            if len(batch) == _BATCH:
                yield batch
                batch = []
        yield batch
        if report.refused:
            first = next(iter(report.refused))
            logger.warning(
                "the set %r has refused %d of the filters, such as %r", self.name, len(report.refused), first
            )
