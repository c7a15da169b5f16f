//! Scenarios: TOML files that describe a network and the steps to run on it.

pub(crate) mod action;
pub(crate) mod chaos;
pub(crate) mod compression;
pub(crate) mod error;
mod expressions;
pub mod layout;
pub(crate) mod link_plan;
mod merging;
mod mesh;
pub(crate) mod names;
pub(crate) mod parse;
pub(crate) mod playback;
pub(crate) mod population;
mod publish;
pub(crate) mod rates;
pub(crate) mod reader;
pub(crate) mod recording;
pub(crate) mod repeat;
pub(crate) mod run;
pub(crate) mod runner;
pub(crate) mod script;
mod setup;
pub(crate) mod step;
pub(crate) mod topology;
pub(crate) mod traffic;
pub(crate) mod units;

pub(crate) use step::Step;

use crate::{Capacity, Domain, Leaves, Lines, LinkPlan, LinkSettings, Population, ScenarioError, Topology, read_text};
use enroute_broker::Config;
use serde::{Deserialize, Deserializer, Serialize};
use setup::MAX_CLIENTS;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A network and a list of steps. In a file, an entry of any list can be repeated with `for`, for the lists in `names`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// A one-line description.
    #[serde(default)]
    pub name: String,
    /// The random seed. The command line can override it.
    #[serde(default)]
    pub seed: u64,
    /// Brokers and links.
    pub topology: Topology,
    /// Randomly placed leaf brokers.
    #[serde(default)]
    pub leaves: Option<Leaves>,
    /// Leaf brokers by name.
    #[serde(default, rename = "leaf", skip_serializing_if = "Vec::is_empty")]
    pub leaf_plans: Vec<LeafPlan>,
    /// Brokers that run from a copy of another's data directory. They are down until a step restarts them by name.
    #[serde(default, rename = "clone", skip_serializing_if = "Vec::is_empty")]
    pub clones: Vec<ClonePlan>,
    /// The defaults for all links, or a list of individual links.
    #[serde(default, deserialize_with = "link_plan::settings")]
    pub links: LinkSettings,
    /// The CPU cost of events. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<Capacity>,
    /// The brokers' timeouts that differ from the defaults.
    #[serde(default)]
    pub times: Times,
    /// Whether the core starts in its converged state, which is faster for thousands of brokers.
    #[serde(default)]
    pub settled: bool,
    /// Whether brokers merge the filters that they announce, without changing which events match.
    #[serde(default)]
    pub merge: bool,
    /// The number of log segments, of ten entries each, that a broker retains. Default: all. Readers that are further
    /// behind get a gap notification.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_parts: Option<NonZeroUsize>,
    /// Whether brokers require signatures on relayed records, as real brokers always do.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub signed: bool,
    /// Whether every broker has an invitation. That adds to each handshake, and a hub tells a restricted leaf less.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub closed: bool,
    /// Brokers whose invitations restrict publishing and subscribing. Their clients may still try anything.
    #[serde(default, rename = "bound", skip_serializing_if = "Vec::is_empty")]
    pub bounds: Vec<BoundPlan>,
    /// The clients that exist from the start.
    #[serde(default, rename = "client", skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<ClientPlan>,
    /// The number of additional clients on each broker. They are named after it, such as `b00-1`.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub clients_per_broker: usize,
    /// The domain of random subscriptions and events. The default is three attributes with four values, so about a
    /// dozen filters cover any number of a broker's subscriptions.
    #[serde(default)]
    pub domain: Domain,
    /// The number of random subscriptions of each client from `clients_per_broker`.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub subscriptions_per_client: usize,
    /// Clients on random brokers.
    #[serde(default, rename = "audience", skip_serializing_if = "Vec::is_empty")]
    pub audiences: Vec<Audience>,
    /// Sets of similar clients.
    #[serde(default, rename = "population", skip_serializing_if = "Vec::is_empty")]
    pub populations: Vec<Population>,
    /// The number of evenly spaced core brokers that get an extra client which may publish anything. It is named after
    /// its broker, such as `b00-publisher`.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub publishers: usize,
    /// Whether a random client publishes a matching event as soon as any subscription is confirmed.
    #[serde(default)]
    pub publish_on_answers: bool,
    /// The steps, in order. All brokers are started before the first one.
    #[serde(default, rename = "step")]
    pub steps: Vec<Step>,
    /// The directory of the file, against which other paths are resolved.
    #[serde(skip)]
    pub folder: PathBuf,
    /// The line numbers of the file's entries, for errors.
    #[serde(skip)]
    pub lines: Lines,
}

/// The brokers' timeouts in milliseconds; see [`Config`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs)]
pub struct Times {
    pub starting_ms: Option<u64>,
    pub grace_ms: Option<u64>,
    pub publish_wait_ms: Option<u64>,
    pub subscribe_wait_ms: Option<u64>,
    pub unreachable_ms: Option<u64>,
    pub park_ms: Option<u64>,
    pub narrowing_ms: Option<u64>,
    pub coalesce_ms: Option<u64>,
    pub gather_ms: Option<u64>,
    pub resend_ms: Option<u64>,
    pub resend_max_ms: Option<u64>,
    pub stream_age_ms: Option<u64>,
    /// The interval between heartbeats. The brokers give up a link that is stalled for three intervals.
    pub keep_alive_ms: Option<u64>,
}

