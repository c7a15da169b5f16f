"""The release script, with small substitutes for the builds and the uploads."""

import gzip
import os
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml
from manual import REPOSITORY
from sandbox import run


def script(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(f"#!/bin/bash\n{text}\n")
    Path(path).chmod(0o755)


@pytest.fixture
def repository(workspace, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copytree(workspace / "deploy", "deploy")
    for name in ["README.md", "LICENSE-MIT"]:
        Path(name).write_text(name)
    Path("Cargo.toml").write_text('[workspace.package]\nversion = "1.2.3"\n')
    Path("CHANGELOG.md").write_text("## 1.2.3\n\nNew.\n\n## 1.2.2\n\nOld.\n")
    for variable, name in [("ENROUTE", "enroute"), ("ENROUTE_BRIDGE", "enroute-bridge")]:
        run("cc", "-x", "c", "-o", name, "-", input=f'#include <stdio.h>\nint main() {{ puts("{name} 1.2.3"); }}')
        monkeypatch.setenv(variable, name)
    script("crates/python/pack", 'for name in enroute_pubsub{,_cli}; do cp "$2" "$1/$name-1.2.3-any.whl"; done')
    script("packages/typescript/pack", 'echo package >"$1/enroute-pubsub-1.2.3.tgz"')
    script("bin/gh", 'echo gh "$@"; cat')
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.setenv("ENROUTE_IMAGE", "localhost/release")


def error_of(*arguments):
    result = subprocess.run(["deploy/release", *arguments], capture_output=True, text=True)
    assert result.returncode == 1 and "gh " not in result.stdout
    return result.stdout + result.stderr


def test_a_release_has_every_artifact_and_its_checksum(repository):
    assert "Cargo.toml has version 1.2.3" in error_of("start", "v1.2.4")
    assert "is missing" in error_of("checksums")
    run("deploy/release", "all", "v1.2.3")
    [archive] = Path("target/artifacts").glob("*-image.tar.gz")
    Path("image.tar").write_bytes(gzip.decompress(archive.read_bytes()))
    container = run("buildah", "from", "--quiet", "docker-archive:image.tar").strip()
    assert run("buildah", "run", "--isolation=chroot", container, "enroute-bridge") == "enroute-bridge 1.2.3\n"

    upload = run("deploy/release", "publish", "v1.2.3")
    assert upload.count("/target/artifacts/") == 6 and "New." in upload and "Old." not in upload
    archive.write_text("damaged")
    assert "FAILED" in error_of("publish", "v1.2.3")


def test_the_workflow_only_calls_scripts():
    workflows = [yaml.safe_load(file.read_text()) for file in REPOSITORY.glob(".github/workflows/*.yml")]
    jobs = [job for workflow in workflows for job in workflow["jobs"].values() if "uses" not in job]
    commands = [step["run"] for job in jobs for step in job["steps"] if "run" in step]
    assert commands
    for command in commands:
        assert os.access(REPOSITORY / command.split()[0], os.X_OK) and not set(command) & set("\n;|&"), command
