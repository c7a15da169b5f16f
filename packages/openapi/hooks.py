"""Teaches Schemathesis the parts of the API that its OpenAPI description cannot express."""

import json
import re
import threading
import urllib.request
from typing import Any

import schemathesis
from hypothesis import strategies
from schemathesis import Case, CheckContext, HookContext, Response

FILTERS = ["TRUE", "kind = 'order'", "n > 3 OR 'a' IN tags", "topic.l1 = 'tick'"]
POSITIONS = ["start", "end", "2h", "2020-01-01", "2020-01-01T08:00:00+01:00"]
DURATION = re.compile(r"( *([0-9]+(\.[0-9]*)?|\.[0-9]+) *(ms|s|m|min|h|d))+ *")
TICK_SECONDS = 0.01

# The errors that a request may get although it matches its schema.
RULES_BEYOND_THE_SCHEMA = {
    # Events, and strings with a syntax of their own. An invalid filter is recognized by its `span`.
    "cloud_event",
    "event",
    "event_syntax",
    "position",
    "timestamp",
    "topic",
    # The range of a duration, and the length of a name in bytes.
    "duration",
    "name",
    "out_of_range",
    # Rules that involve several fields, or earlier requests.
    "invalid_argument",
    "key_reused",
    "limit_filters",
    "no_filter",
    # A handshake, which is not an ordinary request.
    "no_websocket",
}

schemathesis.openapi.format("enroute-filter", strategies.sampled_from(FILTERS) | strategies.text())
schemathesis.openapi.format("enroute-position", strategies.sampled_from(POSITIONS) | strategies.text())
schemathesis.openapi.format("enroute-since", strategies.sampled_from(["0s", "90s", "2h", "7d"]))


@schemathesis.deserializer("application/x-ndjson")
def first_line(context: object, response: Response) -> object:
    return json.loads(response.content.strip().splitlines()[0])


class Ticker(threading.Thread):
    """Publishes events while a stream is open, because only an event can end it."""

    def __init__(self, base_url: str) -> None:
        super().__init__(daemon=True)
        self.url = f"{base_url.rstrip('/')}/v1/topics/tick"
        self.stopped = threading.Event()

    def run(self) -> None:
        while not self.stopped.wait(TICK_SECONDS):
            urllib.request.urlopen(self.url, b"1").close()


tickers: list[Ticker] = []


def shorten(options: object, name: str, short: str = "10ms") -> None:
    """Replaces a valid waiting time, which would only slow the test down."""
    if isinstance(options, dict) and isinstance(options.get(name), str) and DURATION.fullmatch(options[name]):
        options[name] = short


def end_after_one_tick(query: dict[str, Any]) -> None:
    for name, everything in [("filter", "TRUE"), ("topic", "#")]:
        values = query.get(name, [])
        query[name] = [*values, everything] if isinstance(values, list) else [values, everything]
    counts = query.get("count", [])
    last = (counts or [1])[-1] if isinstance(counts, list) else counts
    if last is None or re.fullmatch(r"\+?0*[1-9][0-9]*", str(last)):
        query["count"] = 1


def end_after_snapshot(query: dict[str, Any]) -> None:
    """Also shortens the wait for a table that does not exist, and leaves invalid values as they are."""
    flags = query.get("once", [])
    last = (flags or [""])[-1] if isinstance(flags, list) else flags
    if last is None or str(last).lower() in ("", "false", "0"):
        query["once"] = "true"
    if query.get("stale_after") in (None, []):
        query["stale_after"] = "1s"
    shorten(query, "stale_after", "1s")


@schemathesis.hook
def before_call(context: HookContext, case: Case, kwargs: dict[str, Any]) -> None:
    shorten(case.body, "wait")
    if case.operation.label == "POST /v1/requests":
        case.query.setdefault("timeout", "10ms")
        shorten(case.query, "timeout")
    if case.operation.path == "/v1/live":
        end_after_snapshot(case.query)
        # Most random requests would both name a table and define one.
        if case.meta is not None and case.meta.generation.mode.is_positive and case.query.get("key"):
            case.query.pop("table", None)
        if case.meta is not None and case.meta.generation.mode.is_positive and isinstance(case.body, dict):
            # A condition must not be both in the query and in the body.
            for name in case.body:
                case.query.pop(name, None)
    if case.operation.label in ("GET /v1/events", "POST /v1/subscribe"):
        end_after_one_tick(case.query)
        tickers.append(Ticker(case.operation.schema.get_base_url()))
        tickers[-1].start()


@schemathesis.hook
def after_call(context: HookContext, case: Case, response: Response) -> None:
    while tickers:
        tickers.pop().stopped.set()


@schemathesis.check
def valid_request_is_accepted(context: CheckContext, response: Response, case: Case) -> None:
    """Like `positive_data_acceptance`, but it tells errors apart by their kind, where that has only the status."""
    if case.meta is None or not case.meta.generation.mode.is_positive or response.status_code not in (400, 422):
        return
    # The errors of OTLP have no kind, and its own specification has the schema of a request.
    if case.operation.path == "/v1/logs":
        return
    problem = response.json()
    # The parameters that control how JSON is read do not apply to CloudEvents.
    is_misplaced = problem["kind"] == "unknown_parameter" and "cloudevents" in (case.media_type or "")
    if problem["kind"] not in RULES_BEYOND_THE_SCHEMA and "span" not in problem and not is_misplaced:
        raise AssertionError(f"a request that matches the schema was refused: {problem['detail']}")
