//! A key of a queue group must not stall when a fault loses one of its events, or the reply to one.

use enroute_netsim::{Run, Scenario};
use std::path::Path;

#[test]
fn a_key_resumes_after_a_frame_is_lost() {
    for name in ["group-key-lost-event.toml", "group-key-lost-return.toml", "group-key-holder-restarts.toml"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name);
        let scenario = Scenario::read(&path).unwrap_or_else(|error| panic!("{error}"));
        let seed = scenario.seed;
        let report = Run::new(scenario, seed).and_then(Run::run).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(report.is_good(), "{name}: {report}");
    }
}
