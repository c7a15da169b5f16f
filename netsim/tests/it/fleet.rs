//! Fleet scenarios in virtual time.

use enroute_netsim::fleet::{Action, ClockError, Plan, script, simulate};
use enroute_testkit::TempDir;
use std::path::{Path, PathBuf};

fn scenario(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios").join(file)
}

fn read(file: &str, leaves: Option<usize>) -> Result<Option<Plan>, String> {
    Plan::read(&scenario(file), leaves, None).map_err(|error| error.to_string())
}

#[test]
fn a_fleet_delivers_everything_in_all_phases_and_is_deterministic() {
    for (file, is_closed) in [("fleet/sites.toml", true), ("fleet/open.toml", false)] {
        let plan = read(file, Some(3)).unwrap().unwrap();
        let report = simulate(&plan, None);
        assert_eq!(plan.is_closed(), is_closed);
        assert!(report.is_good() && report.simulated.publications == 3 * 30, "{report}");
        assert_eq!(report.simulated.phases.iter().filter(|phase| phase.uplink_bytes > 0).count(), 10, "{report}");
        assert!(report.to_string().contains("MB before retention"), "{report}");
        assert_eq!(simulate(&plan, None).to_string(), report.to_string());
    }
}

#[test]
fn a_closed_fleet_delivers_everything_whichever_clocks_and_sleepers_are_drawn() {
    let scratch = TempDir::new("fleet");
    let text = std::fs::read_to_string(scenario("fleet/sites.toml")).unwrap();
    let (before, after) = (text.split_once("[usage]").unwrap().0, &text[text.find("[[phase]]").unwrap()..]);
    let file = scratch.write("without-usage.toml", &[before, after].concat());
    let mut clocks = Vec::new();
    for seed in 1..=8 {
        let plan = Plan::read(Path::new(&file), Some(6), Some(seed)).unwrap().unwrap();
        let report = simulate(&plan, None);
        assert!(report.is_good(), "seed {seed}: {report}");
        let actions = script(&plan).into_iter().flat_map(|(_, actions)| actions);
        clocks.extend(actions.filter_map(|it| if let Action::SetClock { error, .. } = it { error } else { None }));
    }
    assert!(clocks.contains(&ClockError::Unset));
    assert!(clocks.iter().any(|error| matches!(error, ClockError::Behind(_))));
    assert!(clocks.iter().any(|error| matches!(error, ClockError::Ahead(_))));
}

#[test]
fn a_scenario_without_the_newer_keys_is_open_and_has_right_clocks() {
    let plan: Plan = toml::from_str("[fleet]\n[[phase]]\ndo = 'sleep'").unwrap();
    assert!(!plan.is_closed() && !plan.moves_clocks() && simulate(&plan, None).is_good());
}

#[test]
fn faults_beyond_their_limits_are_refused() {
    let scratch = TempDir::new("fleet");
    for (text, cause) in [
        ("wrong_clocks = 30", "between 0 and 1"),
        ("delay_ms = 60_000", "one minute"),
        ("[[phase]]\ndo = 'long-sleep'\ndays = 51", "50 days"),
    ] {
        let file = scratch.write("fleet.toml", &format!("[fleet]\n{text}"));
        assert!(Plan::read(Path::new(&file), None, None).unwrap_err().to_string().contains(cause), "{text}");
    }
}

#[test]
fn the_number_of_leaves_is_checked() {
    assert!(read("fleet/sites.toml", Some(10_000)).is_ok());
    assert!(read("fleet/sites.toml", Some(0)).unwrap_err().contains("between 1 and"));
    assert!(read("star.toml", Some(5)).unwrap_err().contains("[fleet]"));
    assert!(read("star.toml", None).unwrap().is_none());
}

#[test]
fn a_trace_names_the_hubs_and_the_sites() {
    let scratch = TempDir::new("fleet");
    let file = scratch.write("trace", "");
    let plan: Plan = toml::from_str("[fleet]\nleaves = 1\n[[phase]]\ndo = 'sleep'").unwrap();
    assert!(simulate(&plan, Some(Box::new(std::fs::File::create(&file).unwrap()))).is_good());
    let trace = std::fs::read_to_string(file).unwrap();
    assert!(trace.contains("hub-1") && trace.contains("site-00000"), "{trace}");
}
