"""Reconnecting, credentials, TLS and embedded brokers."""

import asyncio
import os
import shutil
import ssl

import pytest
from conftest import PROGRAM, WAIT, numbers, run

import enroute_pubsub as enroute


def test_an_unreachable_broker_is_a_connection_error_unless_the_client_retries(broker):
    broker.kill()
    with pytest.raises(ConnectionError, match="enroute run"):
        enroute.connect(broker.address)
    with enroute.connect(broker.address, retry_initial_connect=True, offline_buffer=10) as client:
        subscription = client.subscribe("TRUE")
        client.publish_nowait({"n": 1})
        assert (client.connection.state, subscription.confirmed) == ("connecting", False)
        assert broker.start()
        assert numbers(subscription, 1) == [1]


def test_a_killed_broker_ends_the_loop_with_an_error_without_reconnect(broker):
    with enroute.connect(broker.address, reconnect=False) as client:
        subscription = client.subscribe("TRUE")
        broker.kill()
        with pytest.raises(enroute.UnavailableError):
            list(subscription)
        assert client.connection.last_error


def test_a_client_fails_over_and_finds_the_home_of_a_durable_subscription(start_broker):
    dead, home = start_broker(), start_broker()
    dead.kill()
    with enroute.connect(home.address) as creator:
        creator.create_durable("orders", "TRUE")
        creator.publish({"n": 1}, durable=True)
    with enroute.node(listen="127.0.0.1:0", peers=home.address) as node:
        node.wait_joined(1, WAIT)
        with enroute.connect([dead.address, *node.addresses], name="shipping") as client:
            assert "shipping" in str(client.status())
            orders = client.durable("orders")
            with orders.next(WAIT) as order:
                assert order.data == {"n": 1}
    with enroute.connect(home.address) as inspector:
        assert inspector.durable_info("orders")["waiting"] == 0


def test_a_closed_network_admits_only_an_invited_identity(start_broker, tmp_path):
    def invite(*arguments):
        return run(PROGRAM, "invite", "--data-dir", *arguments, cwd=tmp_path).stdout

    run(PROGRAM, "network", "init", cwd=tmp_path)
    options = ["--invitation", invite("hub").strip(), "--require-client-invitation"]
    hub = start_broker(*options, directory=tmp_path / "hub")
    with pytest.raises(PermissionError, match="invitation="):
        enroute.connect(hub.address)
    with pytest.raises(ValueError, match="enroute key"):
        enroute.connect(hub.address, identity=tmp_path)

    invitation = invite("meter", "--role", "client", "--publish", "site = 'north'", "--subscribe", "*")
    beside_key = tmp_path / "meter" / "identity.invitation"
    beside_key.write_text(invitation)
    enroute.connect(hub.address, identity=tmp_path / "meter").close()
    beside_key.write_text("The argument has precedence.")
    with pytest.raises(PermissionError, match=r"identity\.invitation"):
        enroute.connect(hub.address, identity=tmp_path / "meter")
    with enroute.connect(hub.address, identity=tmp_path / "meter", invitation=f"\ufeff{invitation}") as client:
        client.publish({"site": "north"})
        with pytest.raises(enroute.AccessDeniedError):
            client.publish({"site": "south"})


def test_an_embedded_publisher_is_warned_of_events_outside_its_invitation(tmp_path, caplog):
    run(PROGRAM, "network", "init", cwd=tmp_path)
    rights = ["--publish", "site = 'north'", "--subscribe", "*"]
    invitation = run(PROGRAM, "invite", "--data-dir", "van", *rights, cwd=tmp_path).stdout
    with enroute.node(data_dir=tmp_path / "van", invitation=invitation.strip()) as node:
        assert node.publish({"site": "north"}).warnings == []
        (warning,) = node.publish({"site": "south"}).warnings
    assert "can never leave" in warning
    assert warning in caplog.text


def test_a_private_ca_is_trusted_only_with_ca_file(tmp_path):
    if not shutil.which("openssl"):
        (pytest.fail if "ENROUTE_REQUIRE_TOOLS" in os.environ else pytest.skip)("openssl is missing")
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    run(*f"{new} -subj /CN=ca -keyout ca.key -out ca.pem".split(), cwd=tmp_path)
    extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    run(*f"{new} -subj /CN=hub -CA ca.pem -CAkey ca.key {extensions} -keyout key -out cert".split(), cwd=tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "cert", tmp_path / "key")

    async def copy(reader, writer):
        try:
            while data := await reader.read(65536):
                writer.write(data)
        finally:
            writer.close()

    async def main():
        async with enroute.aio.node(listen="ws://127.0.0.1:0", open_network=True) as node:

            async def proxy(reader, writer):
                upstream = await asyncio.open_connection("127.0.0.1", int(node.addresses[0].split("/")[4]))
                await asyncio.gather(copy(reader, upstream[1]), copy(upstream[0], writer), return_exceptions=True)

            server = await asyncio.start_server(proxy, "127.0.0.1", 0, ssl=context)
            url = f"wss://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
            with pytest.raises(enroute.UnavailableError, match="certificate"):
                await enroute.aio.connect(url)
            async with enroute.aio.connect(url, ca_file=tmp_path / "ca.pem") as client:
                assert (await client.publish({})).id
            server.close()

    asyncio.run(main())


def test_an_embedded_broker_keeps_its_identity_and_events_and_releases_its_directory(tmp_path):
    with enroute.node(data_dir=tmp_path / "Köln", retention_age="1h") as first:
        first.create_durable("orders", "TRUE")
        first.publish_nowait({"n": 1}, durable=True)
        with pytest.raises(enroute.NodeError, match="in use"):
            enroute.node(data_dir=tmp_path / "Köln")
    with enroute.node(data_dir=tmp_path / "Köln") as second:
        assert (second.peer_id, numbers(second.durable("orders"), 1)) == (first.peer_id, [1])


def test_an_embedded_broker_applies_access_rules_to_other_clients(tmp_path):
    rules = tmp_path / "access.toml"
    rules.write_text('[[access.rule]]\nname = "small"\nwho = ["*"]\npublish = "n < 5"\n')
    with enroute.node(listen="127.0.0.1:0", access_file=rules) as node, enroute.connect(node.addresses) as client:
        node.publish({"n": 5})
        client.publish({"n": 4})
        with pytest.raises(enroute.AccessDeniedError):
            client.publish({"n": 5})
