//! `compare` treats all schemes alike, and `sweep` reports them.

use enroute_testkit::TempDir;
use serde_json::Value;
use std::process::Command;

/// Runs a command on a scenario in a directory, and returns its JSON report.
fn netsim_in(directory: &TempDir, arguments: &str, scenario: &str) -> Value {
    std::fs::write(directory.join("s.toml"), scenario).expect("a file");
    let mut command = Command::new(env!("CARGO_BIN_EXE_netsim"));
    command.current_dir(directory.join("")).args(arguments.split(' ')).args(["s.toml", "--json"]);
    let output = command.output().expect("it starts");
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).expect("JSON")
}

fn compare(scenario: &str) -> Value {
    netsim_in(&TempDir::new("compare"), "compare", scenario)
}

/// A field of flooding, the tree and Enroute.
fn each(list: &Value, field: &str) -> [f64; 3] {
    [0, 1, 2].map(|scheme| list[scheme][field].as_f64().expect("a number"))
}

/// Five brokers, with a publisher that advertises one of the two filters of a subscriber two links away.
fn advertised(shape: &str, steps: &str) -> String {
    format!(
        r#"topology = {{ shape = '{shape}', brokers = 5 }}
        client = [
            {{ name = 'p', broker = 'b00', advertise = {{ own = 'a = 1' }} }},
            {{ name = 's', broker = 'b02', subscribe = {{ one = 'a = 1', two = 'a = 2 AND b = 2' }} }},
        ]
        step = [{{ do = 'settle' }}, {steps} {{ do = 'publish', client = 'p', event = '{{"a":1}}' }}]"#
    )
}

#[test]
fn the_kind_of_start_does_not_change_the_control_bytes() {
    let [cold, warm] =
        [false, true].map(|settled| compare(&format!("settled = {settled}\n{}", advertised("line", ""))));
    let [cold_bytes, warm_bytes] = [&cold, &warm].map(|report| each(&report["schemes"], "control_bytes"));
    assert_eq!(cold_bytes[1], warm_bytes[1]);
    // Batches depend on the timing.
    assert!((0.9..1.1).contains(&(cold_bytes[2] / warm_bytes[2])), "{cold_bytes:?} and {warm_bytes:?}");
    assert!(cold["start_bytes"].as_u64() > Some(0) && warm["start_bytes"] == 0);
}

#[test]
fn subscriptions_travel_only_towards_the_advertisements_that_they_overlap() {
    let report = compare(&advertised("line", ""));
    assert_eq!(each(&report["tables"], "filters"), [0.0, 2.0, 1.0]);
    assert_eq!(each(&report["schemes"], "deliveries"), [1.0; 3]);
    let [_, tree, own] = each(&report["schemes"], "event_bytes");
    assert!(tree < own, "only Enroute lists destinations");
    let report = compare(&advertised("line", "{ do = 'unadvertise', client = 'p', name = 'own' },"));
    assert_eq!(each(&report["tables"], "filters"), [0.0, 4.0, 2.0]);
    assert_eq!(each(&report["schemes"], "deliveries"), [1.0; 3]);
}

#[test]
fn the_tree_pays_for_the_entries_of_a_repair() {
    let cut = "{ do = 'cut', link = ['b00', 'b01'] }, { do = 'settle' },";
    let [intact, repaired] = ["", cut].map(|steps| compare(&advertised("ring", steps))["schemes"].take());
    assert!(each(&repaired, "control_bytes")[1] > each(&intact, "control_bytes")[1]);
    assert_eq!(each(&repaired, "deliveries"), [1.0; 3]);
}

#[test]
fn the_root_is_the_centre_and_flooding_takes_the_cheapest_path() {
    for names in ["'a', 'b', 'c'", "'c', 'a', 'b'"] {
        let report = compare(&format!(
            r#"topology = {{ names = [{names}], links = [['a', 'b'], ['b', 'c'], {{ ends = ['a', 'c'], cost = 9 }}] }}
            client = [{{ name = 'p', broker = 'a' }}, {{ name = 's', broker = 'c', subscribe = {{ all = 'a = 1' }} }}]
            step = [{{ do = 'settle' }}, {{ do = 'publish', client = 'p', event = '{{"a":1}}' }}]"#
        ));
        assert_eq!(report["root"], "b");
        assert_eq!(each(&report["schemes"], "stretch"), [1.0; 3]);
    }
}

#[test]
fn seeds_and_schemes_are_reported_singly_and_as_means() {
    let (directory, scenario) = (TempDir::new("study"), advertised("line", ""));
    let file = |name| std::fs::read_to_string(directory.join("out").join(name)).expect("a table");
    let report = netsim_in(&directory, "compare --seed 7 --seeds 2 --csv out", &scenario);
    assert_eq!(report["series"][2]["runs"][1]["seed"], 8);
    assert!(file("means.csv").contains("\nenroute,deliveries,1,0\n"));
    netsim_in(&directory, "sweep --seeds 2 --set topology.shape=line,star --schemes --csv out", &scenario);
    let runs = file("runs.csv");
    assert!(runs.starts_with("topology.shape,scheme,seed,deliveries,") && runs.contains("\nstar,flooding,1,1,"));
    assert_eq!(runs.lines().count(), 1 + 2 * 3 * 2);
    let report = netsim_in(&directory, "sweep --seeds 2 --csv out", &scenario);
    assert_eq!(report["lines"][0]["means"][1]["what"], "lost, %");
    assert_eq!(file("runs.csv").lines().count(), 1 + 2);
}

#[test]
fn inexact_merging_shrinks_the_tables_and_loses_nothing() {
    let scenario = "
        topology = { shape = 'line', brokers = 2 }
        population = [{ name = 'c', clients = 4, topics = { count = 40, exponent = 0.0, wanted = 5 } }]
        step = [
            { do = 'merge-inexactly', filters = 1, false_interest = 0.9 },
            { do = 'traffic', by = 'c', seconds = 30, rate = 100 }, { do = 'settle' },
            { do = 'traffic', by = 'c', seconds = 1, rate = 100 },
        ]";
    let report = netsim_in(&TempDir::new("merging"), "sweep --seeds 1 --schemes --set step.0.filters=1,99", scenario);
    let [merged, exact] = [2, 5].map(|series| &report["series"][series]["runs"][0]);
    assert!(merged["table_filters"].as_f64() < exact["table_filters"].as_f64(), "{merged} and {exact}");
    assert_eq!(merged["deliveries"], exact["deliveries"]);
}
