"""Starts the services of compose.yaml, and runs the alerts and the dashboard against their Prometheus."""

import json
import re
import shutil
import signal
import urllib.parse
from pathlib import Path

import manual
import pytest
import yaml
from sandbox import Container, Image, get, run, until


def prometheus_image(root):
    """A substitute for the official image, with the same user and data directory."""
    program = shutil.which("prometheus")
    for file in [program, *re.findall(r"/\S+", run("ldd", program))]:
        run("install", "-D", file, f"{root}{file}")
    run("install", "-d", "-m", "755", "-o", "65534", root, root / "prometheus")
    return Image(root, "65534:65534", [program])


def mounts(service, compose, image, volumes):
    for volume in service["volumes"]:
        source, target, *mode = volume.split(":")
        if source in compose["volumes"]:
            # An engine fills a new volume from the image, including the owner.
            run("cp", "-a", f"{image.root}{target}", volumes / source)
        yield volumes / source if source in compose["volumes"] else Path("deploy", source), target, mode == ["ro"]
    for name in service["secrets"]:
        yield Path("deploy", compose["secrets"][name]["file"]), f"/run/secrets/{name}", True


@pytest.fixture(scope="module")
def services(image, network, tmp_path_factory):
    *preparation, start = manual.commands("Compose")
    for command in preparation:
        manual.shell(command)
    compose = yaml.safe_load(Path(re.search(r"-f (\S+) up", start)[1]).read_text())
    images = {"${ENROUTE_IMAGE": image, "quay.io/prometheus/prometheus": prometheus_image(tmp_path_factory.mktemp("p"))}
    volumes, containers = tmp_path_factory.mktemp("volumes"), {}
    for name, service in compose["services"].items():
        assert all(port.startswith("127.0.0.1:") for port in service["ports"])
        own = images[service["image"].split(":")[0]]
        host = network.add_host(service.get("hostname", name), search=".")
        network.records[name] = host.address
        attached = list(mounts(service, compose, own, volumes))
        containers[name] = Container(
            own, host, service.get("command"), service.get("environment", {}), attached
        ).start()
    for name, service in compose["services"].items():
        if check := service.get("healthcheck"):
            until(lambda name=name, check=check: containers[name].execute(*check["test"][1:]))
    yield containers
    for container in containers.values():
        container.stop(signal.SIGKILL)


def query(services, expression):
    address = services["prometheus"].host.address
    answer = json.loads(get(f"http://{address}:9090/api/v1/query?query={urllib.parse.quote(expression)}"))
    return answer["data"]["result"]


def wait_for_data(services, expression):
    print("waiting for", expression)
    return until(lambda: query(services, expression))


def values(services, expression):
    return [series["value"][1] for series in query(services, expression)]


def test_three_brokers_join_and_are_scraped(services):
    [(command, output)] = manual.examples("Compose")
    until(lambda: manual.shell(command.replace("localhost", services["broker1"].host.address)) == output)
    until(lambda: values(services, "enroute_brokers") == ["3"] * 3)
    with pytest.raises(OSError, match="401"):
        get(f"http://{services['broker1'].host.address}:7480/metrics")


def test_the_alerts_use_metrics_and_problems_that_exist(services):
    services["broker1"].execute("enroute", "durable", "create", "alerts", "TRUE")
    group, of_replicas = yaml.safe_load(Path("deploy/monitoring/alerts.yml").read_text())["groups"]
    tests = yaml.safe_load(Path("deploy/tests/alerts.yml").read_text())["tests"]
    assert [rule["alert"] for rule in group["rules"] + of_replicas["rules"]] == [test["name"] for test in tests]
    expressions = " ".join(rule["expr"] for rule in group["rules"])
    kinds = "|".join(re.findall(r'kind[=!]~"(.*?)"', expressions)).split("|")
    for series in {*re.findall(r"enroute_\w+", expressions), *(f'enroute_problem{{kind="{kind}"}}' for kind in kinds)}:
        wait_for_data(services, series)


def test_a_killed_broker_is_noticed_and_every_panel_has_data(services):
    until(lambda: values(services, "enroute_brokers") == ["3"] * 3)
    services["broker1"].execute("enroute", "durable", "create", "orders", "kind = 'order'")
    services["broker2"].execute("enroute", "pub", "--durable", input='{"kind":"order"}\n' * 7)
    services["broker3"].stop(signal.SIGKILL)
    until(lambda: values(services, 'enroute_durable_backlog{subscription="orders"}') == ["7"])
    for alert in ["EnrouteBrokerDown", "EnrouteBrokersMissing", "EnrouteSubscriptionAbandoned"]:
        wait_for_data(services, f'ALERTS{{alertname="{alert}"}}')

    dashboard = json.loads(Path("deploy/monitoring/grafana.json").read_text())
    selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", dashboard["templating"]["list"][1]["query"]).groups()
    instances = [series["metric"][label] for series in query(services, selector)]
    assert len(instances) == 3
    targets = [target for panel in dashboard["panels"] for target in panel.get("targets", [])]
    # test_replicas.py checks the others.
    targets = [target for target in targets if "enroute_replica_" not in target["expr"]]
    assert targets
    for target in targets:
        expression = target["expr"].replace("$instance", "|".join(instances)).replace("$__rate_interval", "5m")
        # A fallback would hide a wrong name.
        expression = expression.removesuffix(" or vector(0)")
        series = wait_for_data(services, expression)
        assert set(re.findall(r"{{(\w+)}}", target.get("legendFormat", ""))) <= set(series[0]["metric"]), expression
