"""Measures closed fleets of real hubs in regions of two, which `enroute fleet` sets up. It needs Linux and `ss`.

These rows have one column for each number of hubs. Their bytes are the uncompressed TCP payload between all hubs.

  readings  the cost of a reading, while all sites together publish 167 a second
  restart   the cost of one stop and start of a site
  failure   readings and commands flow while a hub is killed and restarted

These rows use two hubs, and have a table of their own:

  foreign   the filters that a hub holds although its only publisher's advertisement excludes them
  memory    the memory for another hub's filters at a hub with a metered site, and the CPU time for that site's wake

The exit code is 1 unless every reading and every command arrives exactly once.
"""

import argparse
import shutil
import signal
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "device"))

import filters
import traffic
from harness import positive, print_table, program, workplace
from network import Network

ROWS = [*traffic.ROWS, "foreign", "memory"]


def sizes(text: str) -> list[int]:
    counts = [int(word) for word in text.split(",")]
    if not all(count in range(4, 251, 2) for count in counts):
        raise argparse.ArgumentTypeError("each size must be an even number from 4 to 250")
    return counts


def rows(text: str) -> list[str]:
    names = [word.strip() for word in text.split(",")]
    if unknown := set(names) - set(ROWS):
        raise argparse.ArgumentTypeError(f"there is no row '{min(unknown)}'; the rows are {', '.join(ROWS)}")
    return names


def print_traffic(options: argparse.Namespace) -> None:
    columns = []
    for hubs in options.hubs:
        with workplace() as (stack, directory):
            network = Network(stack, directory, options.enroute, options.brokers, hubs)
            columns.append(traffic.measure(network, options.rows, options.sites, options.filters, options.seconds))
        # A larger size can still fail.
        print(f"{hubs} hubs: {columns[-1]}", file=sys.stderr)
    figures = [[label, *(column[label] for column in columns)] for label in columns[0]]
    print_table([["all hubs together", *(f"{hubs} hubs" for hubs in options.hubs)], *figures])
    print()


def print_filters(options: argparse.Namespace) -> None:
    figures: dict[str, str] = {}
    measurements = [("foreign", filters.foreign, 3_000), ("memory", filters.memory, options.remote_filters)]
    for row, measure, count in measurements:
        if row in options.rows:
            with workplace() as (stack, directory):
                figures |= measure(Network(stack, directory, options.enroute, options.brokers, 2), count)
    if figures:
        print_table([["one hub", "Enroute"], *map(list, figures.items())])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--enroute", type=program, default="target/release/enroute", help="the program")
    parser.add_argument("--brokers", type=program, help="another program for the hubs and sites, from 0.1.7 on")
    parser.add_argument("--rows", type=rows, default=ROWS, metavar="ROW,...", help="default: all")
    parser.add_argument("--hubs", type=sizes, default=[4, 12, 40], metavar="N,...", help="default: 4,12,40")
    parser.add_argument("--sites", type=positive, default=10, metavar="N", help="for each hub (default: 10)")
    parser.add_argument("--filters", type=positive, default=250, metavar="N", help="for each hub (default: 250)")
    parser.add_argument("--seconds", type=positive, default=30, help="of each flow of readings (default: 30)")
    parser.add_argument("--remote-filters", type=positive, default=400_000, metavar="N", help="default: 400000")
    options = parser.parse_args()
    options.brokers = options.brokers or options.enroute
    if not shutil.which("ss"):
        parser.error("the bytes are counted with `ss`: install iproute2")
    # Exiting by an exception stops the brokers too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    if set(options.rows) & set(traffic.ROWS):
        print_traffic(options)
    print_filters(options)


if __name__ == "__main__":
    main()
