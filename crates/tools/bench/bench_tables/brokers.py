"""The tables about the features of a broker."""

from statistics import median

from .cells import markdown, medians, rounded, rows_of
from .comparisons import Runs
from .runner import Runner, extract, table, table_in


@table()
def parallel(run: Runner) -> list[str]:
    return run.printed_table("parallel " + run.size("--events 4000 --rounds 3", "gaps --events 200 --rounds 1"))


@table()
def catch_up(run: Runner) -> list[str]:
    return run.printed_table("catch-up " + run.size("--events 200000 --rounds 3", "--events 2000 --rounds 1"))


@table()
def replay(run: Runner) -> list[str]:
    return run.printed_table("replay " + run.size("--months 12 --rounds 3", "--months 1 --rounds 1"))


@table()
def json_paths(run: Runner) -> list[str]:
    return run.printed_table("json " + run.size("--events 300000 --rounds 3", "--events 20000 --rounds 1"))


@table()
def delivery(run: Runner) -> list[str]:
    full = "--foreign 1000000 --foreign-clients 1,1000 --foreign-brokers 0,100"
    size = run.size(full, "--foreign 2000 --foreign-clients 1,5 --foreign-brokers 0,2")
    single = f"--brokers 1 --bodies 300 --subscribers 1 --latency-at 0 {run.rounds()}"
    report = run.report(f"forward --standalone --systems enroute --workload w3 {size} {single}")
    rows = []
    cases = dict.fromkeys((it["case"]["foreign_clients"], it["case"]["foreign_brokers"]) for it in report["runs"])
    for clients, brokers in cases:
        owners = f"{brokers} other brokers" if brokers else f"{clients:,} clients" if clients > 1 else "one client"
        runs = Runs(report, "enroute", foreign_clients=clients, foreign_brokers=brokers)
        results = [it["matching"] for it in runs.runs]
        per_match = median(it["broker_microseconds"] / it["matches_per_event"] for it in results)
        matcher = median(it["matcher_microseconds"] for it in results)
        rows.append([owners, runs.rate, runs.cpu, rounded(matcher), rounded(per_match)])
    return markdown(["subscriptions of", "events/s", "CPU µs per event", "matcher alone", "per delivered match"], rows)


@table()
def restart(run: Runner) -> list[str]:
    command = "enroute-bench restart --subscriptions " + run.size("1000000", "10000")
    return run.repeated_table(command, "--enroute", str(run.programs / "enroute"))


@table()
def filter_sets(run: Runner) -> list[str]:
    size = run.size("--alerts 100000 --events 100000", "--alerts 1000 --events 1000")
    outputs = [run.output(f"enroute-bench alerts scale {size}") for _ in range(run.round_count)]
    patterns = {
        "adding all filters": r"Adding \d+ alerts took (\S+) s",
        "adding all filters, replicas": r"On replicas: Adding \d+ alerts took (\S+) s",
        "restart after `kill -9`": r"A restart took (\S+) s",
    }
    times = [
        markdown(["operation", "time, s"], [[name, *extract(pattern, output)] for name, pattern in patterns.items()])
        for output in outputs
    ]
    return [*medians([table_in(output) for output in outputs]), "", *medians(times)]


@table()
def live_intake(run: Runner) -> list[str]:
    return run.repeated_table("enroute-bench live --keys " + run.size("500000", "2000"))


@table(is_timed=False)
def stored_tables(run: Runner) -> list[str]:
    lines = run.printed_table("live --store --keys " + run.size("1000000", "2000"))
    rows = [[step, *peaks] for step, _, *peaks in rows_of(lines)]
    return markdown(["step", "peak, MB", "with a reader of all rows, MB"], rows)


@table(is_timed=False)
def live_uplink(run: Runner) -> list[str]:
    return run.printed_table("live --uplink " + run.size("60", "3"))


@table("examples/devices", is_timed=False)
def mqtt_sessions(run: Runner) -> list[str]:
    count = run.size("100000", "2000")
    output = run.output("examples/devices", str(run.programs / "enroute"), count)
    run.commands = [f"cargo run --release -p enroute-gateway --example devices -- target/release/enroute {count}"]
    states = {
        "empty": "when empty:",
        f"{int(count):,} sessions": "sessions:",
        "plus as many retained messages of 32 bytes": "retained messages too:",
        "plus one queued message for each session": "each session too:",
        "restarted after `kill -9`": "kill -9, with",
    }
    rows = [[state, *extract(rf"{label} (\d+) MB", output)] for state, label in states.items()]
    return markdown(["state", "resident memory, MB"], rows)


@table("enroute-bridge", "confluent_kafka", is_timed=False)
def layouts(run: Runner) -> list[str]:
    full = "--filters 200000 --events 40000 --layouts one events filters both linked unadvertised"
    size = run.size(full, "--filters 2000 --events 1000 --layouts one both")
    return run.repeated_table(f"python3 crates/bridge/tests/layouts.py {size}")
