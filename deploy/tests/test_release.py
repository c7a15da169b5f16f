"""The release script, with small substitutes for the builds and the uploads."""

import gzip
import hashlib
import json
import os
import re
import shutil
import subprocess
import tarfile
import zipfile
from pathlib import Path

import pytest
import yaml
from manual import REPOSITORY
from sandbox import run

# The machine in the ELF header, and the architecture of the image.
STATIC = {"x86_64": (0x3E, "amd64"), "aarch64": (0xB7, "arm64"), "armv7": (0x28, "arm")}

# Substitutes for the registries. Each upload is a file in `published`. It fails if its name is in $REFUSED, or if it
# exists already.
UPLOAD = """set -e
upload() { [ "$1" != "$REFUSED" ]; [ ! -e "published/$1" ]; touch "published/$1"; }
"""
REGISTRIES = {
    "docker": """case $1 in
        manifest) [ -e "published/image-${3##*:}" ] ;;
        push) upload "image-${2##*:}" ;;
    esac""",
    "pipx": """for wheel in $(basename -a -- "$@" | grep whl); do
        [[ $* == *--skip-existing* && -e published/$wheel ]] || upload "$wheel"
    done""",
    "npm": """case $1 in
        view) [ -e published/npm ]; echo "${2##*@}" ;;
        publish) upload npm ;;
    esac""",
    "gh": """case $2 in
        --silent) [ "$REFUSED" != tag ] ;;
        view) if [ -e published/github ]; then echo false; else [ -e draft ]; echo true; fi ;;
        create) cat >/dev/null; [ ! -e draft ]; touch draft; upload files; upload github ;;
        upload) [[ $* == *--clobber* ]]; rm -f published/files; upload files ;;
        edit) upload github ;;
    esac""",
}
IMAGES = ["image-1.2.3", *(f"image-1.2.3-static-{architecture}" for architecture in STATIC)]
UPLOADS = [*IMAGES, "first.whl", "second.whl", "npm", "files", "github"]


