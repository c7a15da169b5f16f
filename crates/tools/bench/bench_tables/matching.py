"""The tables about matching, covering and merging, which run without a broker."""

import tempfile
from collections.abc import Iterable
from statistics import median

from .cells import markdown, medians, rounded, rows_of
from .runner import Json, Runner, extract, table, table_in

RULE_SETS = {
    "agents": "expressions for user agents",
    "logs": "expressions for log lines",
    "words": "searches for whole words, with `MATCHES`",
    "word-lists": "searches with `CONTAINS WORD`",
    "substrings": "searches with `ILIKE`",
    "two-fields": "searches with `ILIKE` in two attributes",
    "urls": "rules for URLs",
    "places": "rules for names on a map",
    "detection": "detection rules on 270 attributes",
}


def engines(run: Runner, workload: str, subscriptions: str, names: Iterable[str]) -> dict[str, Json]:
    options = f"--engines {','.join(names)} --events 300 --rounds {run.round_count} --seconds 1 --checked 4"
    report = run.report(f"match --workload {workload} --subscriptions {subscriptions} {options} --no-slowest")
    return {engine["name"]: engine for engine in report["engines"]}


@table()
def matching(run: Runner) -> list[str]:
    rows = []
    for workload in ["w1b", "w2", "w3", "w4", "flights"]:
        subscriptions = run.size("100000" if workload == "flights" else "1000000", "2000")
        results = engines(run, workload, subscriptions, ["enroute", "naive"])
        index, timed = results["enroute"], results["enroute"]["matching"]
        numbers = [timed["microseconds_median"], results["naive"]["matching"]["microseconds_median"]]
        numbers += [timed["matches_per_event"], index["insert_nanoseconds"] / 1000, timed["remove_nanoseconds"] / 1000]
        rows.append([f"{workload}, {int(subscriptions):,}", *map(rounded, [*numbers, index["bytes_per_subscription"]])])
    times = ["index, µs", "scan, µs", "matches per event", "insert, µs", "remove, µs"]
    return markdown(["workload, subscriptions", *times, "bytes each"], rows)


@table()
def shapes(run: Runner) -> list[str]:
    return run.printed_table("match --shapes --subscriptions " + run.size("100000", "200"))


@table()
def cliffs(run: Runner) -> list[str]:
    # A shape takes about seven seconds on a slow machine, so the default of 200 would take over 20 minutes.
    size = run.size("--shapes 50 --events 100", "--shapes 1 --filters 100")
    return run.printed_table(f"cliffs --seed 20270104 --selective key --worst 3 {size}")


@table("enroute-bench-peers")
def quamina(run: Runner) -> list[str]:
    values = "equality,ten-digits,imei,watch-list,prefix,ipv4,ipv6,membership"
    rows = []
    for names, size in [
        (values, "100000 --events 500 --build-seconds 6"),
        ("contains,ilike,regex", "1000 --events 100 --build-seconds 3"),
    ]:
        lines = run.printed_table(f"match --shapes {names} --quamina --subscriptions {run.size(size, '20')}")
        rows += [[name, *rest[2:]] for name, *rest in rows_of(lines)]
    return markdown(["shape", "filters", "Enroute, µs", "quamina, µs", "ratio"], rows)


@table()
def other_engines(run: Runner) -> list[str]:
    names = {"enroute": "Enroute", "naive": "scan", "a-tree": "a-tree", "rein": "REIN", "counting": "counting"}
    names |= {"enindex-letter": "published Enindex", "enindex": "improved Enindex"}
    rows = []
    for workload in ["w2", "w3"]:
        results = engines(run, workload, run.size("20000", "500"), names)
        rows.append([workload, *(rounded(results[name]["matching"]["microseconds_median"]) for name in names)])
    return markdown(["workload", *(f"{name}, µs" for name in names.values())], rows)


