//! The network that the arguments of `netsim up` describe.

use super::arguments::Up;
use super::{Failure, note};
use crate::Trial;
use crate::durable::Place;
use crate::network::Change;
use crate::process::broker_variables;
use crate::unsupported::{ignored_settings, refused_settings, refused_step};
use enroute_filter::Filter;
use enroute_netsim::layout::Layout;
use enroute_netsim::{Action, Scenario, Script, Step, fleet};
use serde_json::json;
use std::collections::BTreeMap;

const SHAPES: [&str; 6] = ["line", "ring", "star", "tree", "clique", "random"];

/// The limit on processes, which protects the machine from a scenario that was meant for the simulator.
const MAX_BROKERS: usize = 250;

pub(super) struct Plan {
    pub(super) scenario: Scenario,
    pub(super) layout: Layout,
    /// The changes of the steps that give a broker its settings.
    pub(super) profiles: Vec<Change>,
    /// The last filter of each durable subscription.
    pub(super) durables: BTreeMap<Place, Filter>,
}

impl Plan {
    /// Validates the network, and warns of the parts of the scenario that have no effect.
    pub(super) fn read(arguments: &Up) -> Result<Plan, Failure> {
        let plan = trial(arguments).and_then(|trial| Plan::of(&trial, arguments.seed.unwrap_or(trial.seed())));
        plan.map_err(|failure| format!("{}: {}", arguments.scenario.display(), failure.message).into())
    }

    fn of(trial: &Trial, seed: u64) -> Result<Plan, Failure> {
        let scenario = Scenario { clones: Vec::new(), ..trial.without_faults() };
        let layout = Layout::of(&scenario, seed)?;
        let brokers = &layout.settings.brokers;
        if brokers.len() > MAX_BROKERS {
            let count = brokers.len();
            return Err(format!("`up` starts at most {MAX_BROKERS} brokers, not {count}; use `netsim run`").into());
        }
        if let Some((&leaf, _)) = layout.settings.uplinks.iter().find(|(_, above)| above.is_empty()) {
            return Err(format!("the leaf '{}' has no uplinks", brokers[leaf]).into());
        }
        let mut profiles = Vec::new();
        let mut subscriptions = Vec::new();
        let mut skipped = trial.acts.len() - scenario.steps.len();
        for (number, step) in scenario.steps.iter().enumerate() {
            match step {
                Step::Configure { broker, .. }
                | Step::SetArchive { broker, .. }
                | Step::SetRetention { broker, .. } => {
                    layout.names.broker(broker)?;
                    if let Some(what) = refused_step(step, &layout.names) {
                        return Err(format!("real brokers do not support {what}").into());
                    }
                    profiles.extend(Change::of_step(step, &layout.names));
                }
                Step::SubscribeDurably { .. } => subscriptions.push(step.clone()),
                Step::ChooseLinks { .. } if number > 0 => {
                    return Err("`choose-links` must be the first step".into());
                }
                Step::ChooseLinks { .. } => {}
                _ => skipped += 1,
            }
        }
        for name in refused_settings(&trial.scenario).chain(ignored_settings(&scenario)) {
            note(&format!("warning: real brokers ignore {name}"));
        }
        for name in broker_variables() {
            note(&format!("warning: the brokers do not inherit {}; use a file with --config", name.display()));
        }
        if skipped > 0 || !scenario.clients.is_empty() {
            note("`up` starts only the network, without the scenario's clients and workload; --config sets up brokers");
        }
        let durables = durables(&scenario, subscriptions, seed)?;
        Ok(Plan { scenario, layout, profiles, durables })
    }
}

/// The subscriptions that some `subscribe-durably` steps create at the brokers of their clients.
fn durables(scenario: &Scenario, steps: Vec<Step>, seed: u64) -> Result<BTreeMap<Place, Filter>, Failure> {
    let mut durables = BTreeMap::new();
    if steps.is_empty() {
        return Ok(durables);
    }
    // The other steps may name files that only a run needs.
    let mut script = Script::new(&Scenario { steps: Vec::new(), ..scenario.clone() }, seed)?;
    let home = |action| if let Action::Come { broker, .. } = action { Some(broker) } else { None };
    let homes = Vec::from_iter(script.begin().filter_map(home));
    for (number, step) in steps.into_iter().enumerate() {
        for action in script.expand(number, step)? {
            if let Action::SubscribeDurably { client, name, filter, .. } = action {
                durables.insert((homes[client], name), filter);
            }
        }
    }
    Ok(durables)
}

fn trial(Up { scenario: path, brokers, leaves, .. }: &Up) -> Result<Trial, Failure> {
    match path.to_str().filter(|word| SHAPES.contains(word)) {
        Some(shape) if !brokers.is_empty() => short_form(shape, brokers, *leaves),
        Some(shape) if !path.is_file() => {
            Err(format!("add the number of brokers or their names: `netsim up {shape} 3`").into())
        }
        _ if !path.exists() => Err(format!("this is neither a file nor a shape ({})", SHAPES.join(", ")).into()),
        _ if !brokers.is_empty() => Err(misplaced(&brokers[0])),
        _ if leaves.is_some() => Err("--leaves is for shapes; add `leaves` or a [[leaf]] to the file".into()),
        _ => Trial::read(path).map_err(|error| match path.is_file().then(|| fleet::Plan::read(path, None, None)) {
            Some(Ok(Some(_))) => "a fleet scenario has no topology; try `netsim up line 2 --leaves 10`".into(),
            _ => error.into(),
        }),
    }
}

fn short_form(shape: &str, brokers: &[String], leaves: Option<u16>) -> Result<Trial, Failure> {
    let topology = match (brokers[0].parse::<u64>(), brokers.get(1)) {
        (Ok(0), None) => return Err("a network needs at least one broker".into()),
        (Ok(count), None) => json!({ "shape": shape, "brokers": count }),
        (Ok(_), Some(word)) if word.parse::<u64>().is_err() => return Err(misplaced(word)),
        (_, None) if brokers[0].contains(',') => return Err("separate the names by spaces".into()),
        _ => json!({ "shape": shape, "names": brokers }),
    };
    let scenario = json!({ "topology": topology, "leaves": leaves.map(|count| json!({ "count": count })), "step": [] });
    Ok(serde_json::from_value::<Scenario>(scenario)?.into())
}

fn misplaced(word: &str) -> Failure {
    format!("unexpected argument '{word}'; put `--` before a command").into()
}