impl Times {
    /// A broker's configuration with these timeouts.
    pub fn config(&self) -> Config {
        let mut config = Config::default();
        let set = |time: &mut Duration, milliseconds: Option<u64>| {
            if let Some(milliseconds) = milliseconds {
                *time = Duration::from_millis(milliseconds);
            }
        };
        set(&mut config.starting, self.starting_ms);
        set(&mut config.grace, self.grace_ms);
        set(&mut config.publish_wait, self.publish_wait_ms);
        set(&mut config.subscribe_wait, self.subscribe_wait_ms);
        set(&mut config.unreachable, self.unreachable_ms);
        set(&mut config.park, self.park_ms);
        set(&mut config.narrowing, self.narrowing_ms);
        set(&mut config.coalesce, self.coalesce_ms);
        set(&mut config.gather, self.gather_ms);
        set(&mut config.resend, self.resend_ms);
        set(&mut config.resend_max, self.resend_max_ms);
        set(&mut config.stream_age, self.stream_age_ms);
        config
    }
}

/// A leaf broker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeafPlan {
    /// Its name.
    pub name: String,
    /// Its uplinks, in dialling order.
    pub uplinks: Vec<String>,
}

/// A broker that runs from a copy of another's data directory, and therefore claims the same identity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClonePlan {
    /// Its name in the scenario.
    pub name: String,
    /// The broker whose identity it has.
    pub of: String,
    /// Brokers that it dials.
    pub links: Vec<String>,
}

/// The restrictions in a broker's invitation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BoundPlan {
    /// The broker.
    pub broker: String,
    /// Other brokers accept only events from it that match this filter.
    pub publish: String,
    /// Other brokers send it only events that match this filter.
    pub subscribe: String,
}

/// A client that exists from the start.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientPlan {
    /// Its name.
    pub name: String,
    /// The name of its broker.
    pub broker: String,
    /// Its subscriptions: names and filters. A file may give one filter instead, which gets the name `s1`.
    #[serde(default, deserialize_with = "named_filters", skip_serializing_if = "BTreeMap::is_empty")]
    pub subscribe: BTreeMap<String, String>,
    /// Its advertisements, in the same form.
    #[serde(default, deserialize_with = "named_filters", skip_serializing_if = "BTreeMap::is_empty")]
    pub advertise: BTreeMap<String, String>,
}

/// Reads a table of names and filters, or one filter, which is named as that of a population.
fn named_filters<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a filter, or a table of names and filters")]
    enum Written {
        One(String),
        Named(BTreeMap<String, String>),
    }
    Ok(match Written::deserialize(deserializer)? {
        Written::One(filter) => [("s1".to_owned(), filter)].into(),
        Written::Named(filters) => filters,
    })
}

/// Clients with the same filter, each on a different random core broker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Audience {
    /// The number of clients, limited to the number of core brokers.
    pub brokers: usize,
    /// The filter.
    pub subscribe: String,
}

impl Scenario {
    /// The core's topology, including the individual links from `links`.
    ///
    /// # Errors
    /// If a link names an unknown broker or has an invalid value.
    pub fn network(&self) -> Result<Topology, ScenarioError> {
        let count = self.leaves.as_ref().map_or(0, |leaves| leaves.count);
        error::ensure(count <= MAX_CLIENTS, format!("leaves.count must be at most {MAX_CLIENTS}"))?;
        let named = self.leaf_plans.iter().map(|leaf| leaf.name.clone());
        let leaves: BTreeSet<String> = self.leaves.iter().flat_map(Leaves::names).chain(named).collect();
        let core = self.listed_links().filter(|(_, plan)| !plan.ends.iter().any(|end| leaves.contains(end)));
        let (fields, links): (Vec<_>, _) = core.map(|(field, plan)| (field, plan.clone())).unzip();
        let topology = Topology { links, ..self.topology.clone() };
        match topology.named() {
            Err((Some(link), error)) => Err(self.lines.name(fields[link], error)),
            Err((None, error)) => Err(error),
            Ok(_) => Ok(topology),
        }
    }

    /// The individual links, each with its place in the file.
    fn listed_links(&self) -> impl Iterator<Item = (parse::Field<'static>, &LinkPlan)> {
        let in_list = |list| move |(place, plan)| ((list, place, ""), plan);
        let of_topology = self.topology.links.iter().enumerate().map(in_list("topology"));
        of_topology.chain(self.links.each.iter().enumerate().map(in_list("links")))
    }

    /// Reads a scenario from a file.
    ///
    /// # Errors
    /// [`ScenarioError::Read`], and those of [`Scenario::parse`]. [`crate::Run::new`] checks the names.
    pub fn read(path: &Path) -> Result<Scenario, ScenarioError> {
        let text = read_text(path)?;
        let mut scenario = Scenario::parse(&text)?;
        scenario.folder = path.parent().map(Path::to_owned).unwrap_or_default();
        if scenario.name.is_empty() {
            scenario.name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        }
        Ok(scenario)
    }

    /// The scenario as text that [`Scenario::parse`] reads.
    ///
    /// # Panics
    /// Never, because TOML can represent every scenario.
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("fields with names, lists and plain values")
    }

    /// Reads a scenario from text.
    ///
    /// # Errors
    /// [`ScenarioError::Syntax`], or [`ScenarioError::At`] with the line of a wrong step.
    pub fn parse(text: &str) -> Result<Scenario, ScenarioError> {
        parse::parse(text)
    }
}
