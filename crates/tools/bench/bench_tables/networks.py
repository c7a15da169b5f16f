"""The tables of whole networks, mostly from netsim."""

import os
from statistics import mean

from .cells import markdown
from .runner import Json, Runner, table, table_in

STRATEGIES = {"flooding": "flooding", "one shared tree, covering": "shared tree", "enroute": "Enroute"}
FLEET = "netsim/scenarios/fleet/sites.toml"


def with_interval(figure: Json, unit: int, digits: int) -> str:
    """Formats a mean, and its confidence interval unless that rounds to zero."""
    value, within = figure["mean"] / unit, round((figure["within"] or 0) / unit, digits)
    return f"{value:,.{digits}f}" + (f" ± {within:,.{digits}f}" if within else "")


@table(is_timed=False)
def crossings(run: Runner) -> list[str]:
    columns = {
        "links per event": ("links_per_event", 1, 2),
        "stretch": ("stretch", 1, 2),
        "events on the busiest link": ("busiest_link_events", 1, 0),
        "event kB": ("event_bytes", 1000, 0),
        "control kB": ("control_bytes", 1000, 1),
        "table filters": ("table_filters", 1, 0),
    }
    rows = []
    for scenario in ["january", "hundred"]:
        report = run.simulation(f"compare netsim/scenarios/{scenario}.toml --seeds {run.size('5', '1')}")
        for series in report["series"]:
            means = {figure["what"]: figure for figure in series["means"]}
            cells = [with_interval(means[name], unit, digits) for name, unit, digits in columns.values()]
            rows.append([scenario, STRATEGIES[series["scheme"]], *cells])
    return markdown(["scenario", "strategy", *columns], rows, labels=2)


@table(is_timed=False)
def large_networks(run: Runner) -> list[str]:
    rows = []
    for brokers in [10, 100] if run.is_quick else [10, 100, 1000, 10000]:
        # The first phase is the start of the network, which the larger scenarios skip.
        phases = run.simulation(f"run netsim/scenarios/scale/changes-{brokers}.toml")["settles"][1:]
        rows.append([f"{brokers:,}", *(f"{it['control']['bytes']:,}; {it['took_us'] / 1e6:.2f} s" for it in phases)])
    header = ["brokers", "ten new publishers", "one subscription", "one link fails", "one broker crashes"]
    return markdown(header, rows, labels=0)


@table(is_timed=False)
def healing(run: Runner) -> list[str]:
    seeds = range(1, 2 if run.is_quick else 21)
    reports = [run.simulation("compare netsim/scenarios/scale/healing-1000.toml", f"--seed={seed}") for seed in seeds]
    rows = []
    for schemes in zip(*(report["schemes"] for report in reports), strict=True):
        # The third phase is the second after the first failure.
        phases = [scheme["losses"][2] for scheme in schemes]
        lost = [phase["lost"] for phase in phases]
        numbers = [mean(phase["expected"] for phase in phases), mean(lost), min(lost), max(lost)]
        rows.append([STRATEGIES[schemes[0]["name"]], *(f"{number:,.0f}" for number in numbers)])
    return markdown(["strategy", "expected deliveries", "lost: mean", "minimum", "maximum"], rows)


@table(is_timed=False)
def fleets(run: Runner) -> list[str]:
    sizes = [3, 10] if run.is_quick else [100, 1000]
    reports = [run.simulation(f"run {FLEET} --leaves {leaves}") for leaves in sizes]
    rows = [
        [f"`{phases[0]['phase']}`", *(f"{phase['uplink_bytes']:,}" for phase in phases)]
        for phases in zip(*(report["simulated"]["phases"] for report in reports), strict=True)
    ]
    rows.append(["a month, estimated", *(f"{report['month']['site_megabytes']:.1f} MB" for report in reports)])
    return markdown(["phase", *(f"bytes per uplink, {leaves:,} leaves" for leaves in sizes)], rows)


@table("netsim-real")
def accuracy(run: Runner) -> list[str]:
    scenarios = ["flights"] if run.is_quick else []
    return table_in(run.output("python3 crates/tools/bench/accuracy", f"--programs={run.programs}", *scenarios))


@table("nats-server")
def regions(run: Runner) -> list[str]:
    sizes = ["--brokers=4", "--events=20"] if run.is_quick else []
    return table_in(run.output("python3 crates/tools/bench/regions", f"--enroute={run.programs / 'enroute'}", *sizes))


@table()
def region_recovery(run: Runner) -> list[str]:
    command = "python3 crates/tools/bench/regions --recovery"
    return table_in(run.output(command, f"--enroute={run.programs / 'enroute'}"))


@table()
def shared_replays(run: Runner) -> list[str]:
    command = "python3 crates/tools/bench/regions --replays"
    return table_in(run.output(command, f"--enroute={run.programs / 'enroute'}"))


@table("ss")
def many_hubs(run: Runner) -> list[str]:
    sizes = ["--hubs=4", "--sites=1", "--seconds=3"] if run.is_quick else []
    command = "python3 crates/tools/bench/hubs --rows readings,restart,failure"
    return table_in(run.output(command, f"--enroute={run.programs / 'enroute'}", *sizes))


@table("ss")
def hub_filters(run: Runner) -> list[str]:
    sizes = ["--remote-filters=4000"] if run.is_quick else []
    command = "python3 crates/tools/bench/hubs --rows foreign,memory"
    return table_in(run.output(command, f"--enroute={run.programs / 'enroute'}", *sizes))


@table("nats-server", "mosquitto", "mosquitto_sub", "device/enroute")
def device(run: Runner) -> list[str]:
    sizes = ["--readings=1000", "--idle-seconds=1"] if run.is_quick else []
    programs = [f"--enroute={run.programs / 'enroute'}", f"--site={os.environ['ENROUTE_DEVICE']}"]
    return table_in(run.output("python3 crates/tools/bench/device compare", *programs, *sizes))


@table("netsim-real", is_timed=False)
def real_fleet(run: Runner) -> list[str]:
    rows = []
    for phase in run.simulation(f"real {FLEET} --leaves {run.size('100', '3')}")["real"]["phases"]:
        peak = max(hub["memory_bytes"] or 0 for hub in phase["hubs"])
        rows.append([f"`{phase['phase']}`", f"{phase['uplink_bytes']:,}", str(peak >> 20)])
    return markdown(["phase", "bytes per uplink", "a hub's peak memory, MiB"], rows)
