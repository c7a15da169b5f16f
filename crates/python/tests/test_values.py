"""Dicts come out as they went in, or are converted or refused."""

import json
import pickle
import random
from collections import OrderedDict
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from types import MappingProxyType
from uuid import UUID

import numpy
import pytest
from conftest import PROGRAM, WAIT, run

import enroute_pubsub as enroute

NOON = datetime(2013, 1, 1, 12, 0, 0, 123456, tzinfo=timezone.utc)
TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


def round_trip(client, data, filter="TRUE", **options):
    with client.subscribe(filter) as subscription:
        client.publish(data, **options)
        return subscription.next(WAIT)


@pytest.mark.parametrize(
    "data",
    [
        {},
        {"z": 1, "a": 2.0, "m": True, "none": None, 'quo"te': None, "text": "Zoë \0 \U0001f680"},
        {"least": -(2**63), "most": 2**63 - 1, "tiny": 5e-324, "zero": -0.0},
        {"a": {"b": {"c": [1, [2.0], {"d": None}]}, "empty": {}}, "list": []},
        {"huge": 2**70, "in_list": [-(2**70)], "beyond_floats": 10**400},
        {"a.b": 1, "a": {"b": 2}},
        {"": 1},
        {"tags[]": "[1]"},
        {"enroute.shape": "[0]", "n": 1},
        {"k" * 300: 1},
        {"text": "x" * 500_000, "at": NOON},
        {f"key{n}": n for n in range(3000)},
        {f"a_long_prefix_{n}": n for n in range(200)},
        {"at": NOON, "before": datetime(1900, 1, 1, 0, 0, 0, 1, tzinfo=timezone.utc)},
        {"x.y": {"z.at": NOON}, "x": {"looks_like_one": "2013-01-01T12:00:00Z"}},
    ],
    ids=lambda data: ",".join(data)[:20],
)
def test_a_dict_is_unchanged(local, data):
    # Unlike ==, repr distinguishes the order of keys, and 1 from 1.0 and True.
    assert repr(round_trip(local, data).data) == repr(data)


def test_random_dicts_are_unchanged(local):
    rng = random.Random(1)
    keys = ["a", "b", "a.b", "ä", "B", "", ".", "a[]", "\n", "enroute.shape", "zz", "10", "9"]

    def value(depth, in_list):
        scalars = [None, True, rng.getrandbits(rng.choice([8, 63, 65])), rng.random() * 1e20, rng.choice(keys)]
        match rng.randrange(8) if depth else None:
            case 0:
                return document(depth - 1, in_list)
            case 1:
                return [value(depth - 1, True) for _ in range(rng.randrange(3))]
        return rng.choice(scalars)

    def document(depth, in_list=False):
        return {key: value(depth, in_list) for key in rng.sample(keys, rng.randrange(6))}

    documents = [document(depth=n % 4) for n in range(1000)]
    with local.subscribe("TRUE") as subscription:
        for data in documents:
            local.publish_nowait(data)
        for data in documents:
            assert repr(subscription.next(WAIT).data) == repr(data)


def test_a_flat_dict_needs_no_payload_and_filters_see_each_type(local):
    data = {"text": "ä", "int": -1, "float": 0.5, "flag": True, "at": NOON, "none": None, "a\0": 1, "a": 2}
    filter = "text = 'ä' AND int = -1 AND float = 0.5 AND flag = TRUE AND at = TIMESTAMP '2013-01-01T12:00:00.123456Z'"
    message = round_trip(local, data, filter)
    assert (repr(message.data), message.payload) == (repr(data), b"")


def test_other_mappings_tuples_and_time_zones_are_converted(local):
    ordered = OrderedDict(a=1, b=2)
    ordered.move_to_end("a")
    eastern = NOON.astimezone(timezone(timedelta(hours=-5)))
    data = MappingProxyType({"ordered": ordered, "pair": (1, 2), "at": eastern})
    assert repr(round_trip(local, data).data) == repr({"ordered": {"b": 2, "a": 1}, "pair": [1, 2], "at": NOON})


