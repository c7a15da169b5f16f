"""Runs the network of deploy/kubernetes."""

import json
import re
import shlex
import subprocess

import manual
import pytest
from kubelet import Cluster, create_secret
from sandbox import DEADLINE_SECONDS, get, run, until


def wait_until_joined(cluster):
    cluster.wait_until_ready()
    for pod in cluster.pods.values():
        until(lambda pod=pod: f"\nenroute_brokers {len(cluster.pods)}\n" in cluster.metrics(pod))


@pytest.fixture(scope="module")
def cluster(image, network, tmp_path_factory):
    directory = tmp_path_factory.mktemp("volumes")
    cluster = Cluster("deploy/kubernetes", image, network, directory, create_secret(manual.commands("Kubernetes")))
    cluster.start()
    wait_until_joined(cluster)
    yield cluster
    cluster.stop()


def test_three_pods_join(cluster):
    [(command, output)] = manual.examples("Kubernetes")
    name, inner, rest = re.fullmatch(r"kubectl -n enroute exec (\S+) -c broker -- (.*?)( \|.*)", command).groups()
    until(lambda: manual.shell(shlex.join(cluster.pods[name].exec_command(*inner.split())) + rest) == output)


def test_clients_need_credentials(cluster):
    address = cluster.pods["enroute-0"].host.address
    with pytest.raises(OSError, match="401"):
        get(f"http://{address}:7480/metrics")
    status = ["enroute", "status", "--broker", f"{address}:7440"]
    refused = subprocess.run(status, capture_output=True, text=True, timeout=DEADLINE_SECONDS)
    assert refused.returncode == 1 and "invitation" in refused.stderr

    run("enroute", "invite", "--role", "client", "--data-dir", "client", "--output", "client.invitation")
    run(*status, "--identity", "client", "--invitation-file", "client.invitation")


def test_a_replaced_pod_rejoins_from_a_new_address_and_keeps_its_subscription(cluster):
    cluster.pods["enroute-0"].execute("enroute", "durable", "create", "orders", "n >= 0")
    cluster.delete_pod("enroute-0")
    events = "".join(f'{{"n":{n}}}\n' for n in range(100))
    cluster.pods["enroute-1"].execute("enroute", "pub", "--durable", input=events)
    cluster.start_pod("enroute-0")
    wait_until_joined(cluster)
    # The consumer starts at another broker, which sends it to the address that the home announces.
    received = cluster.pods["enroute-2"].execute("enroute", "sub", "--durable", "orders", "--count", "100")
    assert [json.loads(line)["n"] for line in received.splitlines()] == list(range(100))
