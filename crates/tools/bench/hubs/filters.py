"""The rows about the filters that a hub keeps for another one."""

import subprocess
import time
from collections.abc import Iterator

from machine import wait_for
from messages import Messages
from network import Hub, Network, poll

WAKES = 3


def alerts(count: int) -> Iterator[str]:
    return (f"city = 'Oslo' AND item = {n} AND price < {n % 90}" for n in range(count))


def wait_until_idle(hub: Hub) -> None:
    def is_idle() -> bool:
        before = hub.process.cpu_seconds()
        time.sleep(2)
        return hub.process.cpu_seconds() - before < 0.04

    wait_for(f"{hub.name} to become idle", is_idle)


def foreign(network: Network, count: int) -> dict[str, str]:
    hub, other = network.hubs
    options = ["--advertise=city = 'Bergen'", *hub.options("backend")]
    publisher = network.client("pub", *options, stdin=subprocess.PIPE)
    wait_for("the advertisement", lambda: "advertised" in publisher.log.read_text())
    other.put_filters(alerts(count))
    # An event for a later subscription shows that the hub has received what it needs.
    reader = network.client("sub", "city = 'Bergen'", "--count=1", *other.options("backend"))
    wait_for("the subscription", lambda: "subscribed" in reader.log.read_text())
    assert publisher.stdin
    publisher.stdin.write(b'{"city":"Bergen"}\n')
    publisher.stdin.flush()
    wait_for("the event", lambda: reader.poll() == 0)
    wait_until_idle(hub)
    return {f"filters that it holds, beside {count:,} that its publisher excludes": f"{hub.remote_filters():,}"}


def memory(network: Network, count: int) -> dict[str, str]:
    """The CPU time of a whole wake is an upper bound for the time in which the hub answers nothing."""
    hub, other = network.hubs
    messages = Messages(network)
    network.add_sites(hub.region, 1)
    site = network.sites[0]

    def report() -> None:
        messages.connect(site)
        messages.send_reading(site)
        messages.drain()
        wait_until_idle(hub)

    report()
    before = hub.process.own_bytes()
    other.put_filters(alerts(count))
    poll("the filters", lambda: hub.remote_filters() >= count)
    report()
    growth = hub.process.own_bytes() - before
    stops, wakes = [], []
    for _ in range(WAKES):
        awake = hub.process.cpu_seconds()
        site.stop()
        wait_until_idle(hub)
        asleep = hub.process.cpu_seconds()
        site.start()
        report()
        stops.append(asleep - awake)
        wakes.append(hub.process.cpu_seconds() - asleep)
    messages.check_once()
    return {
        f"bytes for each of {count:,} remote filters, with a metered site": f"{growth / count:,.0f}",
        f"CPU ms for a wake of that site, the most of {WAKES}": f"{max(wakes) * 1e3:,.0f}",
        "the same for its stop": f"{max(stops) * 1e3:,.0f}",
    }
