"""An embedded leaf that wakes, publishes and stops, and its log."""

import asyncio
import logging
import socket
import sys
import threading

import pytest
from conftest import WAIT, numbers, run

import enroute_pubsub as enroute


@pytest.fixture
def closed_port():
    """An address that refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


class Lines(logging.Handler):
    """Blocks in its first warning until it is released."""

    def __init__(self):
        super().__init__(logging.WARNING)
        self.lines, self.has_line, self.is_released = [], threading.Event(), threading.Event()

    def emit(self, record):
        self.lines.append((record.name, record.levelname, record.getMessage()))
        self.has_line.set()
        self.is_released.wait()


def test_a_confirmed_reading_is_at_the_hub(broker, client, tmp_path):
    client.create_durable("readings", "n > 0")
    with enroute.node(leaf=broker.address, data_dir=tmp_path / "leaf") as node:
        node.publish({"n": 1}, durable=True)
        node.publish_nowait({"n": 2}, durable=True)
        node.wait_uploaded(WAIT)
        assert client.durable_info("readings")["waiting"] == 2
        node.wait_uploaded(None)

    async def wake():
        async with enroute.aio.node(leaf=broker.address, data_dir=tmp_path / "leaf") as node:
            await node.publish({"n": 3}, durable=True)
            await node.wait_uploaded(WAIT)
            assert client.durable_info("readings")["waiting"] == 3

    asyncio.run(wake())


def test_a_site_starts_from_its_file_and_gets_an_earlier_command(broker, client, tmp_path):
    client.publish({"n": 1}, durable=True)
    file = tmp_path / "enroute.toml"
    file.write_text(f"leaf = ['{broker.address}']\ndata_dir = 'data'\ndata_dir_relative_to = 'file'\n")
    with enroute.node(config=file) as node:
        commands = node.durable("commands", "n > 0", since=3600)
        assert node.sync(WAIT) == enroute.Synced(waiting=1, delayed_sources=0)
        assert numbers(commands, 1) == [1]
    with pytest.raises(enroute.EnrouteError, match="cannot be combined"):
        enroute.node(config=file, name="van")


def test_a_stop_sends_the_events_of_its_run(broker, client, tmp_path):
    events = client.subscribe("n > 0")
    for n, mode in enumerate(["reliable", "durable", "reliable", "durable"], 1):
        with enroute.node(leaf=broker.address, data_dir=tmp_path / mode) as node:
            node.publish({"n": n}, **{mode: True})
        assert numbers(events, 1) == [n]


def test_a_failed_wait_names_its_cause(client, closed_port, tmp_path):
    with enroute.node(leaf=closed_port, data_dir=tmp_path / "leaf") as node:
        node.publish({"n": 1}, durable=True)
        with pytest.raises(enroute.TimedOutError, match="not connected to a hub") as raised:
            node.wait_uploaded(0.01)
        assert raised.value.code == "not_uploaded"
    with pytest.raises(enroute.InvalidArgumentError, match="core broker"):
        client.wait_uploaded()


def test_the_broker_logs_to_logging_and_does_not_wait_for_a_handler(closed_port, tmp_path):
    handler, logger = Lines(), logging.getLogger("enroute_pubsub")
    logger.addHandler(handler)
    try:
        with enroute.node(leaf=closed_port, data_dir=tmp_path / "leaf") as node:
            try:
                assert handler.has_line.wait(WAIT)
                # The start and the stop of a broker both log, while the handler still has the first line.
                other = threading.Thread(target=lambda: enroute.node().close(), daemon=True)
                other.start()
                other.join(WAIT)
                assert not other.is_alive()
                node.publish({"n": 1}, durable=True, timeout=WAIT)
            finally:
                handler.is_released.set()
    finally:
        logger.removeHandler(handler)
    name, level, text = handler.lines[0]
    assert (name, level) == ("enroute_pubsub.node", "WARNING")
    assert closed_port.split(":")[1] in text


def test_an_exit_does_not_wait_for_a_handler_that_is_stuck():
    program = """
import logging, threading, enroute_pubsub
is_stuck = threading.Event()
class Stuck(logging.Handler):
    def emit(self, record):
        is_stuck.set()
        threading.Event().wait()
logging.basicConfig(level="INFO", handlers=[Stuck()])
node = enroute_pubsub.node()
is_stuck.wait()
"""
    run(sys.executable, "-c", program)


def test_an_exit_closes_the_broker_and_logs_its_stop():
    program = "import logging, enroute_pubsub\nlogging.basicConfig(level='INFO')\nnode = enroute_pubsub.node()"
    assert "INFO:enroute_pubsub.node:broker node stopped" in run(sys.executable, "-c", program).stderr
