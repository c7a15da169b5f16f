"""Closes the clients that a program forgets, so that their queued events and acknowledgements are still sent."""

from __future__ import annotations

import atexit
import os
import weakref

from . import _native, _node_log
from ._errors import EnrouteError
from ._options import logger
from ._wait import block

#: The clients that have not been closed.
_open: set[_native.Client] = set()
#: The operations that close the clients which the garbage collector has found.
_closing: list[_native.Operation[None]] = []


def track(owner: object, client: _native.Client) -> None:
    """Closes the client when its owner is collected or the program exits, unless `forget` is called first."""
    _open.add(client)
    weakref.finalize(owner, _start_closing, client).atexit = False
    _finish_closing(wait=False)


def forget(client: _native.Client) -> None:
    _open.discard(client)


def _start_closing(client: _native.Client) -> None:
    if client in _open:
        forget(client)
        _closing.append(client.close())


def _finish_closing(*, wait: bool) -> None:
    """Logs the failures of the clients that have finished closing, because no caller is left to raise them to."""
    unfinished = []
    # Each step is atomic, since another thread or the garbage collector can change the list at any point.
    while True:
        try:
            operation = _closing.pop()
        except IndexError:
            break
        try:
            if wait:
                block(operation)
            elif operation.poll(_native.Waker()) is None:
                unfinished.append(operation)
        except EnrouteError as failure:
            logger.error("a client that the program did not close has lost events: %s", failure)
    _closing.extend(unfinished)


def _at_exit() -> None:
    for client in list(_open):
        _start_closing(client)
    _finish_closing(wait=True)
    _node_log.stop()


def _after_fork() -> None:
    _native.after_fork()
    _node_log.forget()
    # The clients belong to the parent, which still uses their connections.
    _open.clear()
    _closing.clear()


atexit.register(_at_exit)
os.register_at_fork(after_in_child=_after_fork)