def script(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(f"#!/bin/bash\n{text}\n")
    Path(path).chmod(0o755)


@pytest.fixture
def repository(workspace, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copytree(workspace / "deploy", "deploy")
    for name in ["README.md", "LICENSE-MIT", "LICENSE-THIRD-PARTY"]:
        Path(name).write_text(name)
    Path("Cargo.toml").write_text('[workspace.package]\nversion = "1.2.3"\n')
    Path("CHANGELOG.md").write_text("## 1.2.3\n\nNew.\n\n## 1.2.2\n\nOld.\n")
    for variable, name in [("ENROUTE", "enroute"), ("ENROUTE_BRIDGE", "enroute-bridge"), ("NETSIM", "netsim")]:
        run("cc", "-x", "c", "-o", name, "-", input=f'#include <stdio.h>\nint main() {{ puts("{name} 1.2.3"); }}')
        monkeypatch.setenv(variable, name)
    shutil.copy("netsim", "netsim-real")
    run(
        "cc",
        "-static",
        "-x",
        "c",
        "-o",
        "static",
        "-",
        input='#include <stdio.h>\nint main() { puts("enroute 1.2.3"); }',
    )
    program = Path("static").read_bytes()
    for architecture, (machine, _) in STATIC.items():
        script(f"target/static/{architecture}/enroute", "")
        Path(f"target/static/{architecture}/enroute").write_bytes(program[:18] + bytes([machine]) + program[19:])
    script("deploy/static", "")
    library = "mkdir -p $lib && touch $lib/libenroute.so.0 && ln -s libenroute.so.0 $lib/libenroute.so"
    script("deploy/device", f"for architecture; do lib=target/device-tree/$architecture/lib; {library}; done")
    wrap = 'for program in "${@:2}"; do python3 crates/python/tools/wrap.py program "$program" "$1"; done'
    script("crates/python/pack", f'{wrap}\necho wheel >"$1/enroute_pubsub-1.2.3-any.whl"')
    shutil.copytree(REPOSITORY / "crates/python/tools", "crates/python/tools")
    script("packages/typescript/pack", 'echo package >"$1/enroute-pubsub-1.2.3.tgz"')
    script("bin/gh", 'echo gh "$@"; [ "$2" != create ] || cat')
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.setenv("ENROUTE_IMAGE", "localhost/release")


def error_of(*arguments):
    result = subprocess.run(["deploy/release", *arguments], capture_output=True, text=True)
    assert result.returncode == 1 and "gh " not in result.stdout
    return result.stdout + result.stderr


def check_static_artifacts(architecture: str, image_architecture: str) -> None:
    artifacts, name = Path("target/artifacts"), f"enroute-1.2.3-linux-{architecture}-static"
    with tarfile.open(artifacts / f"{name}.tar.gz") as archive:
        assert {f"{name}/enroute", f"{name}/LICENSE-THIRD-PARTY"} <= set(archive.getnames())
    [wheel] = artifacts.glob(f"*-manylinux_2_17_{architecture}*.musllinux_1_1_{architecture}*.whl")
    with zipfile.ZipFile(wheel) as files:
        assert "enroute_pubsub_cli-1.2.3.dist-info/licenses/LICENSE-THIRD-PARTY" in files.namelist()
    with tarfile.open(artifacts / f"{name}-image.tar.gz") as image:
        [manifest] = json.load(image.extractfile("manifest.json"))
        assert json.load(image.extractfile(manifest["Config"]))["architecture"] == image_architecture
        with tarfile.open(fileobj=image.extractfile(manifest["Layers"][0])) as layer:
            assert "usr/share/doc/enroute/LICENSE-THIRD-PARTY" in layer.getnames()


def test_a_release_has_every_artifact_and_its_checksum(repository):
    assert "Cargo.toml has version 1.2.3" in error_of("start", "v1.2.4")
    assert "is missing" in error_of("checksums")
    run("deploy/release", "all", "v1.2.3")
    with tarfile.open(f"target/artifacts/enroute-1.2.3-linux-{os.uname().machine}.tar.gz") as files:
        assert {"enroute", "netsim", "netsim-real"} <= {Path(name).name for name in files.getnames()}
    [archive] = Path("target/artifacts").glob(f"*-{os.uname().machine}-image.tar.gz")
    Path("image.tar").write_bytes(gzip.decompress(archive.read_bytes()))
    container = run("buildah", "from", "--quiet", "docker-archive:image.tar").strip()
    assert run("buildah", "run", "--isolation=chroot", container, "enroute-bridge") == "enroute-bridge 1.2.3\n"
    for architecture, (_, image_architecture) in STATIC.items():
        check_static_artifacts(architecture, image_architecture)
    for name in ["enroute-1.2.3-linux-aarch64-device", "enroute-1.2.3-linux-armv7-device"]:
        assert name in Path("target/artifacts/SHA256SUMS").read_text()
        with tarfile.open(f"target/artifacts/{name}.tar.gz") as files:
            assert files.getmember(f"{name}/lib/libenroute.so").issym()
            assert f"{name}/LICENSE-THIRD-PARTY" in files.getnames()

    upload = run("deploy/release", "publish", "v1.2.3")
    assert upload.count("/target/artifacts/") == 16 and "New." in upload and "Old." not in upload
    archive.write_text("damaged")
    assert "FAILED" in error_of("publish", "v1.2.3")


@pytest.mark.parametrize("refused", ["tag", *UPLOADS])
def test_a_second_run_completes_a_release(repository: None, monkeypatch: pytest.MonkeyPatch, refused: str) -> None:
    for name, text in REGISTRIES.items():
        script(f"bin/{name}", UPLOAD + text)
    for variable in ["REGISTRY_IMAGE", "REGISTRY_USER", "REGISTRY_PASSWORD", "TWINE_PASSWORD", "NPM_TOKEN"]:
        monkeypatch.setenv(variable, "substitute")
    monkeypatch.setenv("ENROUTE_ENGINE", "docker")
    artifacts, names = Path("target/artifacts"), ["first.whl", "second.whl", "package.tgz"]
    artifacts.mkdir()
    for name in names:
        (artifacts / name).touch()
    (artifacts / "SHA256SUMS").write_text("".join(f"{hashlib.sha256().hexdigest()}  {name}\n" for name in names))
    Path("published").mkdir()

    monkeypatch.setenv("REFUSED", refused)
    error_of("publish", "v1.2.3")
    before = [] if refused == "tag" else UPLOADS[: UPLOADS.index(refused)]
    assert set(os.listdir("published")) == set(before)
    monkeypatch.setenv("REFUSED", "")
    # The third run finds nothing to do.
    for _ in range(2):
        run("deploy/release", "publish", "v1.2.3")
        assert set(os.listdir("published")) == set(UPLOADS)


def test_a_rehearsal_needs_no_tag_but_a_changelog(repository: None) -> None:
    run("deploy/release", "start")
    Path("CHANGELOG.md").write_text("## 1.2.2\n\nOld.\n")
    assert "has no section" in error_of("start")


def test_a_manual_start_builds_everything_and_publishes_nothing() -> None:
    workflow = yaml.safe_load((REPOSITORY / ".github/workflows/release.yml").read_text())
    # YAML reads the key `on` as a boolean.
    assert set(workflow[True]) == {"push", "workflow_dispatch"}
    job = workflow["jobs"]["release"]
    assert job["needs"] == "test"
    steps = [step for step in job["steps"] if step.get("if") != "github.event_name == 'push'"]
    assert "secrets" not in str(steps)
    commands = [step["run"].removeprefix("deploy/release ") for step in steps if "run" in step]
    assert commands[1:] == ["start", "programs", "static", "device", "wheels", "npm", "image", "checksums"]


def test_a_release_is_built_with_the_rust_of_the_tests() -> None:
    [version] = re.findall(r"^rust_version=(.+)", (REPOSITORY / ".github/prepare-release").read_text(), re.M)
    job = yaml.safe_load((REPOSITORY / ".github/workflows/check.yml").read_text())["jobs"]["test"]
    assert job["container"]["image"].startswith(f"rust:{version}-")


def test_the_workflow_only_calls_scripts():
    workflows = [yaml.safe_load(file.read_text()) for file in REPOSITORY.glob(".github/workflows/*.yml")]
    jobs = [job for workflow in workflows for job in workflow["jobs"].values() if "uses" not in job]
    commands = [step["run"] for job in jobs for step in job["steps"] if "run" in step]
    assert commands
    for command in commands:
        assert os.access(REPOSITORY / command.split()[0], os.X_OK) and not set(command) & set("\n;|&"), command


def test_the_oldest_supported_glibc_does_not_depend_on_the_runner() -> None:
    job = yaml.safe_load((REPOSITORY / ".github/workflows/release.yml").read_text())["jobs"]["release"]
    assert job["container"]["image"] == "buildpack-deps:22.04", "the programs must run with glibc 2.35"
