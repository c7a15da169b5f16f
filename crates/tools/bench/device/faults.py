"""A site under the faults of a device. Each function yields the rows of its table, or raises `Failure`."""

import random
import threading
from collections.abc import Iterator
from pathlib import Path

from fleet import Fleet
from machine import MIB, Failure, wait_for

Row = list[str]

PAGE = 4_096
# The readings of an outage that fits into the site's log, and of one that does not.
SHORT_OUTAGE = 15_000
LONG_OUTAGE = 50_000


def kill_under_traffic(fleet: Fleet, draw: random.Random) -> None:
    killer = threading.Timer(draw.uniform(0, 0.2), fleet.kill)
    killer.start()
    fleet.offer(2_000)
    killer.join()
    fleet.start()


def await_room(fleet: Fleet, policy: str) -> None:
    """A site keeps its backlog for 30 s after a catch-up, and the sensor can fill the log in less time."""
    if policy != "refuse":
        raise Failure(f"the site has refused a reading after {len(fleet.acknowledged):,}")
    fleet.uplink.heal()
    wait_for("room for new readings", fleet.has_room)


def endure(fleet: Fleet, draw: random.Random, readings: int, policy: str) -> Iterator[Row]:
    """Kills and short outages must lose nothing. A long outage must end as the retention policy says."""
    fleet.set_policy(policy)
    fleet.start()
    outages = refusals = 0
    while len(fleet.acknowledged) < readings:
        is_cut, is_killed = draw.random() < 0.3, draw.random() < 0.3
        if is_cut:
            fleet.uplink.cut()
            outages += 1
        if not fleet.offer(draw.randrange(1, min(SHORT_OUTAGE, readings // 8 + 2))):
            refusals += 1
            await_room(fleet, policy)
        if is_killed:
            kill_under_traffic(fleet, draw)
        fleet.uplink.heal()
        fleet.drain()
    if (missing := fleet.missing()) or fleet.backend.gaps or fleet.backend.repeats:
        raise Failure(f"{missing} readings are lost, {fleet.backend.repeats} repeated, in gaps {fleet.backend.gaps}")
    yield ["readings, all delivered once", f"{len(fleet.acknowledged):,}"]
    yield ["kills and outages", f"{len(fleet.runs) - 1} and {outages}"]
    yield ["refusals", f"{refusals}"]

    before = len(fleet.acknowledged)
    fleet.uplink.cut()
    has_refused = not fleet.offer(LONG_OUTAGE)
    accepted = len(fleet.acknowledged) - before
    fleet.kill()
    fleet.start()
    fleet.uplink.heal()
    fleet.drain()
    wait_for("room for new readings", fleet.has_room)
    missing = fleet.missing()
    outcome = f"{accepted:,} accepted, {missing:,} of them in a gap"
    if (has_refused, missing > 0) != (policy == "refuse", policy == "evict"):
        raise Failure(f"a long outage does not follow the policy {policy}: {outcome}")
    yield [f"an outage of {LONG_OUTAGE:,} readings", outcome]


def peak_memory(fleet: Fleet) -> Row:
    peak = fleet.peak_bytes() / MIB
    if peak > 32:
        raise Failure(f"the site has used {peak:.1f} MiB of its own memory")
    return ["peak of own memory, with all starts", f"{peak:.1f} MiB"]


def damage_file(file: Path, draw: random.Random) -> str:
    """Flips a bit or zeroes a page, often near the start or the end of the content. Returns a description."""
    content = bytearray(file.read_bytes())
    used = range(len(content.rstrip(b"\0")) or len(content))
    offset = draw.choice(draw.choice([used, used, used[:500], used[-500:]]))
    if is_bit := draw.random() < 0.5:
        content[offset] ^= 1 << draw.randrange(8)
    else:
        page = slice(offset // PAGE * PAGE, (offset // PAGE + 1) * PAGE)
        content[page] = bytes(len(content[page]))
    file.write_bytes(content)
    return f"{'a flipped bit' if is_bit else 'a zeroed page'} at byte {offset} of {len(used)} in {file.name}"


def damage(fleet: Fleet, draw: random.Random, places: int) -> Iterator[Row]:
    """The site stops with a backlog, and one of its files is damaged. It must start, and report what it has lost."""
    data = fleet.config.with_name("data")
    fleet.start()
    fleet.command("fleet", "add", "stolen")
    fleet.command("pub", fleet.broker, "--identity=clients/operator", text=fleet.command("network", "revoke", "stolen"))
    wait_for("the revocation at the site", (data / "revocations").exists)
    for _ in range(places):
        fleet.uplink.cut()
        fleet.publish(draw.choice([1, 30, 300, 4_000]))
        draw.choice([fleet.site.kill, fleet.site.terminate])()
        fleet.site.wait()
        segments = sorted(data.glob("log/*.log"))
        state = [it for it in sorted(data.iterdir()) if it.is_file() and it.name not in ("identity.key", "lock")]
        kinds = [segments, segments[-2:], segments[-1:], state, state + sorted(data.glob("log.summaries/*"))]
        place = damage_file(draw.choice([it for it in draw.choice(kinds) if it.stat().st_size]), draw)
        fleet.uplink.heal()
        try:
            fleet.start()
            fleet.publish(1)
            fleet.missing()
        except Failure as failure:
            raise Failure(f"start {len(fleet.runs) - 1}, after {place}: {failure}") from None
    yield ["starts after damage", f"{len(fleet.runs) - 1}"]
    yield ["acknowledged readings", f"{len(fleet.acknowledged):,}"]
    yield ["lost readings, each in a gap", f"{fleet.missing():,}"]
    yield ["repeated readings", f"{fleet.backend.repeats:,}"]
