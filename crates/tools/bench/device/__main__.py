"""Measures a site from `enroute fleet add --memory 32MiB --disk 16MB`, which gets readings of 60 bytes by MQTT.

It needs Linux. `endure` and `damage` mount a partition of 16 MB, so run them in `unshare -rm`. They exit with 1 if the
site loses a reading without a gap, does not start, or exceeds its memory.
"""

import argparse
import contextlib
import random
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import faults
import footprint
from faults import Row
from fleet import Fleet, Programs, Setup
from machine import Failure, mount


@contextlib.contextmanager
def workplace() -> Iterator[tuple[contextlib.ExitStack, Path]]:
    """Yields a stack for processes, and a directory that remains after a failure."""
    directory = Path(tempfile.mkdtemp(prefix="enroute-device-"))
    try:
        with contextlib.ExitStack() as stack:
            yield stack, directory
    except Failure as failure:
        sys.exit(f"error: {failure}\nThe logs are in {directory}.")
    shutil.rmtree(directory)


def compare(options: argparse.Namespace) -> list[Row]:
    columns = {"": footprint.LABELS}
    for name, site in [("Enroute", options.enroute), ("device build", options.site)]:
        if site:
            with workplace() as (stack, directory):
                fleet = Fleet(stack, directory, Programs(options.enroute, [site]), Setup())
                fleet.start()
                columns[name] = footprint.measure(fleet, options.readings, options.idle_seconds)
    for name, system in [("Mosquitto", footprint.Mosquitto), ("NATS", footprint.Nats)]:
        with workplace() as (stack, directory):
            columns[name] = footprint.measure(system(stack, directory), options.readings, options.idle_seconds)
    return [list(columns), *map(list, zip(*columns.values(), strict=True))]


def play_faults(options: argparse.Namespace) -> list[Row]:
    with workplace() as (stack, directory):
        draw = random.Random(options.seed)
        setup = Setup(site_partition=mount(stack, directory / "partition", 16_000_000))
        site = [*options.emulator.split(), options.site or options.enroute]
        fleet = Fleet(stack, directory, Programs(options.enroute, site), setup)
        if options.emulator:
            # The emulator's own memory would exceed the limit.
            fleet.config.write_text(fleet.config.read_text().replace("\nmemory_limit", "\n# memory_limit"))
        if options.command == "endure":
            rows = list(faults.endure(fleet, draw, options.readings, options.policy))
        else:
            rows = list(faults.damage(fleet, draw, options.places))
        return [["", "Enroute"], *rows, *([] if options.emulator else [faults.peak_memory(fleet)])]


def program(path: str) -> str:
    if not Path(path).is_file():
        raise argparse.ArgumentTypeError(f"{path} does not exist")
    return str(Path(path).resolve())


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    costs = commands.add_parser("compare", help="memory, wake-ups, CPU time and writes, beside Mosquitto and NATS")
    endure = commands.add_parser("endure", help="kills and outages, and finally an outage that exceeds the disk")
    damage = commands.add_parser("damage", help="flipped bits and zeroed pages in the log and the state files")
    for command in [costs, endure, damage]:
        command.add_argument("--enroute", type=program, default="target/release/enroute", help="the program")
        command.add_argument("--site", type=program, help="the device build, for the site")
    for command in [costs, endure]:
        command.add_argument("--readings", type=positive, default=1_000_000)
    for command in [endure, damage]:
        command.add_argument("--seed", type=int, default=1)
        command.add_argument("--emulator", default="", help="runs the site, which then has no memory limit")
    costs.add_argument("--idle-seconds", type=positive, default=30)
    endure.add_argument("--policy", choices=["evict", "refuse"], default="evict")
    damage.add_argument("--places", type=positive, default=200)
    options = parser.parse_args()
    heading, *rows = compare(options) if options.command == "compare" else play_faults(options)
    for row in [heading, ["---", *["---:"] * len(heading[1:])], *rows]:
        print(f"| {' | '.join(row)} |")


if __name__ == "__main__":
    main()
