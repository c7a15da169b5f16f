"""A substitute for a container engine: hosts in network namespaces, a name server, and processes in an image's root."""

import itertools
import json
import os
import shlex
import shutil
import signal
import socket
import struct
import subprocess
import threading
import time
import urllib.request
from dataclasses import dataclass, field, replace
from pathlib import Path

DEADLINE_SECONDS = 120
# From a range that is reserved for documentation. The tests have no route to any other network.
SUBNET = "192.0.2"


def run(*command, **options):
    """Runs a command that must succeed, and returns its standard output."""
    options.setdefault("stdin", None if "input" in options else subprocess.DEVNULL)
    result = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_SECONDS, **options)
    assert result.returncode == 0, f"{command} exited with {result.returncode}:\n{result.stdout}{result.stderr}"
    return result.stdout


def until(attempt):
    """Repeats a function until it returns something true without failing."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        try:
            result = attempt()
            assert result, f"the last result was {result!r}"
            return result
        except (AssertionError, OSError):
            if time.monotonic() > deadline:
                raise
        time.sleep(0.2)


def get(url, token=None):
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"} if token else {})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
        return response.read().decode()


@dataclass
class Image:
    root: Path
    user: str
    entrypoint: list
    command: list = field(default_factory=list)
    environment: dict = field(default_factory=dict)

    @staticmethod
    def unpack(name):
        container = run("buildah", "from", "--pull-never", name).strip()
        config = json.loads(run("buildah", "inspect", "--type", "image", name))["OCIv1"]["config"]
        root = Path(run("buildah", "mount", container).strip())
        environment = dict(variable.split("=", 1) for variable in config["Env"])
        return Image(root, config["User"], config["Entrypoint"], config["Cmd"], environment)


@dataclass
class Host:
    name: str
    namespace: str
    address: str
    resolver: Path


class Network:
    """A bridge with a name server. `records` maps full names to addresses."""

    def __init__(self, directory):
        self.directory = directory
        self.records = {}
        self.numbers = itertools.count(2)
        run("ip", "link", "add", "name", "switch", "type", "bridge")
        run("ip", "address", "add", f"{SUBNET}.1/24", "dev", "switch")
        # Otherwise the bridge would change its hardware address when a host joins or leaves.
        run("ip", "link", "set", "dev", "switch", "address", "02:00:00:00:00:01", "up")
        server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        server.bind((f"{SUBNET}.1", 53))
        threading.Thread(target=self.serve_names, args=[server], daemon=True).start()

    def add_host(self, name, search):
        number = next(self.numbers)
        host = Host(name, f"host{number}", f"{SUBNET}.{number}", self.directory / f"resolv{number}.conf")
        host.resolver.write_text(f"nameserver {SUBNET}.1\nsearch {search}\noptions ndots:5\n")
        for command in [
            f"netns add {host.namespace}",
            f"link add name {host.namespace} up master switch type veth peer name eth0 netns {host.namespace}",
            f"-n {host.namespace} address add {host.address}/24 dev eth0",
            f"-n {host.namespace} link set dev eth0 up",
            f"-n {host.namespace} link set dev lo up",
        ]:
            run("ip", *command.split())
        return host

    def remove_host(self, host):
        run("ip", "link", "delete", host.namespace)

    def serve_names(self, server):
        """Answers queries for IPv4 addresses (RFC 1035, section 4.1)."""
        while True:
            query, client = server.recvfrom(512)
            labels, at = [], 12
            while query[at]:
                labels.append(query[at + 1 : at + 1 + query[at]].decode())
                at += 1 + query[at]
            address = self.records.get(".".join(labels))
            has_answer = address is not None and query[at + 1 : at + 3] == b"\0\1"
            header = query[:2] + struct.pack(">5H", 0x8180 if address else 0x8183, 1, has_answer, 0, 0)
            answer = struct.pack(">3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address) if has_answer else b""
            server.sendto(header + query[12 : at + 5] + answer, client)


@dataclass
class Container:
    """Runs as process 1, with a read-only root and no privileges. A mount is (source, target, is_read_only)."""

    image: Image
    host: Host
    arguments: list | None
    environment: dict
    mounts: list
    process: subprocess.Popen | None = None

    def command(self):
        root = self.image.root
        steps = [["hostname", self.host.name], ["mount", "--bind", root, root]]
        system = [(self.host.resolver, "/etc/resolv.conf", True), (Path("/dev"), "/dev", False)]
        for source, target, is_read_only in system + self.mounts:
            point = root / target.lstrip("/")
            (point if source.is_dir() else point.parent).mkdir(parents=True, exist_ok=True)
            point.touch()
            steps.append(["mount", "--bind", "-o", "ro" if is_read_only else "rw", source, point])
        (root / "proc").mkdir(exist_ok=True)
        steps += [["mount", "-t", "proc", "proc", root / "proc"], ["mount", "-o", "remount,bind,ro", root]]
        user, group = self.image.user.split(":")
        variables = [f"{name}={value}" for name, value in (self.image.environment | self.environment).items()]
        enter = [shutil.which("unshare"), "--root", root, "--setgid", group, "--setuid", user, "--"]
        program = self.image.entrypoint + (self.arguments or self.image.command)
        steps.append(["exec", "setpriv", "--no-new-privs", "env", "-i", *variables, *enter, *program])
        script = " && ".join(shlex.join(map(str, step)) for step in steps)
        isolate = ["unshare", "--mount", "--uts", "--pid", "--fork"]
        return ["ip", "netns", "exec", self.host.namespace, *isolate, "sh", "-c", script]

    def start(self):
        self.process = subprocess.Popen(self.command(), stdin=subprocess.DEVNULL)
        return self

    def stop(self, number=signal.SIGTERM):
        """Signals the program, which is the child of `unshare`, and returns its exit code."""
        if self.process.poll() is None:
            children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
            os.kill(int(until(children.read_text)), number)
        return self.process.wait(DEADLINE_SECONDS)

    def exec_command(self, *command):
        """The command line that runs another program with this container's network, mounts and environment."""
        return replace(self, image=replace(self.image, entrypoint=[]), arguments=list(command)).command()

    def execute(self, *command, **options):
        return run(*self.exec_command(*command), **options)
