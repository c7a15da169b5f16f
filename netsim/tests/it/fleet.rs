//! Fleet scenarios in virtual time.

use enroute_netsim::fleet::{Plan, simulate};
use std::path::Path;

fn read(file: &str, leaves: Option<usize>) -> Result<Option<Plan>, String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios").join(file);
    Plan::read(&path, leaves, None).map_err(|error| error.to_string())
}

#[test]
fn a_fleet_delivers_everything_in_all_phases_and_is_deterministic() {
    let plan = read("fleet/sites.toml", Some(3)).unwrap().unwrap();
    let report = simulate(&plan);
    assert!(report.is_good() && report.simulated.publications == 3 * 24, "{report}");
    assert_eq!(report.simulated.phases.iter().filter(|phase| phase.uplink_bytes > 0).count(), 8, "{report}");
    assert!(report.to_string().contains("MB before retention"), "{report}");
    assert_eq!(simulate(&plan).to_string(), report.to_string());
}

#[test]
fn the_number_of_leaves_is_checked() {
    assert!(read("fleet/sites.toml", Some(10_000)).is_ok());
    assert!(read("fleet/sites.toml", Some(0)).unwrap_err().contains("between 1 and"));
    assert!(read("star.toml", Some(5)).unwrap_err().contains("[fleet]"));
    assert!(read("star.toml", None).unwrap().is_none());
}
