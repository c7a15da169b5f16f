"""Runs the scenarios of this folder in the simulator and with real brokers, and prints both results as a table.

The bytes are the TCP payload of all links in the whole run. The drain time is the longest time from a publication to
its delivery. The exit code is 1 if a prediction is out by more than 20 %, and a drain time by more than a second too.
"""

import argparse
import json
import random
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[3]
SCENARIOS = ["flights", "metered", "idle", "stall", "satellite", "branches"]
TOLERANCE = 0.2


@dataclass
class Result:
    name: str
    kilobytes: float
    drain_seconds: float


def readings(count: int) -> str:
    """Ten readings a second from forty pumps, as JSON lines."""
    draw = random.Random(1)
    lines = []
    for n in range(count):
        source = {"n": n, "site": "north", "site_id": 7, "device": f"pump-{draw.randrange(40):02}"}
        time = f"2026-12-01T08:{n // 600:02}:{n // 10 % 60:02}.{n % 10}00Z"
        values = {"celsius": round(draw.gauss(60, 12), 1), "rpm": draw.randrange(1400, 1500)}
        lines.append(json.dumps({**source, "ts": time, **values, "state": draw.choice(["ok"] * 9 + ["warn"])}))
    return "\n".join(lines)


def run(*command: str | Path) -> Result:
    done = subprocess.run([*command, "--json"], stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"{' '.join(map(str, command))} exited with {done.returncode}:\n{done.stdout}")
    report = json.loads(done.stdout)
    wire_bytes = sum(sum(link["wire_bytes"]) for link in report["links"])
    return Result(report["name"], wire_bytes / 1e3, report["delays"]["max_us"] / 1e6)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scenarios", nargs="*", default=SCENARIOS, help=f"some of {', '.join(SCENARIOS)}")
    parser.add_argument("--programs", type=Path, default=ROOT / "target/release", help="the folder of the programs")
    options = parser.parse_args()
    if unknown := set(options.scenarios) - set(SCENARIOS):
        parser.error(f"there is no scenario {min(unknown)}")
    print("| scenario | predicted kB | real kB | error | predicted drain, s | real drain, s |")
    print("| --- | ---: | ---: | ---: | ---: | ---: |")
    is_accurate = True
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "readings.jsonl").write_text(readings(5_000))
        shutil.copy(ROOT / "examples/data/nyc-2013-01.jsonl.gz", folder)
        for name in options.scenarios:
            scenario = shutil.copy(HERE / f"{name}.toml", folder)
            predicted, real = (run(options.programs / "netsim", command, scenario) for command in ["run", "real"])
            error = predicted.kilobytes / real.kilobytes - 1
            volumes = f"{predicted.kilobytes:,.1f} | {real.kilobytes:,.1f} | {100 * error:+.1f} %"
            print(f"| {real.name} | {volumes} | {predicted.drain_seconds:.1f} | {real.drain_seconds:.1f} |", flush=True)
            is_on_time = abs(predicted.drain_seconds - real.drain_seconds) <= max(1, TOLERANCE * real.drain_seconds)
            is_accurate &= is_on_time and abs(error) <= TOLERANCE
    return 0 if is_accurate else 1


if __name__ == "__main__":
    sys.exit(main())
