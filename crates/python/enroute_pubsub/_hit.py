"""The parts of a filter set's messages that never wait, which both APIs share."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cached_property

from . import _native
from ._core import BaseDelivery
from ._errors import ClosedError, error
from ._options import Data, logger

#: The most publications of one hit that wait for their receipts. The broker stores them with few writes.
_BATCH = 512
#: The same limit for their size, estimated from the hit's event, which each may contain.
_BATCH_BYTES = 2 << 20


class BaseHit(BaseDelivery):
    #: The steps of `publish_each` so far. They have names and not numbers, because a retry may skip some.
    _steps: frozenset[str] = frozenset()

    @cached_property
    def _names(self) -> frozenset[str]:
        return frozenset(self.matched)

    @cached_property
    def _failures(self) -> dict[str, str]:
        return {}

    @property
    def failed(self) -> dict[str, str]:
        """The reason for each name that has failed in this attempt."""
        return dict(self._failures)

    def fail(self, name: str, reason: str = "") -> None:
        """Excludes one of the `matched` names from the acknowledgement, so that the broker retries it."""
        if self._is_settled:
            raise error("invalid_argument", "the hit is already settled, so call fail() before you acknowledge it")
        if name not in self._names:
            raise error("invalid_argument", f"{name!r} is not among the matched names of the hit")
        self._failures[name] = reason

    @contextmanager
    def attempt(self, name: str) -> Iterator[None]:
        """Runs a block for one name. An exception ends the block and fails that name, and is not raised further."""
        try:
            yield
        except ClosedError:
            raise
        except Exception as exception:
            if not self._failures:
                logger.warning("event %s has failed for %r, and perhaps for later names", self.id, name, exc_info=True)
            self.fail(name, f"{type(exception).__name__}: {exception}")

    def _publications(
        self, build: Callable[[str], Data | None], step: str
    ) -> Iterator[tuple[str, _native.Operation[object]]]:
        """Starts the publications a batch at a time, and yields them for the caller to wait for."""
        if step in self._steps:
            raise error("invalid_argument", 'each publish_each() of one hit needs its own step, such as step="push"')
        self._steps |= {step}
        client, scope = self._subscription._client._native, (self._message.subscription(), self.id, step)
        size = min(_BATCH, 1 + _BATCH_BYTES // (len(self._event.document()) + len(self.payload)))
        batch: list[tuple[str, _native.Operation[object]]] = []
        for name in self.matched:
            with self.attempt(name):
                if name not in self._failures and (data := build(name)) is not None:
                    # A name can be as long as a whole key.
                    key = hashlib.sha256(ascii((*scope, name)).encode()).hexdigest()
                    # A constant fingerprint lets a retry differ, for example in a timestamp.
                    batch.append((name, client.publish_once(key, data, {}, None)))
            if len(batch) == size:
                yield from batch
                batch.clear()
        yield from batch

    def _must_wait(self, exception: BaseException | None) -> bool:
        """Whether the end of a block reports failed names. The broker can refuse that, which must be noticed."""
        return exception is None and not self._is_settled and bool(self._failures)

    def _send_ack(self) -> _native.Operation[None]:
        if not self._failures:
            return super()._send_ack()
        reason = next(iter(self._failures.values()))
        return self._message.nack_names(list(self._failures), reason.encode(errors="replace").decode())
