"""The program of the fleet guide, with a generated hub and site and an MQTT device."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from conftest import PROGRAM, ROOT, WAIT, run


@contextmanager
def member(directory: Path, ready: str) -> Iterator[str]:
    """Runs a hub or a site, and yields its MQTT port when it has also printed `ready`."""
    command = [PROGRAM, "run", "--config", str(directory / "enroute.toml")]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            assert process.stdout
            output = ""
            while not ((port := re.search(r"gateway mqtt://.*:(\d+)", output)) and ready in output):
                line = process.stdout.readline()
                assert line, output
                output += line
            yield port[1]
        finally:
            process.kill()


def test_the_backend_of_the_fleet_guide_commands_a_device(tmp_path: Path) -> None:
    if not shutil.which("mosquitto_sub"):
        (pytest.fail if "ENROUTE_REQUIRE_TOOLS" in os.environ else pytest.skip)("mosquitto_sub is missing")
    guide = (ROOT / "docs/operations/fleet.md").read_text(encoding="utf-8")
    (program,) = re.findall(r"```python\n(.*?)```", guide, re.DOTALL)
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    run(PROGRAM, "fleet", "init", address, cwd=tmp_path)
    run(PROGRAM, "fleet", "add", "van-01", cwd=tmp_path)
    site = tmp_path / "sites/van-01"
    token = (site / "device.token").read_text().strip()

    with member(tmp_path / "hubs/hub-1", "listening"), member(site, "uplink up") as port:
        device = f"mosquitto_sub -h 127.0.0.1 -p {port} -u device -P {token} -c -i lock -q 1 -t +/command".split()
        run(*device, "-E")
        run(sys.executable, "-c", program, cwd=tmp_path, env={**os.environ, "ENROUTE_BROKER": address})
        topic, payload = run(*device, "-v", "-C", "1", "-W", str(WAIT)).stdout.split(" ", 1)
    assert (topic, json.loads(payload)["do"]) == ("van-01/command", "open")
