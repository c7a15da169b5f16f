"""The hubs and sites of a fleet with regions, each of which runs its generated file."""

import contextlib
import json
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from machine import Failure, Process, free_port, wait_for

HUBS_PER_REGION = 2
HEARTBEAT_SECONDS = 15
# Slow heartbeats keep the links open on a machine that all brokers share.
HUB_VARIABLES = {"ENROUTE_RUN_COMPRESSION": "off", "ENROUTE_RUN_KEEP_ALIVE": f"{HEARTBEAT_SECONDS}s"}


def poll(what: str, is_done: Callable[[], object], seconds: float = 180) -> None:
    """Waits for a condition that is expensive to test."""

    def test() -> object:
        time.sleep(0.5)
        return is_done()

    wait_for(what, test, seconds)


class Broker:
    def __init__(self, network: "Network", kind: str, name: str, variables: dict[str, str]) -> None:
        self.network = network
        self.name = name
        self.directory = network.directory / kind / name
        self.variables = variables
        self.runs = 0

    def start(self) -> None:
        self.runs += 1
        command = [self.network.brokers, "run", f"--config={self.directory / 'enroute.toml'}"]
        log = self.directory / f"run-{self.runs}.log"
        self.process = Process(self.network.stack, command, log, env=os.environ | self.variables)
        wait_for(f"{self.name} to start", self.find_gateway)

    def find_gateway(self) -> bool:
        self.check_running()
        if port := re.search(r"mqtt://.*:(\d+)\n", self.process.log.read_text()):
            self.mqtt = int(port[1])
        return bool(port)

    def check_running(self) -> None:
        if self.process.poll() is not None:
            raise Failure(f"{self.name} has exited with {self.process.returncode}: see {self.process.log}")

    def stop(self) -> None:
        self.process.terminate()
        wait_for(f"{self.name} to stop", lambda: self.process.poll() is not None)
        if self.process.returncode != 0:
            raise Failure(f"{self.name} has stopped with {self.process.returncode}: see {self.process.log}")


class Hub(Broker):
    def __init__(self, network: "Network", index: int, port: int) -> None:
        super().__init__(network, "hubs", f"hub-{index + 1}", HUB_VARIABLES)
        self.address = f"127.0.1.{index + 1}:{port}"
        self.region = f"region-{index // HUBS_PER_REGION + 1:03}"

    def options(self, client: str) -> list[str]:
        """The options with which a client of the fleet connects to this hub."""
        return [f"--broker={self.address}", f"--identity=clients/{client}", f"--keep-alive={HEARTBEAT_SECONDS}s"]

    def ask(self, *arguments: str) -> Any:
        return json.loads(self.network.command(*arguments, "--json", *self.options("operator")))

    def fleet(self) -> dict[str, Any]:
        return {broker["name"]: broker for broker in self.ask("fleet", "list")["brokers"]}

    def remote_filters(self) -> int:
        return sum(broker["interest"] for broker in self.ask("status")["broker"]["brokers"])

    def put_filters(self, filters: Iterable[str]) -> None:
        lines = "".join(json.dumps({"name": f"f{n}", "filter": text}) + "\n" for n, text in enumerate(filters))
        put = ["set", "put", f"alerts-{self.name}", "--file=-", "--here"]
        self.network.command(*put, *self.options("backend"), text=lines)


class Network:
    """A running fleet. `program` writes its files and is its client, and `brokers` runs the files."""

    def __init__(self, stack: contextlib.ExitStack, directory: Path, program: str, brokers: str, hubs: int) -> None:
        self.stack = stack
        self.directory = directory
        self.program = program
        self.brokers = brokers
        port = free_port()
        self.hubs = [Hub(self, index, port) for index in range(hubs)]
        self.sites: list[Broker] = []
        *first, last = self.hubs
        self.command("fleet", "init", *(f"--region={hub.region}={hub.address}" for hub in first))
        self.command("fleet", "add-hub", last.address, f"--region={last.region}")
        for hub in self.hubs:
            hub.start()
        self.wait_until_online(last)

    def command(self, *arguments: str, text: str = "") -> str:
        command = [self.program, *arguments]
        result = subprocess.run(command, cwd=self.directory, input=text, capture_output=True, text=True, check=False)
        if result.returncode != 0:
            raise Failure(f"{' '.join(command)} has failed: {result.stderr}")
        return result.stdout

    def client(self, *arguments: str, **pipes: Any) -> Process:
        return Process(self.stack, [self.program, *arguments], self.directory / f"{arguments[0]}.log", **pipes)

    def add_sites(self, region: str, count: int) -> None:
        names = [f"site-{len(self.sites) + n}" for n in range(count)]
        self.command("fleet", "add", *names, f"--region={region}", "--disk=16MiB")
        for name in names:
            self.sites.append(Broker(self, "sites", name, {}))
            self.sites[-1].start()

    def wait_until_online(self, hub: Hub) -> None:
        def count_online() -> int:
            return sum(broker["state"] == "online" for broker in hub.fleet().values())

        poll(f"{hub.name} to list all brokers as online", lambda: count_online() == len(self.hubs) + len(self.sites))

    def cpu_seconds(self) -> float:
        return sum(hub.process.cpu_seconds() for hub in self.hubs)
