//! Detection of the scenario features that need the simulator.

use crate::network::Change;
use crate::setup::MAX_MESH_BROKERS;
use crate::trial::{Act, Trial};
use enroute_netsim::layout::Layout;
use enroute_netsim::{LinkPlan, LinkSettings, Names, Runner, Scenario, Script, Step, Times};
use std::collections::BTreeMap;

/// Names the first feature of a scenario that real brokers do not support, if there is one.
pub(crate) fn simulator_only(trial: &Trial) -> Option<String> {
    refused_settings(&trial.scenario).next().map(str::to_owned).or_else(|| {
        // The caller reports an invalid scenario.
        if !has_real_bounds(&Layout::of(&trial.without_faults(), trial.seed()).ok()?) {
            return Some("a bound for a core broker, or for a leaf with leaves of its own".to_owned());
        }
        let script = Script::new(&trial.without_faults(), trial.seed()).ok()?;
        trial.acts.iter().enumerate().find_map(|(number, act)| {
            let refused = refused_step(act.step()?.undeferred(), &script.names)?;
            Some(format!("step {number}, {refused}"))
        })
    })
}

/// Describes a valid step if real brokers do not support it.
pub(crate) fn refused_step(step: &Step, names: &Names) -> Option<String> {
    let name = step.name();
    if !Runner::Real.accepts(&name) {
        return Some(name);
    }
    let fields = match step {
        Step::ChooseLinks { firewalled, .. } if !firewalled.is_empty() => "firewalled",
        _ if Change::of_step(step, names).is_some() => return None,
        Step::Configure { .. } => "fields other than metered and keep_unwanted_local",
        Step::SetRetention { .. } => "limits other than bytes from 4 MiB and age_ms from 1000",
        _ => return None,
    };
    Some(format!("{name} with {fields}"))
}

/// Names the reason why real brokers cannot choose their links here, if they are meant to.
pub(crate) fn refused_mesh(layout: &Layout, has_namespaces: bool) -> Option<String> {
    let hubs = layout.settings.brokers.len() - layout.settings.uplinks.len();
    let reasons = [
        (has_namespaces, "with --namespaces".to_owned()),
        (!cfg!(target_os = "linux"), "on a system other than Linux".to_owned()),
        (hubs > MAX_MESH_BROKERS, format!("among more than {MAX_MESH_BROKERS} core brokers")),
    ];
    let (_, reason) = reasons.into_iter().find(|(applies, _)| *applies && layout.has_mesh)?;
    Some(format!("choose-links {reason}, unless all core brokers are fixed"))
}

/// Whether only leaves are restricted, and none of them can have a leaf below it. A simulated core broker ignores its
/// own rights, and the oracle does not follow the paths of nested leaves.
fn has_real_bounds(layout: &Layout) -> bool {
    let uplinks = &layout.settings.uplinks;
    let is_site = |broker: &usize| uplinks.contains_key(broker) && !uplinks.values().flatten().any(|it| it == broker);
    layout.settings.bounds.keys().all(is_site)
}

/// Describes the fields of a scenario that real brokers accept but do not follow.
pub fn warnings(trial: &Trial) -> Vec<String> {
    let is_uneven = |step: &Step| matches!(step, Step::Slow { control_us, events_us, .. } if control_us != events_us);
    let uneven = trial.acts.iter().filter_map(Act::step).map(Step::undeferred).any(is_uneven);
    let slow = "a real link is one connection, so `slow` adds the longer of control_us and events_us to all of it";
    let ignored = ignored_settings(&trial.without_faults()).map(|name| format!("real brokers ignore {name}"));
    ignored.chain(uneven.then(|| slow.to_owned())).collect()
}

/// The settings of a scenario that have no effect on real brokers.
pub(crate) fn ignored_settings(scenario: &Scenario) -> impl Iterator<Item = &'static str> + use<> {
    let links = &scenario.links;
    let limits_keys = scenario.steps.iter().any(|step| matches!(step, Step::Configure { key_bytes: Some(_), .. }));
    let limits_readers =
        scenario.steps.iter().any(|step| matches!(step, Step::Configure { reader_bytes: Some(_), .. }));
    let default = LinkSettings::default();
    let settings = [
        (links.jitter_us != default.jitter_us, "links.jitter_us"),
        (links.detection_us != default.detection_us, "links.detection_us"),
        (links.redial_us != default.redial_us, "links.redial_us"),
        (limits_keys, "key_bytes of `configure`"),
        (limits_readers, "reader_bytes of `configure`"),
    ];
    settings.into_iter().filter_map(|(is, name)| is.then_some(name))
}

/// The settings of a scenario without which its steps would give other results.
pub(crate) fn refused_settings(scenario: &Scenario) -> impl Iterator<Item = &'static str> {
    let times = Times { keep_alive_ms: scenario.times.keep_alive_ms, ..Times::default() };
    // The caller reports an invalid scenario.
    let own = Layout::of(scenario, scenario.seed).map(|layout| layout.settings.own).unwrap_or_default();
    let links: Vec<LinkPlan> =
        scenario.network().into_iter().flat_map(|it| it.links).chain(own.into_values()).collect();
    let settings = [
        (!scenario.clones.is_empty(), "clones"),
        (scenario.times != times, "times other than keep_alive_ms"),
        (scenario.settled, "settled"),
        (scenario.publish_on_answers, "publish_on_answers"),
        (scenario.log_parts.is_some(), "log_parts"),
        (scenario.signed, "signed"),
        (scenario.links.lost_statements > 0.0, "links.lost_statements"),
        (scenario.links.self_dials, "links.self_dials"),
        (scenario.links.cost != [1, 1], "links.cost"),
        (scenario.capacity.is_some(), "capacity"),
        (links.iter().any(|link| link.cost.is_some()), "the cost of a link"),
        (queues_differ(&links, scenario.links.queue), "links at one broker with different queues"),
    ];
    settings.into_iter().filter_map(|(is, name)| is.then_some(name))
}

