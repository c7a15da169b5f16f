"""Finds or builds the programs of the benchmarks, and describes them and the machine."""

import importlib.metadata
import importlib.util
import json
import os
import platform
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from .runner import ROOT, Failure, extract, output_of

PEERS = ROOT / "crates/tools/bench/peers"
PYTHON_MODULES = {"hyperscan", "re2", "confluent_kafka"}
WORKSPACE_PROGRAMS = {"enroute", "enroute-bench", "netsim", "netsim-real", "examples/devices"}
# The variable that names each program that is built separately, and the arguments with which cargo builds it.
OTHER_PROGRAMS = {
    "device/enroute": ("ENROUTE_DEVICE", ["-penroute-cli", "--profile=device"]),
    "enroute-bench-peers": ("ENROUTE_BENCH_PEERS", [f"--manifest-path={PEERS}/Cargo.toml"]),
    "enroute-bridge": (
        "ENROUTE_BRIDGE",
        ["--manifest-path=crates/bridge/Cargo.toml", "--features=kafka", "--target-dir=target/bridge"],
    ),
}
# Git's pathspec for the files that can affect a figure.
SOURCES = ["--", ".", ":!docs", ":!*.md"]


def find(server: str) -> str:
    # Debian installs servers in /usr/sbin.
    path = shutil.which(server) or shutil.which(server, path="/usr/sbin")
    if path is None:
        raise Failure(f"{server} is not installed; see crates/tools/bench/README.md")
    return path


def build(arguments: list[str], program: str) -> Path:
    """Builds with cargo, and returns the path of one of the programs."""
    print(f"building {program}", file=sys.stderr)
    profile = [] if any(argument.startswith("--profile") for argument in arguments) else ["--release"]
    cargo = ["cargo", "build", *profile, "--locked", "--message-format=json-render-diagnostics"]
    messages = output_of([*cargo, *arguments])
    built = (json.loads(line).get("executable") for line in messages.splitlines())
    return next(Path(path) for path in built if path and Path(path).match(program))


def executable(path: Path) -> str:
    if not os.access(path, os.X_OK):
        raise Failure(f"{path} is missing")
    return str(path.resolve())


def provide(needs: set[str]) -> Path:
    """Checks or builds everything that some tables need, and returns the directory of Enroute's programs."""
    for module in sorted(needs & PYTHON_MODULES):
        if importlib.util.find_spec(module) is None:
            raise Failure(f"the Python module {module} is not installed; see crates/tools/bench/README.md")
    for server in sorted(needs - PYTHON_MODULES - WORKSPACE_PROGRAMS - OTHER_PROGRAMS.keys()):
        find(server)
    if directory := os.environ.get("ENROUTE_BENCH_PROGRAMS"):
        programs = Path(directory).resolve()
    else:
        packages = ["-penroute-cli", "-penroute-bench", "-penroute-netsim", "-penroute-real"]
        programs = build([*packages, "--features=enroute-cli/replicas"], "enroute").parent
        # In one build, the example's dependencies would change the features of the broker's.
        if "examples/devices" in needs:
            build(["-penroute-gateway", "--example=devices"], "devices")
    os.environ["ENROUTE"] = executable(programs / "enroute")
    for name in ["enroute-bench", "netsim", *(needs & WORKSPACE_PROGRAMS)]:
        executable(programs / name)
    for name in needs & OTHER_PROGRAMS.keys():
        variable, arguments = OTHER_PROGRAMS[name]
        os.environ[variable] = executable(Path(os.environ.get(variable) or build(arguments, name)))
    return programs


def version_in(text: str, prefix: str = "") -> str:
    return extract(prefix + r"(\d+\.\d+\.\d+)", text)[0]


def version_of(server: str, option: str = "--version") -> str:
    # Mosquitto prints its version only in its help, and then exits with 3.
    process = subprocess.run([find(server), option], capture_output=True, text=True, check=False)
    return version_in(process.stdout + process.stderr)


def rabbitmq_version() -> str:
    home = Path(find("rabbitmq-server")).resolve().parents[1]
    return version_in(" ".join(path.name for path in home.glob("plugins/rabbit-*")))


def crate_version(name: str) -> str:
    return version_in((PEERS / "Cargo.lock").read_text(), f'name = "{name}"\nversion = "')


def other_systems(words: set[str]) -> list[str]:
    """Names the version of each system that is among the words of a table's needs and commands."""
    systems: dict[str, Callable[[], str]] = {
        "nats-server": lambda: f"NATS {version_of('nats-server')}",
        "zenoh-tls": lambda: f"Zenoh {crate_version('zenoh')}",
        "rabbitmq-server": lambda: f"RabbitMQ {rabbitmq_version()}",
        "rumqttd": lambda: f"rumqttd {version_of('rumqttd')}",
        "mosquitto": lambda: f"Mosquitto {version_of('mosquitto', '-h')}",
        "nginx": lambda: f"nginx {version_of('nginx', '-v')}",
        "--quamina": lambda: f"quamina {crate_version('quamina')}",
        "hyperscan": lambda: f"`hyperscan` {importlib.metadata.version('hyperscan')}",
        "re2": lambda: f"`google-re2` {importlib.metadata.version('google-re2')}",
    }
    return [version() for word, version in systems.items() if word in words]


def processor() -> str:
    found = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return f"{len(os.sched_getaffinity(0))} threads of {found[1] if found else platform.machine()}"


def commit() -> str:
    """Names the commit of the programs. Commits that change only the documentation do not count."""
    log = ["git", "log", "-1", "--abbrev=8", "--format=commit %h of %cs"]
    if named := os.environ.get("ENROUTE_BENCH_COMMIT"):
        return output_of([*log, named, "--"]).strip()
    is_modified = output_of(["git", "status", "--porcelain", "--untracked-files=no", *SOURCES])
    return output_of([*log, *SOURCES]).strip() + (" with uncommitted changes" if is_modified else "")


def describe(programs: Path) -> str:
    """Names the build and the machine."""
    return f"Enroute {version_of(str(programs / 'enroute'))}, {commit()}, on {processor()}"
