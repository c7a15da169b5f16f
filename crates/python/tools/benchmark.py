"""Compares the publishing rate of this package with that of nats-py.

    pip install nats-py
    python crates/python/tools/benchmark.py

It starts `enroute` and `nats-server` from the PATH, on loopback. Every client publishes the same dicts, the January
data, at most once and without a subscriber. The time includes the encoding, which is JSON for NATS, and the final
flush. The clients take turns in short rounds, so that a change in the machine's load affects them alike.
"""

import argparse
import asyncio
import gzip
import json
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import nats

import enroute_pubsub as enroute

Records = list[dict[str, object]]
JANUARY = Path(__file__).resolve().parents[3] / "examples/data/nyc-2013-01.jsonl.gz"


@contextmanager
def server(command: list[str], marker: str) -> Iterator[str]:
    """Runs a server, and returns the address that it prints after the marker."""
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            lines = (line for line in process.stdout or () if marker in line and "127.0.0.1" in line)
            yield next(lines).split()[-1]
        finally:
            process.kill()


def enroute_blocking(address: str, records: Records) -> float:
    with enroute.connect(address) as client:
        client.publish(records[0])
        start = time.perf_counter()
        for record in records:
            client.publish_nowait(record)
        client.flush()
        return time.perf_counter() - start


async def enroute_asyncio(address: str, records: Records) -> float:
    async with enroute.aio.connect(address) as client:
        await client.publish(records[0])
        start = time.perf_counter()
        for record in records:
            await client.publish_nowait(record)
        await client.flush()
        return time.perf_counter() - start


async def nats_asyncio(address: str, records: Records) -> float:
    # One compact encoder for all records is the fastest way to use the standard library.
    encode = json.JSONEncoder(separators=(",", ":")).encode
    client = await nats.connect(f"nats://{address}")
    await client.flush()
    start = time.perf_counter()
    for record in records:
        await client.publish("events", encode(record).encode())
    await client.flush(timeout=60)
    elapsed = time.perf_counter() - start
    await client.close()
    return elapsed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--data", type=Path, default=JANUARY, help="a gzipped file of JSON lines")
    parser.add_argument("--repeat", type=int, default=1, help="how often each round publishes the data")
    parser.add_argument("--rounds", type=int, default=21)
    arguments = parser.parse_args()
    with gzip.open(arguments.data, "rt", encoding="utf-8") as lines:
        records: Records = [json.loads(line) for line in lines] * arguments.repeat

    with (
        server(["enroute", "run", "--listen", "127.0.0.1:0"], "listening /") as broker,
        server(["nats-server", "--addr", "127.0.0.1", "--port", "-1"], "client connections") as nats_server,
    ):
        clients: dict[str, Callable[[], float]] = {
            "nats-py": lambda: asyncio.run(nats_asyncio(nats_server, records)),
            "enroute asyncio": lambda: asyncio.run(enroute_asyncio(broker, records)),
            "enroute blocking": lambda: enroute_blocking(broker, records),
        }
        rounds = [{name: len(records) / run() for name, run in clients.items()} for _ in range(arguments.rounds)]

    print(f"events per second, in {len(rounds)} rounds of {len(records):,} events")
    medians = {name: statistics.median(rates[name] for rates in rounds) for name in clients}
    for name, median in medians.items():
        rates = [rates[name] for rates in rounds]
        ratio = median / medians["nats-py"]
        print(f"{name:17} median {median:9,.0f}  min {min(rates):9,.0f}  max {max(rates):9,.0f}  {ratio:.2f} x nats-py")
    if min(medians.values()) < medians["nats-py"]:
        sys.exit("Enroute is slower than nats-py. Are the package and the broker release builds?")


if __name__ == "__main__":
    main()
