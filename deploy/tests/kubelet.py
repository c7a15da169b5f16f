"""Starts the pods of a StatefulSet as a kubelet would."""

import re
import signal
from dataclasses import replace
from pathlib import Path

import manual
import yaml
from sandbox import Container, get, run, until


def create_secret(commands):
    """Runs the manual's commands except the two of kubectl, and returns the content of the Secret that they create."""
    *preparation, _, create = commands
    for command in preparation:
        manual.shell(command)
    files = re.findall(r"--from-file=(?:([\w-]+)=)?(\S+)", create)
    return {key or file: Path(file).read_bytes() for key, file in files}


def quantity(text):
    """Converts a size such as 1Gi to bytes."""
    return int(text[:-2]) << {"Mi": 20, "Gi": 30}[text[-2:]]


class Cluster:
    def __init__(self, manifests, image, network, directory, secret):
        self.network, self.directory, self.secret, self.pods = network, directory, secret, {}
        self.namespace = yaml.safe_load(Path(manifests, "kustomization.yaml").read_text())["namespace"]
        self.statefulset = yaml.safe_load(Path(manifests, "statefulset.yaml").read_text())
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
            source = variable.get("valueFrom", {})
            if "resourceFieldRef" in source:
                kind, resource = source["resourceFieldRef"]["resource"].split(".")
                value = str(quantity(spec["resources"][kind][resource]))
            else:
                value = variable.get("value") or fields[source["fieldRef"]["fieldPath"]]
            environment[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda name: environment[name[1]], value)
        mounts = [(volumes[it["name"]], it["mountPath"], it.get("readOnly", False)) for it in spec["volumeMounts"]]
        return Container(self.image, host, spec.get("args"), environment, mounts)

    def start(self):
        for number in range(self.statefulset["spec"]["replicas"]):
            self.start_pod(f"{self.statefulset['metadata']['name']}-{number}")

    def stop(self):
        for pod in self.pods.values():
            pod.stop(signal.SIGKILL)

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

    def metrics(self, pod):
        return get(f"http://{pod.host.address}:7480/metrics", self.secret["token"].decode().strip())
