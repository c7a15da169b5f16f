"""The tests of `deploy/check --full`, which need the tools of Kubernetes, Docker Compose and GitHub Actions."""

import json
import os
import subprocess
from pathlib import Path

import manual
import pytest
import yaml
from sandbox import run, until

SERVERS = [
    "etcd --data-dir etcd --unsafe-no-fsync",
    "kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 127.0.0.1"
    " --endpoint-reconciler-type none --service-cluster-ip-range 198.51.100.0/24 --cert-dir ."
    " --token-auth-file users.csv --authorization-mode RBAC --service-account-issuer https://localhost"
    " --service-account-key-file accounts.key --service-account-signing-key-file accounts.key",
    "kube-controller-manager --kubeconfig config --leader-elect=false --secure-port 0"
    " --controllers statefulset,serviceaccount,disruption",
]


@pytest.fixture(scope="module")
def control_plane(tmp_path_factory):
    directory, token = tmp_path_factory.mktemp("kubernetes"), os.urandom(16).hex()
    (directory / "users.csv").write_text(f"{token},admin,1,system:masters\n")
    run("openssl", "genrsa", "-out", directory / "accounts.key", "2048")
    cluster = {"server": "https://127.0.0.1:6443", "certificate-authority": "apiserver.crt"}
    config = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (directory / "config").write_text(json.dumps(config))
    os.environ["KUBECONFIG"] = str(directory / "config")
    processes = []
    for command in SERVERS:
        with open(directory / f"{command.split()[0]}.log", "w") as log:
            processes.append(subprocess.Popen(command.split(), cwd=directory, stderr=log))
        if command.startswith("kube-apiserver"):
            until(lambda: run("kubectl", "get", "--raw", "/readyz"))
    # A dry run does not create the namespace that the other objects need.
    run("kubectl", "apply", "-f", "deploy/kubernetes/namespace.yaml")
    yield
    for process in processes:
        process.kill()
        process.wait()


DRY_RUN = ["kubectl", "apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors"]


def test_the_manifests_pass_a_dry_run(control_plane):
    assert "statefulset.apps/enroute created" in run(*DRY_RUN, "-k", "deploy/kubernetes")


def test_the_replicas_pass_a_dry_run(control_plane):
    run("kubectl", "apply", "-f", "deploy/kubernetes-replicas/namespace.yaml")
    assert "statefulset.apps/enroute created" in run(*DRY_RUN, "-k", "deploy/kubernetes-replicas")


def test_the_dry_run_refuses_a_pod_that_is_not_restricted(control_plane):
    statefulset = yaml.safe_load(Path("deploy/kubernetes/statefulset.yaml").read_text())
    del statefulset["spec"]["template"]["spec"]["securityContext"]["runAsNonRoot"]
    with pytest.raises(AssertionError, match="would violate PodSecurity"):
        run(*DRY_RUN, "-n", "enroute", "-f", "-", input=json.dumps(statefulset))


def test_the_commands_of_the_manual_create_three_pods(control_plane):
    for command in manual.commands("Kubernetes"):
        manual.shell(command)

    def items(kind):
        return json.loads(run("kubectl", "-n", "enroute", "get", kind, "-o", "json"))["items"]

    until(lambda: len(items("pods")) == len(items("persistentvolumeclaims")) == 3)
    [secret], pod = items("secrets"), items("pods")[0]
    for source in [volume["secret"] for volume in pod["spec"]["volumes"] if "secret" in volume]:
        assert source["secretName"] == secret["metadata"]["name"]
        assert source["defaultMode"] == 0o440 and all(item["key"] in secret["data"] for item in source["items"])
    for service in items("services"):
        assert service["spec"]["selector"].items() <= pod["metadata"]["labels"].items()
    assert pod["spec"]["subdomain"] in [service["metadata"]["name"] for service in items("services")]


def test_docker_compose_accepts_the_file():
    config = json.loads(run("docker-compose", "-f", "deploy/compose.yaml", "config", "--format", "json"))
    assert config["services"]["broker1"]["image"] == "localhost/enroute"


def test_actionlint_accepts_the_workflow():
    run("actionlint", *manual.REPOSITORY.glob(".github/workflows/*.yml"))
