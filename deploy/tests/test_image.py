"""The image and its script."""

import gzip
import json
import os
import shlex
import subprocess
from contextlib import contextmanager
from pathlib import Path

import manual
import pytest
from sandbox import DEADLINE_SECONDS, get, run, until


@contextmanager
def broker(**variables):
    process = subprocess.Popen(shlex.split(manual.commands("The image")[1]), env=os.environ | variables)
    try:
        until(lambda: run("enroute", "status"))
        yield
    finally:
        process.terminate()
        code = process.wait(DEADLINE_SECONDS)
    assert code == 0


def test_january_is_consumed_once_across_restarts(image):
    (create, _), (publish, _), (consume, count) = manual.examples("The image")
    with broker():
        manual.shell(create)
        manual.shell(publish)
    with broker(ENROUTE_RUN_GATEWAY_HTTP="7480"):
        backlog = 'enroute_durable_backlog{subscription="flights"} 27004\n'
        until(lambda: backlog in get("http://127.0.0.1:7480/metrics"))
        assert manual.shell(consume.replace("| wc", "| tee received | wc")) == count
    with broker():
        assert manual.shell(consume) == "0\n"

    def flights(lines):
        events = (event for event in map(json.loads, lines) if event["kind"] == "flight")
        return [(event["time_hour"], event["carrier"], event["flight"]) for event in events]

    with gzip.open("examples/data/nyc-2013-01.jsonl.gz") as published:
        assert flights(Path("received").read_text().splitlines()) == flights(published)
    assert Path(".local/share/enroute-data/identity.key").stat().st_uid == 7440


def test_a_failure_in_the_container_is_the_result_of_the_script(image):
    environment = os.environ | {"ENROUTE_RUN_PEER": "broker:7440"}
    result = subprocess.run(["deploy/image", "run"], env=environment, capture_output=True, text=True)
    assert result.returncode == 1 and "did you mean ENROUTE_RUN_PEERS?" in result.stderr


def test_the_image_has_certificates_and_no_other_program(image):
    assert image.user == "7440:7440"
    assert os.listdir(image.root / "usr/bin") == ["enroute"] and not (image.root / "bin").exists()
    assert "BEGIN CERTIFICATE" in (image.root / "etc/ssl/certs/ca-certificates.crt").read_text()


@pytest.mark.parametrize("programs", [["/nonexistent"], ["/bin/true"], ["target/release/enroute", "/bin/true"]])
def test_other_programs_are_refused(programs):
    result = subprocess.run(["deploy/image", "build", *programs], capture_output=True, text=True)
    assert result.returncode == 1 and "is not an enroute" in result.stderr


@pytest.mark.parametrize(("docker_works", "expected"), [(True, "docker"), (False, "podman")])
def test_the_first_engine_that_works_is_used(tmp_path, docker_works, expected):
    for name, works in [("docker", docker_works), ("podman", True)]:
        (tmp_path / name).write_text(f'#!/bin/sh\necho {name} "$@"\nexit {int(not works)}\n')
        (tmp_path / name).chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "ENROUTE_RUN_TOKEN": "hunter2"}
    command = run("deploy/image", "run", "status", env=environment)
    assert command.startswith(f"{expected} run ") and command.endswith(" localhost/enroute status\n")
    assert "--env ENROUTE_RUN_TOKEN " in command and "hunter2" not in command
