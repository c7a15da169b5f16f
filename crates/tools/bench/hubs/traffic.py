"""The rows that depend on the number of hubs."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from statistics import median

from messages import Messages
from meter import Meter
from network import HEARTBEAT_SECONDS, HUBS_PER_REGION, Network, poll

ROWS = ["readings", "restart", "failure"]
RESTARTS = 3

Figures = dict[str, str]


def measure(network: Network, rows: list[str], sites_per_hub: int, filters_per_hub: int, seconds: int) -> Figures:
    def begin(step: str) -> None:
        print(f"{time.strftime('%T')} {len(network.hubs)} hubs: {step}", file=sys.stderr)

    begin("sites and filters")
    messages = populate(network, sites_per_hub, filters_per_hub)
    meter = Meter(network.hubs)
    meter.settle()
    figures = {
        "sites": f"{len(network.sites):,}",
        "filters": f"{filters_per_hub * len(network.hubs):,}",
        "links between hubs": f"{meter.links:,}",
    }
    if "readings" in rows:
        begin("readings")
        figures |= readings(messages, meter, seconds)
    if "restart" in rows:
        begin("restart")
        figures |= restart(messages, meter)
    if "failure" in rows:
        begin("failure")
        figures |= failure(messages, meter, seconds)
    messages.check_once()
    return figures


def populate(network: Network, sites_per_hub: int, filters_per_hub: int) -> Messages:
    """Starts the sites, and exchanges a first reading and command with each."""
    messages = Messages(network)
    for hub in network.hubs[::HUBS_PER_REGION]:
        network.add_sites(hub.region, sites_per_hub * HUBS_PER_REGION)
    network.wait_until_online(messages.hub)
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(messages.connect, network.sites))
    for index, hub in enumerate(network.hubs):
        # No filter covers another, and no reading is hot enough to match one.
        numbers = range(index * filters_per_hub, (index + 1) * filters_per_hub)
        alerts = (divmod(number, len(network.sites)) for number in numbers)
        hub.put_filters(f"topic.l1 = 'site-{site}' AND fuel = {fuel} AND celsius > 100" for fuel, site in alerts)
    for site in network.sites:
        messages.send_reading(site)
        messages.send_command(site)
    messages.drain()
    return messages


def readings(messages: Messages, meter: Meter, seconds: int) -> Figures:
    """Counts everything from the first reading until the hubs are quiet again."""
    total = meter.total()
    crossed = meter.crossed()
    cpu = messages.network.cpu_seconds()
    with ThreadPoolExecutor() as pool:
        flow = pool.submit(messages.flow, seconds, has_commands=False)
        meter.wait_until(time.monotonic() + seconds)
    count = flow.result()
    messages.drain()
    meter.settle()
    return {
        "kB for a reading": f"{(meter.total() - total) / count / 1e3:,.1f}",
        "of those, between regions": f"{(meter.crossed() - crossed) / count / 1e3:,.1f}",
        "CPU ms for a reading": f"{(messages.network.cpu_seconds() - cpu) / count * 1e3:,.1f}",
    }


def restart(messages: Messages, meter: Meter) -> Figures:
    """Each restart has one heartbeat interval, with all its traffic. An idle interval follows for comparison."""
    network = messages.network
    site = network.sites[0]
    sent, cpu = [], []
    for has_restart in [True] * RESTARTS + [False]:
        end = time.monotonic() + HEARTBEAT_SECONDS
        sent_before = meter.total()
        cpu_before = network.cpu_seconds()
        if has_restart:
            site.stop()
            poll("the news of the stop", lambda: messages.hub.fleet()[site.name]["state"] != "online")
            site.start()
            messages.connect(site)
            network.wait_until_online(messages.hub)
        meter.wait_until(end - 2)
        meter.settle()
        sent.append(meter.total() - sent_before)
        cpu.append(network.cpu_seconds() - cpu_before)
    return {
        f"kB in {HEARTBEAT_SECONDS} s with one stop and start of a site": f"{median(sent[:-1]) / 1e3:,.0f}",
        "kB in that time when idle": f"{sent[-1] / 1e3:,.0f}",
        "CPU ms with the stop and start": f"{median(cpu[:-1]) * 1e3:,.0f}",
        "CPU ms when idle": f"{cpu[-1] * 1e3:,.0f}",
    }


def failure(messages: Messages, meter: Meter, seconds: int) -> Figures:
    """Kills a hub for the second third of a flow."""
    network = messages.network
    fleet = messages.hub.fleet()
    # The first hub of each region has its sites. The archives are copied through the hubs with the lowest ids.
    victim = min(network.hubs[::HUBS_PER_REGION], key=lambda hub: str(fleet[hub.name]["id"]))
    earlier = len(messages.sent)
    with ThreadPoolExecutor() as pool:
        flow = pool.submit(messages.flow, seconds, has_commands=True)
        time.sleep(seconds / 3)
        victim.process.kill()
        victim.process.wait()
        time.sleep(seconds / 3)
        victim.start()
    count = flow.result()
    network.wait_until_online(victim)
    messages.drain()
    # A repetition could still follow.
    meter.wait_until(time.monotonic() + HEARTBEAT_SECONDS)
    meter.settle()
    messages.check_once()
    commands = len(messages.sent) - earlier - count
    return {"readings; commands that arrive once while a hub is killed": f"all {count:,}; {commands:,}"}