/// Whether the links of one broker have different queue limits. A real broker has one limit for all its links.
fn queues_differ(links: &[LinkPlan], default: Option<u64>) -> bool {
    let mut queues = BTreeMap::new();
    let mut ends = links.iter().flat_map(|link| link.ends.iter().map(|end| (end, link.queue.or(default))));
    ends.any(|(end, queue)| *queues.entry(end).or_insert(queue) != queue)
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_netsim::Action;

    #[test]
    fn every_step_that_real_accepts_can_be_played() {
        let directory = enroute_testkit::TempDir::new("accepted-steps");
        std::fs::write(directory.join("events"), "{}").expect("a file");
        for name in Runner::Real.steps().into_iter().filter(|name| Runner::Run.accepts(name)) {
            let fields = match name {
                "cut" | "heal" | "slow" => "link = ['b00', 'b01']",
                "flap" => "link = ['b00', 'b01']\ntimes = 1\ndown_ms = 1\nup_ms = 1",
                "set-archive" => "broker = 'b00'\nenabled = true",
                "stall" => "link = ['b00', 'b01']\nms = 1",
                "partition" => "groups = [['b00']]",
                "crash" | "stop" | "restart" | "configure" | "set-retention" => "broker = 'b00'",
                "subscribe" | "unsubscribe" | "advertise" | "unadvertise" => "client = 'b00-1'\nname = 'x'",
                "subscribe-durably" | "acknowledge" => "client = 'b00-1'\nname = 'x'",
                "disconnect" | "connect" => "client = 'b00-1'",
                "expect" => "client = 'b00-1'\nreceived = 0",
                "replay" => "client = 'b00-1'\nfile = 'events'",
                "traffic" => "seconds = 1\nrate = 10",
                "later" => "after_ms = 1\nstep = { do = 'heal-all' }",
                _ => "",
            };
            let network = "topology = { shape = 'line', brokers = 2 }\nclients_per_broker = 1";
            let scenario = Scenario::parse(&format!("{network}\n[[step]]\ndo = '{name}'\n{fields}")).expect(name);
            let scenario = Scenario { folder: directory.join(""), ..scenario };
            let mut script = Script::new(&scenario, 1).expect(name);
            let step = scenario.steps[0].undeferred().clone();
            if name != "choose-links" && Change::of_step(&step, &script.names).is_none() {
                let mut actions = script.expand(0, step).expect(name);
                assert!(actions.all(|action| !matches!(action, Action::OnlyVirtual(_))), "{name}");
            }
        }
    }

    #[test]
    fn unsupported_features_are_named() {
        let refused = |more: &str| {
            let text = format!("topology = {{ shape = 'line', brokers = 2 }}\n{more}");
            simulator_only(&Trial::parse(&text).expect("a scenario"))
        };
        assert_eq!(refused("times = { keep_alive_ms = 200 }\n[[step]]\ndo = 'settle'"), None);
        assert_eq!(refused("times = { grace_ms = 9 }\nstep = []").as_deref(), Some("times other than keep_alive_ms"));
        assert_eq!(refused("settled = true\nstep = []").as_deref(), Some("settled"));
        assert_eq!(refused("leaves = { count = 1 }\nstep = []"), None);
        let later = "step = [{ do = 'later', after_ms = 1, step = { do = 'fail-disk', broker = 'b00' } }]";
        assert_eq!(refused(later).as_deref(), Some("step 0, fail-disk"));
        assert_eq!(refused(&later.replace("fail-disk", "crash")), None);
        assert_eq!(refused(&later.replace("fail-disk", "stop")), None);
        assert_eq!(refused(&later.replace("fail-disk", "fail-over")).as_deref(), Some("step 0, fail-over"));
        let configure = |field: &str| {
            format!("step = [{{ do = 'thaw', broker = 'b00' }}, {{ do = 'configure', broker = 'b00', {field} }}]")
        };
        assert!(
            refused(&configure("tombstone_bytes = 0")).is_some_and(|what| what.starts_with("step 1, configure with"))
        );
        assert_eq!(refused(&configure("metered = true")), None);
        let retention = |limit: &str| refused(&format!("step = [{{ do = 'set-retention', broker = 'b00', {limit} }}]"));
        assert_eq!(retention("bytes = 4194304, age_ms = 1000, policy = 'refuse'"), None);
        for limit in ["bytes = 4194303", "age_ms = 999", "segments = 3"] {
            assert!(retention(limit).is_some_and(|what| what.starts_with("step 0, set-retention with")), "{limit}");
        }
        let bound = |broker: &str| {
            let leaves = "leaf = [{ name = 'a', uplinks = ['b00'] }, { name = 'b', uplinks = ['a'] }]";
            refused(&format!("{leaves}\nbound = [{{ broker = '{broker}', publish = 'x = 1', subscribe = 'x = 1' }}]"))
        };
        assert_eq!(["b00", "a", "b"].map(|broker| bound(broker).is_some()), [true, true, false]);
        let steps = "[[step]]\ndo = 'settle'\n[[step]]\ndo = 'check-fresh'";
        assert_eq!(refused(steps).as_deref(), Some("step 1, check-fresh"));
        assert_eq!(refused("[[step]]\ndo = 'chaos'\nactions = 5").as_deref(), Some("step 0, chaos"));
    }
}
