"""Measures a site from `enroute fleet add --memory 32MiB --disk 16MB`, which gets readings of 60 bytes by MQTT.

It needs Linux. `endure`, `damage` and `wakes` mount partitions, so run them in `unshare -rm`. They exit with 1 if the
site loses a reading without a gap, does not start, or exceeds its memory. `wakes` needs `strace`. It also fails if the
site loses a reading under `refuse`, or if it refuses readings or reports an eviction while its hub keeps up.
`wake-cost` creates a network device, so run it in `unshare -rn`. It needs `ip` and `openssl`.
"""

import argparse
import random
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor

import faults
import footprint
import wake_cost
import wakes
from faults import Row
from fleet import Fleet, Programs, Setup
from harness import positive, print_table, program, workplace
from machine import mount

POLICIES = ["refuse", "evict"]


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


def compare_wakes(options: argparse.Namespace) -> list[Row]:
    columns = {"": wake_cost.LABELS}
    programs = Programs(options.enroute, [options.site or options.enroute])
    for name, confirms in [("Enroute", False), ("with `wait-uploaded`", True)]:
        with workplace() as (stack, directory):
            columns[name] = wake_cost.measure(wake_cost.Site(stack, directory, programs, confirms), options.wakes)
    with workplace() as (stack, directory):
        columns["Mosquitto"] = wake_cost.measure(wake_cost.Bridge(stack, directory), options.wakes)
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


def play_wakes(options: argparse.Namespace) -> None:
    """Prints the figures even if the site has failed, because they explain the failure."""
    programs = Programs(options.enroute, [options.site or options.enroute])
    policies = [options.policy] if options.policy else POLICIES

    def play(policy: str) -> wakes.Outcome:
        with workplace() as (stack, directory):
            return wakes.play(stack, directory, programs, policy, options.wakes)

    with ThreadPoolExecutor() as pool:
        outcomes = dict(zip(policies, pool.map(play, policies), strict=True))
    columns = [outcome.figures() for outcome in outcomes.values()]
    rows = [[label, *(column[label] for column in columns)] for label in columns[0]]
    print_table([["", *(f"`{policy}`" for policy in policies)], *rows])
    for policy, outcome in outcomes.items():
        print(f"\nThe site's problems under `{policy}`, while its hub is full:")
        for problem in outcome.held_back():
            print(f"- {problem.kind}: {problem.cause}\n  remedy: {problem.remedy}")
    errors = [f"error: under `{policy}`, {fault}" for policy, outcome in outcomes.items() for fault in outcome.faults()]
    if errors:
        sys.exit("\n".join(errors))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    costs = commands.add_parser("compare", help="memory, wake-ups, CPU time and writes, beside Mosquitto and NATS")
    endure = commands.add_parser("endure", help="kills and outages, and finally an outage that exceeds the disk")
    damage = commands.add_parser("damage", help="flipped bits and zeroed pages in the log and the state files")
    sleep = commands.add_parser("wakes", help="connections of five seconds, a third of them to a full hub")
    wake = commands.add_parser("wake-cost", help="round trips and bytes of a wake with one reading, beside Mosquitto")
    for command in [costs, endure, damage, sleep, wake]:
        command.add_argument("--enroute", type=program, default="target/release/enroute", help="the program")
        command.add_argument("--site", type=program, help="the device build, for the site")
    for command in [costs, endure]:
        command.add_argument("--readings", type=positive, default=1_000_000)
    for command in [endure, damage]:
        command.add_argument("--seed", type=int, default=1)
        command.add_argument("--emulator", default="", help="runs the site, which then has no memory limit")
    costs.add_argument("--idle-seconds", type=positive, default=30)
    endure.add_argument("--policy", choices=POLICIES, default="evict")
    damage.add_argument("--places", type=positive, default=200)
    sleep.add_argument("--wakes", type=int, default=wakes.WAKES, help="fewer wakes have larger readings")
    sleep.add_argument("--policy", choices=POLICIES, help="only this one; by default, both run side by side")
    wake.add_argument("--wakes", type=positive, default=3, help="on each of the two links")
    options = parser.parse_args()
    if options.command == "compare":
        print_table(compare(options))
    elif options.command == "wake-cost":
        print_table(compare_wakes(options))
    elif options.command != "wakes":
        print_table(play_faults(options))
    elif options.wakes < wakes.MIN_WAKES:
        parser.error(f"--wakes must be at least {wakes.MIN_WAKES}, so that the readings of a wake fit into the log")
    elif not shutil.which("strace"):
        parser.error("`wakes` counts the site's commits with strace: install it")
    else:
        play_wakes(options)


if __name__ == "__main__":
    main()
