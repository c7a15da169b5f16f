//! The manual explains every health problem, and the views of a broker show its users' clients.

use crate::manual::page;
#[cfg(feature = "gateway")]
use crate::support::Broker;
use enroute_client::Health;

#[test]
fn every_kind_of_problem_is_in_the_manual() {
    let page = page("operations/monitoring.md");
    let (_, section) = page.split_once("\n### Problems\n").unwrap();
    let rows = section.lines().take_while(|line| !line.starts_with('#'));
    let mut kinds: Vec<&str> = rows.filter_map(|row| Some(row.strip_prefix("| `")?.split_once('`')?.0)).collect();
    kinds.sort_unstable();
    assert_eq!(kinds, Health::KINDS);
}

#[cfg(feature = "gateway")]
#[test]
fn internal_clients_are_listed_only_on_request() {
    let broker = Broker::start(&["--http", "127.0.0.1:0"]);
    let text = |arguments: &[&str]| broker.run(arguments, "").succeeds().stdout;
    assert!(text(&["status", "--json"]).contains("http gateway"));
    for command in ["status", "top"] {
        assert!(text(&[command, "--details"]).contains("http gateway"), "{command}");
        assert!(!text(&[command]).contains("in-process"), "{command}");
    }
}