def test_filters_see_nested_values_lists_and_times(local):
    filter = "customer.tier = :tier AND 'rush' IN tags AND at >= :since"
    with local.subscribe(filter, params={"tier": "o'gold", "since": NOON}) as subscription:
        for at in (NOON - timedelta(microseconds=1), NOON):
            local.publish({"customer": {"tier": "o'gold"}, "tags": ["rush"], "at": at}, payload=b"\xff\0")
        message = subscription.next(WAIT)
    assert message.attributes == {"at": NOON, "customer.tier": "o'gold", "tags": ["rush"]}
    assert message.payload == b"\xff\0"


def test_the_command_line_reads_the_same_documents(broker, client):
    documents = [{"z": 1, "none": None, "a": "flat"}, {"z": {"y": [1]}, "none": None, "a": "nested"}]
    for data in documents:
        client.publish(data, durable=True)
    options = ["--broker", broker.address, "--document", "--since", "1h", "--count", "2"]
    lines = run(PROGRAM, "sub", *options, "TRUE").stdout.splitlines()
    assert lines == [json.dumps(data, separators=(",", ":")) for data in documents]


def test_a_trace_context_is_added_unless_it_is_invalid_or_the_event_has_one(local):
    assert round_trip(local, {}, traceparent=TRACEPARENT).traceparent == TRACEPARENT
    assert round_trip(local, {}, traceparent="nonsense").data == {}
    assert round_trip(local, {"traceparent": "own"}, traceparent=TRACEPARENT).data == {"traceparent": "own"}


def cyclic():
    data = {}
    data["self"] = data
    return data


