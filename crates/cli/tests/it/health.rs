//! The manual explains every health problem.

use crate::manual::page;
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