@table()
def thresholds(run: Runner) -> list[str]:
    others = "naive,naive-rows,counting,enindex,enindex-letter,ppsmtboad,k-index,be-tree,opindex,rein,carzaniga"
    rows = []
    for workload in ["thresholds", "thresholds-steady", "thresholds-risen"]:
        results = engines(run, workload, run.size("10000", "500"), ["enroute", *others.split(",")])
        times = {name: result["matching"]["microseconds_median"] for name, result in results.items()}
        own = times.pop("enroute")
        fastest = min(times, key=lambda name: times[name])
        rows.append([workload, rounded(own), rounded(times["naive"]), f"{rounded(times[fastest])} (`{fastest}`)"])
    return markdown(["workload", "Enroute, µs", "scan, µs", "fastest other, µs"], rows)


def microseconds(time: str) -> float:
    number, unit = extract(r"(-?[\d.]+) ?([nµm]?)s", time)
    return float(number) * {"n": 1e-3, "µ": 1, "m": 1e3, "": 1e6}[unit]


@table("hyperscan", "re2")
def rule_sets(run: Runner) -> list[str]:
    names = ["words"] if run.is_quick else list(RULE_SETS)
    with tempfile.TemporaryDirectory() as directory:
        arguments = f"rules {run.size('--events 10000', 'words --events 100')} --export"
        own = [row for _ in range(run.round_count) for row in rows_of(run.printed_table(arguments, directory))]
        command = f"python3 crates/tools/bench/text-peers --rounds {run.round_count}"
        others = rows_of(table_in(run.output(command, *(f"{directory}/{name}.json" for name in names))))
    run.commands = [f"enroute-bench {arguments} sets", f"{command} sets/*.json"]
    rows = []
    for name in names:
        rounds = [row for row in own if row[0] == name]
        peers = [[row for row in others if row[:2] == [name, it]] for it in ["hyperscan", "re2-set", "re2-filter"]]
        first, later = ([median(microseconds(row[at]) for row in it) for it in [rounds, *peers]] for at in [-2, -1])
        times = [f"{rounded(warm)} ({rounded(cold)})" for warm, cold in zip(later, first, strict=True)]
        adding = rounded(median(microseconds(row[2]) for row in rounds))
        rows.append([f"{int(rounds[0][1]):,} {RULE_SETS[name]}", adding, *times, f"{later[0] / min(later[1:]):.1f}"])
    header = ["rules", "adding one, µs", "Enroute", "Hyperscan", "RE2 set", "filtered RE2", "Enroute / fastest other"]
    return markdown(header, rows)


def mean_and_p99(times: Json) -> str:
    return f"{rounded(times['mean'])}; {rounded(times['percentile_99'])}"


@table()
def covering(run: Runner) -> list[str]:
    return medians([covering_round(run) for _ in range(run.round_count)])


def covering_round(run: Runner) -> list[str]:
    rows = []
    for workload in ["w2", "w3", "flights"]:
        report = run.report(f"covering --workload {workload} --subscriptions {run.size('100000', '1000')} --checked 5")
        times = [mean_and_p99(report["insert"]), mean_and_p99(report["remove"])]
        rows.append([workload, f"{report['roots']:,}", *times, rounded(report["bytes_per_subscription"])])
    return markdown(["workload", "roots", "insert, µs: mean; p99", "remove, µs: mean; p99", "bytes each"], rows)


@table()
def merging(run: Runner) -> list[str]:
    return medians([merging_round(run) for _ in range(run.round_count)])


def merging_round(run: Runner) -> list[str]:
    rows = []
    for workload in ["flights", "w3"]:
        for budget in ["", "--filters 500"]:
            report = run.report(f"merging --workload {workload} --subscriptions {run.size('10000', '1000')} {budget}")
            filters = [f"{report[name]['filters']:,}" for name in ["roots", "announced"]]
            cost = [f"{report['false_interest'] * 100:.1f} %", mean_and_p99(report["insert"]["times"])]
            rows.append([workload, f"`{budget}`" if budget else "exact", *filters, *cost])
    header = ["workload", "merging", "roots", "filters announced", "false positives", "new root, µs: mean; p99"]
    return markdown(header, rows, labels=2)
