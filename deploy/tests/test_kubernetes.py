"""Starts the pods of the StatefulSet as a kubelet would."""

import json
import re
import shlex
import signal
import subprocess
from dataclasses import replace
from pathlib import Path

import manual
import pytest
import yaml
from sandbox import DEADLINE_SECONDS, Container, get, run, until


class Cluster:
    def __init__(self, image, network, directory, secret):
        self.network, self.directory, self.secret, self.pods = network, directory, secret, {}
        self.namespace = yaml.safe_load(Path("deploy/kubernetes/kustomization.yaml").read_text())["namespace"]
        self.statefulset = yaml.safe_load(Path("deploy/kubernetes/statefulset.yaml").read_text())
        self.spec = self.statefulset["spec"]["template"]["spec"]
        self.security = self.spec["securityContext"]
        self.image = replace(image, user="{runAsUser}:{runAsGroup}".format(**self.security))

    def volume(self, name):
        """With fsGroup, a volume belongs to root and to that group."""
        path = self.directory / name
        run("install", "-d", "-m", "2775", "-g", str(self.security["fsGroup"]), path)
        return path

    def volumes(self, host):
        claims = [claim["metadata"]["name"] for claim in self.statefulset["spec"]["volumeClaimTemplates"]]
        volumes = {name: self.volume(f"{name}-{host.name}") for name in claims}
        for volume in self.spec["volumes"]:
            path = volumes[volume["name"]] = self.volume(f"{volume['name']}-{host.namespace}")
            for item in volume.get("secret", {}).get("items", []):
                (path / item["path"]).write_bytes(self.secret[item["key"]])
                (path / item["path"]).chmod(volume["secret"]["defaultMode"])
        return volumes

    def container(self, spec, host, volumes):
        # What Kubernetes would inject if somebody enabled service links.
        environment = {"ENROUTE_PORT": "tcp://192.0.2.254:7440", "ENROUTE_SERVICE_HOST": "192.0.2.254"}
        fields = {"metadata.name": host.name, "metadata.namespace": self.namespace}
        for variable in spec.get("env", []):
            value = variable.get("value") or fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            environment[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda name: environment[name[1]], value)
        mounts = [(volumes[it["name"]], it["mountPath"], it.get("readOnly", False)) for it in spec["volumeMounts"]]
        return Container(self.image, host, spec.get("args"), environment, mounts)

    def start_pod(self, name):
        domain = f"{self.namespace}.svc.cluster.local"
        host = self.network.add_host(name, search=f"{domain} svc.cluster.local cluster.local")
        volumes = self.volumes(host)
        for spec in self.spec["initContainers"]:
            run(*self.container(spec, host, volumes).command())
        self.pods[name] = self.container(self.spec["containers"][0], host, volumes).start()
        self.network.records[f"{name}.{self.statefulset['spec']['serviceName']}.{domain}"] = host.address

    def delete_pod(self, name):
        pod = self.pods.pop(name)
        assert pod.stop() == 0
        self.network.remove_host(pod.host)

    def wait_until_ready(self):
        [spec] = self.spec["containers"]
        ports = {port["name"]: port["containerPort"] for port in spec["ports"]}
        for pod in self.pods.values():
            for probe in [spec[kind]["httpGet"] for kind in ["startupProbe", "livenessProbe", "readinessProbe"]]:
                url = f"http://{pod.host.address}:{ports[probe['port']]}{probe['path']}"
                until(lambda url=url: get(url))
            until(lambda pod=pod: f"\nenroute_brokers {len(self.pods)}\n" in self.metrics(pod))

    def metrics(self, pod):
        return get(f"http://{pod.host.address}:7480/metrics", self.secret["token"].decode().strip())


@pytest.fixture(scope="module")
def cluster(image, network, tmp_path_factory):
    *preparation, _, create_secret = manual.commands("Kubernetes")
    for command in preparation:
        manual.shell(command)
    files = re.findall(r"--from-file=(?:([\w-]+)=)?(\S+)", create_secret)
    secret = {key or file: Path(file).read_bytes() for key, file in files}
    cluster = Cluster(image, network, tmp_path_factory.mktemp("volumes"), secret)
    for number in range(cluster.statefulset["spec"]["replicas"]):
        cluster.start_pod(f"{cluster.statefulset['metadata']['name']}-{number}")
    cluster.wait_until_ready()
    yield cluster
    for pod in cluster.pods.values():
        pod.stop(signal.SIGKILL)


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
    cluster.wait_until_ready()
    # The consumer starts at another broker, which sends it to the address that the home announces.
    received = cluster.pods["enroute-2"].execute("enroute", "sub", "--durable", "orders", "--count", "100")
    assert [json.loads(line)["n"] for line in received.splitlines()] == list(range(100))
