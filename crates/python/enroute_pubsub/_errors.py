"""The exceptions, and the message and hint of each error code."""

from __future__ import annotations


class EnrouteError(Exception):
    """The base class of this package's exceptions.

    Attributes:
        message: A summary of the failure.
        cause: The details, often in the broker's words.
        hint: A suggested remedy.
        code: A stable name for the kind of failure, such as ``no_responders``.
    """

    def __init__(self, message: str, *, cause: str = "", hint: str = "", code: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.cause = cause
        self.hint = hint
        self.code = code

    def __init_subclass__(cls) -> None:
        # A traceback should show the name under which programs import the exception.
        if cls.__module__ == __name__:
            cls.__module__ = "enroute_pubsub"

    def __str__(self) -> str:
        details = (f"\n  {label}: {text}" for label, text in (("cause", self.cause), ("hint", self.hint)) if text)
        return self.message + "".join(details)


class InvalidArgumentError(EnrouteError, ValueError):
    """An argument is invalid."""


class FilterError(InvalidArgumentError):
    """A filter or one of its parameters is invalid."""


class EventError(InvalidArgumentError):
    """An event has a value that cannot be represented, or exceeds a limit."""


class UnavailableError(EnrouteError, ConnectionError):
    """The broker is unreachable, or the connection was lost. The operation may succeed later."""


class RefusedError(EnrouteError):
    """The broker has refused the operation."""


class AccessDeniedError(RefusedError, PermissionError):
    """The broker does not admit this client, or its access rules forbid the operation."""


class TimedOutError(EnrouteError, TimeoutError):
    """The timeout has passed."""


class NoRespondersError(EnrouteError):
    """No subscriber can reply to a request."""


class IncompleteHistoryError(EnrouteError):
    """Part of a replay's history is lost or unavailable."""


class NodeError(EnrouteError):
    """The embedded broker cannot start, or has stopped."""


class ClosedError(EnrouteError):
    """The client, subscription or publisher has been closed."""


class ForkedError(EnrouteError, RuntimeError):
    """A forked child has used an object of its parent, or has started a broker after its parent had connected."""


_ERRORS: dict[str, tuple[type[EnrouteError], str, str]] = {
    "invalid_argument": (InvalidArgumentError, "an argument is invalid", "see help() for the method's arguments"),
    "invalid_address": (
        InvalidArgumentError,
        "the broker's address cannot be used",
        "give HOST:PORT, a wss:// URL or a multiaddress",
    ),
    "invalid_identity": (
        InvalidArgumentError,
        "cannot read the identity",
        "`enroute key --data-dir DIR` creates a key in a directory",
    ),
    "invalid_settings": (
        InvalidArgumentError,
        "the embedded broker's settings are invalid",
        "`enroute config example` prints every setting",
    ),
    "invalid_filter": (
        FilterError,
        "the filter is invalid",
        "write a condition as in SQL, such as \"kind = 'order' AND total > :least\", and pass values in params=",
    ),
    "invalid_parameter": (
        FilterError,
        "a filter parameter is invalid",
        "use a str, a 64-bit int, a finite float, a bool, an aware datetime, or a list of them after IN",
    ),
    "invalid_event": (
        EventError,
        "the event cannot be published",
        "use dicts with str keys, lists, str, int, finite float, bool, None and aware datetimes; "
        "pass bytes as payload=, and call register_converter() for other types, or for float to accept NaN",
    ),
    "unreachable": (
        UnavailableError,
        "cannot connect to a broker",
        "start one with `enroute run`, check the address, or pass retry_initial_connect=True",
    ),
    "disconnected": (
        UnavailableError,
        "the connection to the broker is lost",
        "call wait_connected() and try again; an unconfirmed operation may or may not have taken effect",
    ),
    "home_unreachable": (
        UnavailableError,
        "the broker that stores this name is unreachable",
        "try again when that broker is back",
    ),
    "connection_refused": (
        AccessDeniedError,
        "the broker refused the connection",
        "check identity= and invitation=, or choose another broker",
    ),
    "not_allowed": (
        AccessDeniedError,
        "the broker's access rules forbid this",
        "check identity= and invitation=, or ask the operator for a rule",
    ),
    "refused": (RefusedError, "the broker refused the operation", "`enroute status` shows the broker's state"),
    "not_advertised": (RefusedError, "the event is not advertised", "call advertise() with a filter that matches it"),
    "unknown_name": (RefusedError, "the name is unknown", "check its spelling, or pass a filter to create it"),
    "unknown_set": (RefusedError, "the filter set does not exist", "check its name, or call create() or put() first"),
    "no_storage": (
        RefusedError,
        "the broker stores nothing",
        "start it with `enroute run --data-dir DIR`, or pass data_dir= to node()",
    ),
    "taken_over": (
        RefusedError,
        "this client no longer holds the name",
        "give each publisher its own name, and use shared() for several consumers of a durable subscription",
    ),
    "already_exists": (
        RefusedError,
        "the durable subscription exists with other settings",
        "change it with `enroute durable update`, or delete it first",
    ),
    "filter_change": (
        RefusedError,
        "the durable subscription has another filter or key",
        "omit the filter to keep the current one, or pass force=True to discard the events that no longer match",
    ),
    "failed_event": (
        EnrouteError,
        "an earlier event has failed",
        "retry that event, skip it with its ack(), or attach again; shared() redelivers single events",
    ),
    "key_reused": (RefusedError, "the idempotency key belongs to another event", "give each event its own key"),
    "out_of_sequence": (
        RefusedError,
        "the publisher's sequence is broken",
        "call publisher() again, and continue after its `last` event",
    ),
    "unsupported": (
        RefusedError,
        "the broker cannot accept this request",
        "upgrade the broker, or stay within the limit that the cause names",
    ),
    "timeout": (TimedOutError, "the operation timed out", "pass a longer timeout="),
    "not_uploaded": (
        TimedOutError,
        "the upload is not confirmed",
        "the events stay in the leaf's log, and it sends them when it can",
    ),
    "not_synced": (
        TimedOutError,
        "the durable subscriptions have not caught up",
        "the missing events wait at their sources, and arrive while the leaf is connected",
    ),
    "upload_lost": (
        RefusedError,
        "the hubs lack some earlier events",
        "the hubs have all other events, and the next call succeeds",
    ),
    "no_responders": (
        NoRespondersError,
        "no responders",
        "start a subscriber whose filter matches the request, and let it call reply()",
    ),
    "incomplete_history": (
        IncompleteHistoryError,
        "part of the history is missing",
        "replay again when all brokers are reachable; events that retention has deleted are gone",
    ),
    "node": (NodeError, "the embedded broker cannot run", "check listen= and data_dir="),
    "closed": (ClosedError, "the object is closed", "finish using it before close(), or create a new one"),
    "forked": (
        ForkedError,
        "this cannot be used in a forked process",
        'call connect() in the child, or use multiprocessing.get_context("spawn")',
    ),
    "internal": (EnrouteError, "an internal error has occurred", "report this with the traceback"),
}


def error(code: str, cause: str) -> EnrouteError:
    """Creates the exception for an error code. The native module calls this too."""
    exception, message, hint = _ERRORS[code]
    return exception(message, cause=cause, hint=hint, code=code)
