//! The short version of `netsim real replicas`.

use crate::support::TempDir;
use enroute_real::replicas::{Chaos, FaultKind};
use enroute_testkit::{in_network_namespace, seed, skip};
use std::time::Duration;

#[test]
fn no_acknowledged_event_is_lost_under_each_kind_of_fault() {
    if !rustix::process::geteuid().is_root() {
        return skip("named network namespaces need root");
    }
    if !in_network_namespace("chaos::no_acknowledged_event_is_lost_under_each_kind_of_fault") {
        return;
    }
    let scratch = TempDir::new("chaos");
    let chaos = Chaos::new(crate::support::program(), scratch.path("run").into(), seed(1), Duration::ZERO);
    let report = tokio::runtime::Runtime::new().unwrap().block_on(chaos.run()).unwrap();
    let logs = ["steps", "0.log", "1.log", "2.log"]
        .map(|name| format!("{name}:\n{}", std::fs::read_to_string(chaos.folder.join(name)).unwrap_or_default()));
    assert!(report.is_good(), "{report}\n{}", logs.join("\n"));
    for kind in FaultKind::ALL {
        assert!(report.count(kind) > 0, "no fault of the kind {kind:?}:\n{report}");
    }
}
