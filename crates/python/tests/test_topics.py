"""MQTT topics, and the ages of events."""

from datetime import timedelta

import pytest
from conftest import WAIT

import enroute_pubsub as enroute


def test_a_message_keeps_its_payload_and_a_durable_one_has_an_age(client: enroute.Client) -> None:
    warm = client.subscribe(enroute.Filter.topic("home/+") & "value > 20")
    stored = client.durable("stored", enroute.Filter.topic("home/b"))
    client.publish("30", topic="away/a")
    for body in ("19", "21.5", b"22", 23, {"value": 24}):
        client.publish_nowait(body, topic="home/a")
    for payload in (b"21.5", b"22", b"23", b'{"value":24}'):
        message = warm.next(WAIT)
        assert (message.topic, message.payload, message.age) == ("home/a", payload, None)

    assert [client.publish(25, topic="home/b", idempotency_key="k").duplicate for _ in range(2)] == [False, True]
    for message in (warm.next(WAIT), stored.next(WAIT)):
        assert isinstance(message.age, timedelta)
        assert message.attributes["mqtt.qos"] == 1


def test_mistakes_are_reported(local: enroute.Node) -> None:
    assert "topic=" in local.publish({"topic": "van/command"}).warnings[0]
    assert local.publish({"topic": "news"}).warnings == []
    with pytest.raises(enroute.EnrouteError, match="wildcards"):
        local.publish("open", topic="van/#")
    with pytest.raises(enroute.EnrouteError, match="excludes payload"):
        local.publish({}, topic="van", payload=b"open")
    with pytest.raises(enroute.FilterError, match="last level"):
        enroute.Filter.topic("#/a")
