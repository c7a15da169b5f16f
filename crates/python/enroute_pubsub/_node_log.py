"""Passes the log of embedded brokers to the logger `enroute_pubsub.node`.

The brokers' threads only queue their lines. A thread of this module hands those to the program's handlers.
"""

from __future__ import annotations

import logging
import os
import selectors
import threading
from contextlib import suppress

from . import _native

logger = logging.getLogger("enroute_pubsub.node")

#: A close or an exit waits this many seconds for a handler that is busy with an earlier line.
_HANDLER_TIMEOUT = 1.0


class _Forwarder:
    """The thread, which sleeps until there is a line."""

    def __init__(self) -> None:
        self._signal = _native.LoopSignal()
        self._waker = self._signal.waker(0)
        self._stop_reader, self._stop_writer = os.pipe()
        # It keeps the lines in order. A handler may close a node, and so flush again.
        self._lock = threading.RLock()
        self._thread = threading.Thread(target=self._run, name="enroute-log", daemon=True)
        # No thread can start in an exit handler. The close then forwards the lines.
        with suppress(RuntimeError):
            self._thread.start()

    def _run(self) -> None:
        with selectors.DefaultSelector() as selector:
            selector.register(self._signal.fileno(), selectors.EVENT_READ)
            selector.register(self._stop_reader, selectors.EVENT_READ)
            is_stopping = False
            while True:
                self._signal.take()
                with self._lock:
                    self._forward()
                if is_stopping:
                    return
                is_stopping = any(key.fd == self._stop_reader for key, _ in selector.select())

    def _forward(self) -> None:
        _native.start_log(logger.isEnabledFor(logging.DEBUG))
        for level, line in _native.take_log(self._waker):
            try:
                logger.log(level, "%s", line)
            except Exception:
                # A filter or a handler that raises must not end the log, or fail a close.
                logging.Handler().handleError(logging.makeLogRecord({"msg": line}))

    def flush(self) -> None:
        if self._lock.acquire(timeout=_HANDLER_TIMEOUT):
            try:
                self._forward()
            finally:
                self._lock.release()

    def stop(self) -> None:
        os.write(self._stop_writer, b"\0")
        if not self._thread.is_alive():
            self.flush()
            return
        self._thread.join(_HANDLER_TIMEOUT)
        if self._thread.is_alive():
            _abandon_handlers()


def _abandon_handlers() -> None:
    """Replaces the lock that the thread holds in a handler, because `logging.shutdown` would wait for it for ever."""
    ancestor: logging.Logger | None = logger
    while ancestor is not None:
        for handler in ancestor.handlers:
            handler.createLock()
        ancestor = ancestor.parent


_forwarder: _Forwarder | None = None
_starting = threading.Lock()


def start() -> None:
    """Begins to forward the log, before a broker starts."""
    global _forwarder
    _native.start_log(logger.isEnabledFor(logging.DEBUG))
    with _starting:
        _forwarder = _forwarder or _Forwarder()


def flush() -> None:
    """Forwards the queued lines, so that those of a stop are not missed by a program that ends next."""
    if _forwarder is not None:
        _forwarder.flush()


def stop() -> None:
    """Ends the thread, which must not be writing to a stream while the interpreter is finalised."""
    if _forwarder is not None:
        _forwarder.stop()


def forget() -> None:
    """A forked child lacks the thread, and its lock may be held."""
    global _forwarder, _starting
    _forwarder = None
    _starting = threading.Lock()