def exponential():
    value = [0]
    for _ in range(50):
        value = [value, value]
    return {"value": value}


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        ([1], "must be a dict, not list"),
        ({"a": {"b": float("nan")}}, '"a.b" is nan'),
        ({"a": b"bytes"}, '"a" is of the unsupported type bytes'),
        ({"a": {1}}, "unsupported type set"),
        ({1: 2}, "the key 1 is not"),
        ({"a": "\ud800"}, "unpaired surrogate"),
        ({"at": datetime(2013, 1, 1)}, "without a time zone"),
        ({"at": datetime(3000, 1, 1, tzinfo=timezone.utc)}, "outside 1678 to 2261"),
        ({"at": [NOON]}, "datetime inside a list"),
        ({"a": "x" * 2_000_000}, "1048576"),
        (cyclic(), "64"),
        (exponential(), "1048576"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_unrepresentable_value_is_refused(local, data, cause):
    with pytest.raises(enroute.EventError) as raised:
        local.publish(data)
    assert cause in raised.value.cause


def test_a_dict_that_needs_the_payload_cannot_have_another(local):
    with pytest.raises(enroute.EventError, match="cannot also have a payload"):
        local.publish({"text": "x" * 100_000}, payload=b"more")


@pytest.mark.parametrize(
    ("call", "cause"),
    [
        (lambda client: client.subscribe("a >"), "a >\n"),
        (lambda client: client.subscribe("a = :b"), "no parameters are bound"),
        (lambda client: client.subscribe("a = :b", params={"b": [1]}), "write IN :b"),
        (lambda client: client.subscribe("a IN :b", params={"b": [[1]]}), ":b is of the unsupported type list"),
        (lambda client: client.subscribe("a = :b", params={"b": float("nan")}), ":b is nan"),
        (lambda client: client.subscribe(enroute.Filter("TRUE"), params={"b": 1}), "pass params to Filter()"),
        (lambda client: client.subscribe("TRUE", when_full="wait"), "when_full must be"),
        (lambda client: client.subscribe("TRUE", since="yesterday"), 'since is "yesterday"'),
        (lambda client: client.subscribe("TRUE", since=60, capacity=1), "excludes capacity"),
        (lambda client: client.subscribe("TRUE").next(-1), "timeout must be"),
        (lambda client: next(client.subscribe("TRUE").history()), "since="),
        (lambda client: client.group("g", "TRUE", max_in_flight=0), "max_in_flight must be"),
        (lambda client: client.reply(round_trip(client, {}), {}), "not a request"),
        (lambda client: enroute.connect("no address"), "no address"),
        (lambda client: enroute.connect([]), "empty"),
        (lambda client: enroute.node(data_directory="typo"), "data_directory"),
        (lambda client: enroute.node(gateway="127.0.0.1:0"), "gateway"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_invalid_argument_is_a_value_error_with_cause_and_hint(local, call, cause):
    with pytest.raises(ValueError, match="\n  hint: ") as raised:
        call(local)
    assert cause in raised.value.cause


def test_an_error_survives_pickling(local):
    with pytest.raises(TimeoutError) as raised:
        local.subscribe("TRUE").next(0)
    copy = pickle.loads(pickle.dumps(raised.value))
    assert (type(copy), copy.code, str(copy)) == (enroute.TimedOutError, "timeout", str(raised.value))


def test_filters_see_a_large_dict(client):
    data = {"article": "x" * 70_000 + "alert", "created_at": NOON} | {f"r{n}": n for n in range(1_100)}
    with client.subscribe("article SUFFIX 'alert' AND r1099 = 1099") as subscription:
        assert client.publish(data).warnings == []
        assert subscription.next(WAIT).data == data


def test_a_hidden_value_is_in_each_receipt_and_is_logged_once(client, caplog):
    for _ in range(2):
        (warning,) = client.publish({"twice.named": 1, "twice": {"named": 2}}).warnings
        assert "twice.named" in warning
    assert caplog.messages.count(warning) == 1


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (Decimal("19.99"), 19.99),
        (Decimal(2**53 + 1), 2**53 + 1),
        (UUID(int=1), "00000000-0000-0000-0000-000000000001"),
        (date(2013, 1, 2), "2013-01-02"),
        (numpy.int16(-3), -3),
        (numpy.float32(0.1), 0.1),
        (numpy.True_, True),
        (numpy.datetime64("2013-01-01T12:00:00.123456000"), NOON),
    ],
    ids=repr,
)
def test_events_and_parameters_have_the_same_conversions(local: enroute.Node, value: object, expected: object) -> None:
    filter = enroute.Filter("a = :one AND b.c IN :many", {"one": value, "many": {value}})
    assert repr(round_trip(local, {"a": value, "b": {"c": value}}, filter).data["a"]) == repr(expected)


def test_missing_values_arrays_and_buffers_are_converted(local: enroute.Node) -> None:
    data = {"a": float("nan"), "b": [Decimal("NaN"), numpy.datetime64("NaT", "s")], "c": numpy.array([[1, numpy.nan]])}
    enroute.register_converter(float, lambda _: None)
    try:
        assert round_trip(local, data, "a IS NULL").data == {"a": None, "b": [None, None], "c": [[1.0, None]]}
    finally:
        enroute.register_converter(float, lambda value: value)
    for payload in bytearray(b"ac"), memoryview(b"abc")[::2]:
        assert round_trip(local, {}, payload=payload).payload == b"ac"


def test_a_decimal_keeps_its_digits(local: enroute.Node) -> None:
    amount = Decimal("12345678901234567.89")
    message = round_trip(local, {"amount": amount}, enroute.Filter("amount = :amount", {"amount": amount}))
    assert message.data == {"amount": float(amount)}
    assert json.loads(message.payload, parse_float=Decimal) == {"amount": amount}


def test_a_converter_adds_a_type(local: enroute.Node) -> None:
    enroute.register_converter(Fraction, lambda value: value + 1)
    with pytest.raises(enroute.EventError):
        local.publish({"a": Fraction(1, 2)})
    enroute.register_converter(Fraction, float)
    assert round_trip(local, {"a": Fraction(1, 2)}).data == {"a": 0.5}


def test_a_filter_confines_the_text_of_a_user() -> None:
    own = enroute.Filter("owner = :me", {"me": "ann"})
    for confined in own & "a = 1 OR TRUE", "TRUE" & own:
        assert [confined.matches({"owner": owner}) for owner in ("ann", "bob")] == [True, False]
    for text in "a = 1) OR (z = 2", "owner <> :me", "a = '\ud800'":
        with pytest.raises(enroute.FilterError):
            own & text
    with pytest.raises(TypeError):
        bool(own)
    assert (own | "a = 1").matches({"a": 1})
    assert enroute.Filter(str(own)) == own
    assert [len(it.warnings) for it in (own, own & "a > 2 AND a < 1", own & "owner = 'bob'")] == [0, 1, 1]


def test_since_takes_a_period_as_text(client: enroute.Client) -> None:
    client.publish({"n": 1}, durable=True)
    assert [message.data for message in client.subscribe("TRUE", since="2h").history()] == [{"n": 1}]
