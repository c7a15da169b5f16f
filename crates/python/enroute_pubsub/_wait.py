"""Waits for native operations, in a thread, in a greenlet or in an asyncio event loop.

All kinds of wait poll the operation on the caller's thread, and return its result without a further suspension. An
interrupted or cancelled wait therefore has not consumed anything.
"""

from __future__ import annotations

import asyncio
import math
import os
import sys
import threading
from contextlib import suppress
from time import monotonic
from typing import TypeVar
from weakref import WeakKeyDictionary

from . import _native
from ._errors import error
from ._options import Duration, seconds

T = TypeVar("T")

#: A blocked thread returns to the interpreter this often, in seconds, so that signal handlers run.
_SIGNAL_INTERVAL = 0.1
#: A task whose operations are always ready lets other tasks run this often, in seconds.
_YIELD_INTERVAL = 0.005


class Deadline:
    """The end of a timeout, which can span several waits."""

    __slots__ = ("_end", "_timeout")

    def __init__(self, timeout: Duration | None) -> None:
        self._timeout = math.inf if timeout is None else seconds("timeout", timeout)
        self._end = monotonic() + self._timeout

    def remaining(self) -> float:
        """Returns the seconds that are left, or raises TimedOutError."""
        remaining = self._end - monotonic()
        if remaining <= 0:
            raise error("timeout", f"there was no result within {self._timeout:g} s")
        return remaining


NEVER = Deadline(None)
_thread_wakers: list[_native.Waker] = []
_greenlet_wakers: list[tuple[_native.LoopSignal, _native.Waker]] = []


def block(operation: _native.Operation[T], deadline: Deadline = NEVER) -> T:
    """Blocks the thread until the operation has its result."""
    if "gevent.monkey" in sys.modules and sys.modules["gevent.monkey"].is_module_patched("socket"):
        return _block_greenlet(operation, deadline)
    try:
        waker = _thread_wakers.pop()
    except IndexError:
        waker = _native.Waker()
    try:
        while (result := operation.poll(waker)) is None:
            waker.wait(min(deadline.remaining(), _SIGNAL_INTERVAL))
    except BaseException:
        operation.cancel()
        raise
    finally:
        _thread_wakers.append(waker)
    return result[0]


def _block_greenlet(operation: _native.Operation[T], deadline: Deadline) -> T:
    """Waits on a file descriptor, so that gevent runs the thread's other greenlets meanwhile."""
    try:
        signal, waker = _greenlet_wakers.pop()
    except IndexError:
        signal = _native.LoopSignal()
        waker = signal.waker(0)
    # A greenlet that a fork has copied must not return its waker to the child's list.
    idle = _greenlet_wakers
    try:
        while (result := operation.poll(waker)) is None:
            remaining = deadline.remaining()
            with suppress(TimeoutError):
                sys.modules["gevent.socket"].wait_read(signal.fileno(), None if remaining == math.inf else remaining)
            signal.take()
    except BaseException:
        operation.cancel()
        raise
    finally:
        idle.append((signal, waker))
    return result[0]


class _LoopWakers:
    """The wakers of one event loop, which share a file descriptor. It does not keep an idle loop alive."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._signal = _native.LoopSignal()
        self._created = 0
        self.idle: list[tuple[int, _native.Waker]] = []
        self.waiting: dict[int, asyncio.Future[None]] = {}
        loop.add_reader(self._signal.fileno(), self._on_readable)

    def acquire(self) -> tuple[int, _native.Waker]:
        if self.idle:
            return self.idle.pop()
        self._created += 1
        return self._created, self._signal.waker(self._created)

    def wake(self, token: int) -> None:
        future = self.waiting.get(token)
        if future is not None and not future.done():
            future.set_result(None)

    def _on_readable(self) -> None:
        for token in self._signal.take():
            self.wake(token)


_loops: WeakKeyDictionary[asyncio.AbstractEventLoop, _LoopWakers] = WeakKeyDictionary()


def _forget_wakers() -> None:
    """A forked child shares the descriptors of its parent's wakers, and their locks may be held."""
    global _greenlet_wakers
    _greenlet_wakers = []
    _thread_wakers.clear()
    _loops.clear()


os.register_at_fork(after_in_child=_forget_wakers)


async def suspend(operation: _native.Operation[T], deadline: Deadline = NEVER) -> T:
    """Suspends the task until the operation has its result."""
    loop = asyncio.get_running_loop()
    wakers = _loops.get(loop) or _loops.setdefault(loop, _LoopWakers(loop))
    token, waker = wakers.acquire()
    timer = None
    try:
        while (result := operation.poll(waker)) is None:
            remaining = deadline.remaining()
            if timer is not None:
                timer.cancel()
            if remaining != math.inf:
                timer = loop.call_later(remaining, wakers.wake, token)
            woken = wakers.waiting[token] = loop.create_future()
            await woken
    except BaseException:
        operation.cancel()
        raise
    finally:
        if timer is not None:
            timer.cancel()
        wakers.waiting.pop(token, None)
        wakers.idle.append((token, waker))
    return result[0]


class _Turn(threading.local):
    end = 0.0


_turn = _Turn()


def must_yield() -> bool:
    """Whether the running task has had its turn. Without yielding, a busy loop could not even be cancelled."""
    return monotonic() > _turn.end


async def yield_now() -> None:
    # The new turn starts first, so that tasks which are resumed along with this one do not yield again at once.
    _turn.end = monotonic() + _YIELD_INTERVAL
    await asyncio.sleep(0)
