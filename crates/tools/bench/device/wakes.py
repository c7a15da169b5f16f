"""A site that stores readings while it is offline, and is connected for only five seconds at a time.

Its hub's disk is full for the middle third of the wakes.
"""

import contextlib
import json
import os
import re
import statistics
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from fleet import Fleet, Problem, Programs, Setup
from machine import MIB, Failure, mount, wait_for

AWAKE_SECONDS = 5
WAKES = 100
MIN_WAKES = 12
# The readings of each wake. The hub's rate limit lets several times as many through, so the site can catch up.
READINGS = 500
# The readings of all wakes are padded to five times the site's log, so it cannot hold a third of them.
TOTAL_LOG_BYTES = 50 * MIB
UNPADDED_LOG_BYTES = 300
IDLE_WAKES = 5
# An event that the backend does not subscribe to.
FILLER = json.dumps({"filler": "x" * 60_000}) + "\n"
# A line of `strace -y` for the sync of a segment.
COMMIT = re.compile(r"fdatasync\(\d+<[^>]*\.log>")


def play(stack: contextlib.ExitStack, directory: Path, programs: Programs, policy: str, count: int) -> "Outcome":
    site = SleepingSite(stack, directory, programs, count)
    site.fleet.set_policy(policy)
    third = count // 3
    before = [site.wake(READINGS) for _ in range(third)]
    site.fill_hub()
    during = [site.wake(READINGS) for _ in range(third)]
    site.ballast.unlink()
    after = [site.wake(READINGS) for _ in range(count - 2 * third)]
    idle = [site.wake(0) for _ in range(IDLE_WAKES)]
    site.fleet.start()
    return Outcome(site.fleet, policy, before, during, after, idle, lost=site.fleet.missing())


@dataclass
class Wake:
    # Whether the backend had the last reading of the earlier wakes when this one began.
    began_caught_up: bool
    has_refused: bool
    commits: int
    # Those of the connection and the stop. They do not depend on how many readings have shared a commit.
    online_commits: int
    # The site's problems at the end of the connection, by kind.
    problems: dict[str, Problem]

    @property
    def has_alarm(self) -> bool:
        return "events_evicted" in self.problems


class SleepingSite:
    def __init__(self, stack: contextlib.ExitStack, directory: Path, programs: Programs, wakes: int) -> None:
        self.trace = directory / "syncs.log"
        self.hub_partition = mount(stack, directory / "hub", 512 * MIB)
        self.ballast = self.hub_partition / "ballast"
        setup = Setup(
            disk="16MiB",
            site_partition=mount(stack, directory / "site", 16 * MIB),
            hub_partition=self.hub_partition,
            has_rate_limit=True,
            padding=max(0, TOTAL_LOG_BYTES // (wakes * READINGS) - UNPADDED_LOG_BYTES),
        )
        # With `-D`, the site remains the child process, and gets the signals.
        strace = ["strace", "-DfyA", "--seccomp-bpf", "--trace=fdatasync", f"--output={self.trace}"]
        self.fleet = Fleet(stack, directory, Programs(programs.hub, [*strace, *programs.site]), setup)

    def wake(self, readings: int) -> Wake:
        """Starts the site offline, offers it readings, connects it for a while, and stops it."""
        fleet = self.fleet
        began_caught_up = self.is_caught_up()
        at_start = self.commits()
        fleet.uplink.cut()
        fleet.start()
        has_refused = not fleet.offer(readings)
        # A stopping site would wait for the sensor to leave, and stay connected meanwhile.
        fleet.sensor.close()

        at_connection = self.commits()
        fleet.uplink.heal()
        wait_for("the site to dial", lambda: fleet.uplink.sockets)
        time.sleep(AWAKE_SECONDS)
        problems = fleet.problems()
        fleet.stop()
        at_end = self.commits()
        return Wake(
            began_caught_up=began_caught_up,
            has_refused=has_refused,
            commits=at_end - at_start,
            online_commits=at_end - at_connection,
            problems=problems,
        )

    def is_caught_up(self) -> bool:
        return all(number in self.fleet.backend.positions for number in self.fleet.acknowledged[-1:])

    def commits(self) -> int:
        return len(COMMIT.findall(self.trace.read_text())) if self.trace.exists() else 0

    def fill_hub(self) -> None:
        """Takes the free space, as another program might, and then the space that the hub's log has preallocated."""
        disk = os.statvfs(self.hub_partition)
        with self.ballast.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, disk.f_bavail * disk.f_frsize - MIB)
        wait_for("the hub to report its full disk", self.offer_fillers)

    def offer_fillers(self) -> bool:
        """Returns whether the hub is full afterwards. It can have room again just after a refusal."""
        operator = [self.fleet.broker, "--identity=clients/operator"]
        with contextlib.suppress(Failure):
            self.fleet.command("pub", "--durable", *operator, text=FILLER * 100)
        status = json.loads(self.fleet.command("status", "--json", *operator))
        return any(problem["kind"] == "disk_full" for problem in status["health"]["problems"])


