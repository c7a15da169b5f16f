"""The tables that compare whole brokers with other systems."""

from collections.abc import Iterable
from statistics import median

from .cells import markdown, rounded, rows_of, with_spread
from .runner import Failure, Json, Runner, table


class Runs:
    """The medians of the runs of `enroute-bench forward` for one system and case."""

    def __init__(self, report: Json, system: str, **case: int) -> None:
        is_system = (run for run in report["runs"] if run["system"] == system.replace("-", "_"))
        runs = [run for run in is_system if case.items() <= run["case"].items()]
        has_lost = any(phase["lost"] for run in runs for phase in [run, *run["loads"]])
        if not runs or (has_lost and system.startswith("enroute")):
            raise Failure(f"{system} {'lost events' if runs else 'was not measured'} in the case {case}")
        self.runs = runs
        self.rate = with_spread([run["events_per_second"] * run["case"]["subscribers"] for run in runs])
        if has_lost:
            self.rate += ", with losses"
        # The first process is the publisher, and the second is its broker.
        costs = (run["processes"][1]["processor_seconds_per_million"] / run["case"]["subscribers"] for run in runs)
        self.cpu = rounded(median(costs))

    def latencies(self) -> list[str]:
        """The 99th percentile at the common rate, and the median of a single event."""
        loaded = with_spread([run["loads"][0]["latency_microseconds"][1] / 1000 for run in self.runs])
        return [loaded, rounded(median(run["alone_microseconds"] for run in self.runs) / 1000)]


def forward(run: Runner, systems: Iterable[str], cases: str) -> Json:
    return run.report(f"forward --standalone --systems {','.join(systems)} {cases} --foreign 0 {run.rounds()}")


@table("nats-server", "enroute-bench-peers")
def forwarding(run: Runner) -> list[str]:
    systems = {"enroute": "Enroute", "nats-tls": "NATS", "zenoh-tls": "Zenoh"}
    report = forward(run, systems, "--brokers 1,3 --bodies 300 --subscribers 1 --latency-at 50000")
    rows = []
    for brokers in [1, 3]:
        for system, name in systems.items():
            runs = Runs(report, system, brokers=brokers)
            rows.append([name, str(brokers), runs.rate, runs.cpu, *runs.latencies()])
    return markdown(["system", "brokers", "events/s", "CPU µs", "p99, ms", "idle, ms"], rows)


@table("nats-server", "enroute-bench-peers")
def sizes(run: Runner) -> list[str]:
    systems = {"enroute": "Enroute", "nats-tls": "NATS", "zenoh-tls": "Zenoh"}
    systems |= {"nats": "NATS, plaintext, minimal client", "zenoh": "Zenoh, plaintext"}
    report = forward(run, systems, "--brokers 1 --bodies 100,16384 --subscribers 1,100 --latency-at 0")
    rows = []
    for body, subscribers in [(100, 1), (16384, 1), (100, 100)]:
        for system, name in systems.items():
            runs = Runs(report, system, body=body, subscribers=subscribers)
            rows.append([name, f"{body:,}", str(subscribers), runs.rate, runs.cpu])
    return markdown(["system", "bytes", "subscribers", "deliveries/s", "CPU µs"], rows)


@table("nats-server", "enroute-bench-peers")
def guarantees(run: Runner) -> list[str]:
    cases = "--modes reliable,durable --brokers 1 --bodies 300 --subscribers 1 --latency-at 20000"
    report = forward(run, ["enroute", "jetstream"], cases)
    rows = []
    for system, name, guarantee in [
        ("enroute-reliable", "Enroute, reliable", "in the broker's memory"),
        ("enroute-durable", "Enroute, durable", "synced to disk"),
        ("jetstream", "JetStream, plaintext, no consumer acks", "written to a file, not synced"),
    ]:
        runs = Runs(report, system)
        rows.append([name, guarantee, runs.rate, runs.cpu, *runs.latencies()])
    return markdown(["system", "an acknowledged event is", "events/s", "CPU µs", "p99, ms", "idle, ms"], rows, labels=2)


@table("nats-server", "mosquitto", "nginx")
def fan_out(run: Runner) -> list[str]:
    return run.printed_table(f"fan-out --subscribers {run.size('10000', '100')} {run.rounds(seconds=2)}")


@table("nats-server")
def replicas(run: Runner) -> list[str]:
    return run.printed_table(f"replicas {run.rounds()} --failovers {run.size('3', '1')}")


@table("rumqttd", "mosquitto")
def mqtt(run: Runner) -> list[str]:
    return run.printed_table("mqtt " + run.rounds())


@table("rabbitmq-server", "erl", "epmd", "enroute-bench-peers")
def filtering(run: Runner) -> list[str]:
    quick = "--stored 30000 --live 30000 --seconds 0 --rounds 1"
    return run.printed_table("filtering " + run.size("--stored 300000 --live 100000 --rounds 3", quick))


def memory_table(run: Runner, system: str, settle_seconds: int) -> list[str]:
    size = run.size(f"--settle {settle_seconds}", "--settle 0 --rows churn --topics 1000")
    return run.printed_table(f"memory --systems {system} {size}")


@table("mosquitto")
def memory(run: Runner) -> list[str]:
    # Only Mosquitto's peak is shown, so it need not settle.
    own, others = rows_of(memory_table(run, "enroute", 20)), rows_of(memory_table(run, "mosquitto", 1))
    rows = []
    for load, _, peak, later, refused, *_ in own:
        # Mosquitto has no row for browsers, and two rows have the same name.
        other = others.pop(0)[2] if others and others[0][0] == load else ""
        rows.append([load, peak, later, refused, other])
    return markdown(["load", "peak, MiB", "20 s later, MiB", "refused messages", "Mosquitto's peak, MiB"], rows)


@table()
def leader_memory(run: Runner) -> list[str]:
    rows = [[load, peak, refused] for load, _, peak, _, refused, *_ in rows_of(memory_table(run, "leader", 3))]
    return markdown(["load", "peak, MiB", "refused messages"], rows)


@table("mosquitto", "mosquitto_pub", "mosquitto_sub", is_timed=False)
def slow_links(run: Runner) -> list[str]:
    command = run.size("uplink", "uplink --quick")
    lines = run.printed_table(f"{command} --scenarios thin,flights,readings,idle,windows,fleet")
    uncompressed = run.printed_table(f"{command} --scenarios thin,flights,readings --compression off")
    lines += [line.replace("| ", "| without compression: ", 1) for line in uncompressed[2:]]
    return [line.replace(", 0 dropped links", "") for line in lines]


@table("mosquitto", "mosquitto_pub", "mosquitto_sub", is_timed=False)
def fresh_events(run: Runner) -> list[str]:
    return run.repeated_table("enroute-bench uplink --scenarios fresh" + run.size("", " --quick"))
