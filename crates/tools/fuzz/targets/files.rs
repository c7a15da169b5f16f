//! Fuzzes configurations and scenarios. Parsing must not panic, and a serialised scenario must parse again.
#![no_main]

use enroute_netsim::Scenario;
use enroute_node::NodeConfig;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let _ = NodeConfig::from_toml(text);
    if let Ok(scenario) = Scenario::parse(text) {
        assert!(Scenario::parse(&scenario.to_toml()).is_ok(), "{}", scenario.to_toml());
    }
});