@dataclass
class Outcome:
    fleet: Fleet
    policy: str
    # The wakes before, during and after the time in which the hub is full, and the later ones without readings.
    before: list[Wake]
    during: list[Wake]
    after: list[Wake]
    idle: list[Wake]
    lost: int

    def kept_up(self) -> list[Wake]:
        """The wakes with readings in which the hub had room, and had all earlier readings."""
        return [wake for wake in self.before + self.after if wake.began_caught_up]

    def held_back(self) -> list[Problem]:
        """The last problem of each kind that the site has reported while its hub was full."""
        problems = {kind: problem for wake in self.during for kind, problem in wake.problems.items()}
        return list(problems.values())

    def figures(self) -> dict[str, str]:
        wakes = self.before + self.during + self.after
        kept_up = self.kept_up()
        catch_up = next((str(index) for index, wake in enumerate(self.after) if wake.began_caught_up), "never")
        upload_commits = [wake.online_commits for wake in kept_up if not wake.has_refused]
        return {
            "acknowledged readings": f"{len(self.fleet.acknowledged):,}",
            "lost readings, each in a gap": f"{self.lost:,}",
            "wakes with a refusal": f"{sum(wake.has_refused for wake in wakes)}",
            "wakes with `events_evicted`": f"{sum(wake.has_alarm for wake in wakes)}",
            "wakes in which the hub keeps up": f"{len(kept_up)}",
            "of those, with a refusal or `events_evicted`": f"{sum(it.has_refused or it.has_alarm for it in kept_up)}",
            "wakes to catch up when the hub has room again": catch_up,
            "commits of an upload and the stop": spread(upload_commits),
            "commits of an idle wake, with the start and the stop": spread([wake.commits for wake in self.idle]),
            "peak of own memory, MiB": f"{self.fleet.peak_bytes() / MIB:.1f}",
        }

    def faults(self) -> Iterator[str]:
        if count := sum(wake.has_refused for wake in self.kept_up()):
            yield f"the site has refused readings in {count} wakes, although the hub kept up"
        if count := sum(wake.has_alarm for wake in self.kept_up()):
            yield f"the site has reported an eviction in {count} wakes, although the hub kept up"
        if not any(wake.began_caught_up for wake in self.after):
            yield "the site has not caught up after the hub had room again"
        if self.fleet.backend.repeats:
            yield f"{self.fleet.backend.repeats:,} readings are repeated"
        if self.fleet.peak_bytes() > 32 * MIB:
            yield "the site has exceeded its memory"
        if self.policy == "refuse":
            if self.lost or self.fleet.backend.gaps:
                yield f"{self.lost:,} acknowledged readings are lost, in {len(self.fleet.backend.gaps)} gaps"
            if not self.during[-1].has_refused:
                yield "the site has accepted readings while its hub was full, beyond the size of its log"
        elif not any(wake.has_alarm for wake in self.during):
            yield "the site has reported no eviction while its hub was full"


def spread(counts: list[int]) -> str:
    return f"{statistics.median_high(counts)} ({min(counts)} to {max(counts)})" if counts else ""
