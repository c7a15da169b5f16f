"""Fixtures: a directory outside the checkout, the built image, and a network."""

import os
import shutil
import socket
from pathlib import Path

import manual
import pytest
from sandbox import Image, Network, run


@pytest.fixture(scope="session", autouse=True)
def workspace(tmp_path_factory):
    """Makes a copy of the files that the manual uses the working directory, and takes cargo off the PATH."""
    if os.getpid() != 1 or [name for _, name in socket.if_nameindex() if name.startswith(("eth", "en", "wl"))]:
        pytest.exit("run these tests with deploy/check, which isolates them")
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("ip", "link", "set", "dev", "lo", "up")
    os.umask(0o022)

    directory = tmp_path_factory.mktemp("workspace")
    for name in ["deploy", "examples/data"]:
        shutil.copytree(manual.REPOSITORY / name, directory / name, ignore=shutil.ignore_patterns("secrets"))
    for licence in manual.REPOSITORY.glob("LICENSE-*"):
        shutil.copy(licence, directory)
    run("chmod", "-R", "a+rX", directory / "deploy")
    programs = directory / "target/release"
    programs.mkdir(parents=True)
    run("strip", "-o", programs / "enroute", os.environ["ENROUTE"])
    storage = f'[storage]\ndriver = "vfs"\ngraphroot = "{directory}/storage"\nrunroot = "/run/storage"\n'
    (directory / "storage.conf").write_text(storage)

    path = [entry for entry in os.get_exec_path() if not Path(entry, "cargo").exists() or Path(entry, "sh").exists()]
    os.environ.clear()
    os.environ.update(
        PATH=os.pathsep.join([str(programs), *path]),
        HOME=str(directory),
        CONTAINERS_STORAGE_CONF=str(directory / "storage.conf"),
        ENROUTE_ENGINE="buildah",
    )
    os.chdir(directory)
    yield directory
    # Buildah keeps a full copy of the image for each layer and container.
    shutil.rmtree(directory / "storage", ignore_errors=True)


@pytest.fixture(scope="session")
def image():
    print(manual.shell(manual.commands("The image")[0]))
    return Image.unpack("localhost/enroute")


@pytest.fixture(scope="session")
def network(tmp_path_factory):
    return Network(tmp_path_factory.mktemp("network"))
