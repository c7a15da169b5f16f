"""A client and an embedded broker for Enroute, a content-based publish/subscribe system.

    import enroute_pubsub as enroute

    with enroute.connect("localhost:7440") as client:
        late = client.subscribe("dep_delay >= 60")
        client.publish({"flight": "UA1545", "dep_delay": 75})
        print(late.next().data)

`enroute_pubsub.aio` has the same API for asyncio.
"""

from . import _native, aio
from ._blocking import Client, Delivery, FilterSet, Hit, LiveQuery, Node, Publisher, Subscription, connect, node
from ._errors import (
    AccessDeniedError,
    ClosedError,
    EnrouteError,
    EventError,
    FilterError,
    ForkedError,
    IncompleteHistoryError,
    InvalidArgumentError,
    NodeError,
    NoRespondersError,
    RefusedError,
    TimedOutError,
    UnavailableError,
)
from ._filter import Filter
from ._filter_set import PutReport, ReplaceReport
from ._live import Change
from ._model import Connection, Event, Gap, Message, Receipt, Synced
from ._values import register_converter

__version__ = _native.VERSION

__all__ = [
    "AccessDeniedError",
    "Change",
    "Client",
    "ClosedError",
    "Connection",
    "Delivery",
    "EnrouteError",
    "Event",
    "EventError",
    "Filter",
    "FilterError",
    "FilterSet",
    "ForkedError",
    "Gap",
    "Hit",
    "IncompleteHistoryError",
    "InvalidArgumentError",
    "LiveQuery",
    "Message",
    "NoRespondersError",
    "Node",
    "NodeError",
    "Publisher",
    "PutReport",
    "Receipt",
    "RefusedError",
    "ReplaceReport",
    "Subscription",
    "Synced",
    "TimedOutError",
    "UnavailableError",
    "aio",
    "connect",
    "node",
    "register_converter",
]
