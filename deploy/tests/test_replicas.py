"""Runs the replica set of deploy/kubernetes-replicas."""

import contextlib
import json
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import manual
import pytest
from kubelet import Cluster, create_secret
from sandbox import DEADLINE_SECONDS, get, until

PAGE = "operations/high-availability.md"


@pytest.fixture(scope="module")
def cluster(image, network, tmp_path_factory):
    # The other manifests have a network key of their own.
    with contextlib.chdir(tmp_path_factory.mktemp("secret")):
        secret = create_secret(manual.commands("Kubernetes", PAGE))
    cluster = Cluster("deploy/kubernetes-replicas", image, network, tmp_path_factory.mktemp("volumes"), secret)
    cluster.start()
    cluster.wait_until_ready()
    yield cluster
    cluster.stop()


def test_three_replicas_are_ready(cluster):
    [(command, output)] = manual.examples("Kubernetes", PAGE)
    name, inner, rest = re.fullmatch(r"kubectl -n orders exec (\S+) -c broker -- (.*?)( \|.*)", command).groups()
    until(lambda: manual.shell(shlex.join(cluster.pods[name].exec_command(*inner.split())) + rest) == output)


def test_clients_need_credentials_at_every_replica(cluster):
    def refusal(pod):
        status = ["enroute", "status", "--broker", f"{pod.host.address}:7440"]
        return subprocess.run(status, capture_output=True, text=True, timeout=DEADLINE_SECONDS).stderr

    for pod in cluster.pods.values():
        until(lambda pod=pod: "invitation" in refusal(pod) and "refused the connection" in refusal(pod))


def test_the_alerts_and_panels_use_metrics_that_exist(cluster):
    files = "".join(Path("deploy/monitoring", name).read_text() for name in ["alerts.yml", "grafana.json"])
    names = set(re.findall(r"enroute_replica_\w+", files))
    pod = cluster.pods["enroute-0"]
    assert names
    for name in names:
        until(
            lambda name=name: f"# TYPE {name} " in cluster.metrics(pod) + get(f"http://{pod.host.address}:7442/metrics")
        )


def test_events_survive_a_rolling_update_and_the_loss_of_a_volume(cluster):
    def execute(*arguments, **options):
        return until(lambda: [cluster.pods["enroute-0"].execute("enroute", *arguments, **options)])[0]

    execute("durable", "create", "orders", "n >= 0")
    events = ""
    for number, name in enumerate(["enroute-2", "enroute-1", "enroute-0"]):
        events += f'{{"n":{number}}}\n'
        execute("pub", "--durable", "--producer-id", "shop", input=events)
        cluster.delete_pod(name)
        if name == "enroute-1":
            shutil.rmtree(cluster.directory / f"data-{name}")
        # The pod returns with a new IP address.
        cluster.start_pod(name)
        cluster.wait_until_ready()
    backlog = execute("durable", "peek", "orders")
    assert [json.loads(line)["n"] for line in backlog.splitlines()] == [0, 1, 2]
