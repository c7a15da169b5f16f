//! Scenarios: what to build and what to do to it, in TOML.

use crate::ScenarioError;
use crate::capacity::Capacity;
use crate::leaf::Leaves;
use crate::link::LinkSettings;
use crate::population::Population;
use crate::step::Step;
use crate::text::{self, Lines, read_text};
use crate::topology::Topology;
use crate::traffic::Domain;
use enroute_broker::Config;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A network and a list of steps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// What it shows, in a line.
    #[serde(default)]
    pub name: String,
    /// Everything random comes from this; the command line may give another one.
    #[serde(default)]
    pub seed: u64,
    /// Brokers and links.
    pub topology: Topology,
    /// Leaf brokers below these, drawn from the seed.
    #[serde(default)]
    pub leaves: Option<Leaves>,
    /// Leaf brokers by name.
    #[serde(default, rename = "leaf", skip_serializing_if = "Vec::is_empty")]
    pub leaf_plans: Vec<LeafPlan>,
    /// Brokers that run from a copy of another's data directory. They are down until a step restarts them by name.
    #[serde(default, rename = "clone", skip_serializing_if = "Vec::is_empty")]
    pub clones: Vec<ClonePlan>,
    /// Properties of the links: what all have, or a list of links with their own.
    #[serde(default, deserialize_with = "crate::link_plan::settings")]
    pub links: LinkSettings,
    /// What events cost the brokers' processors; nothing if left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<Capacity>,
    /// Times of the brokers that differ from the defaults.
    #[serde(default)]
    pub times: Times,
    /// Whether the core starts at rest, as a start from nothing would have left it, which is quicker for thousands of brokers.
    #[serde(default)]
    pub settled: bool,
    /// Whether brokers merge what they announce, without changing what matches.
    #[serde(default)]
    pub merge: bool,
    /// So many parts of its log, of ten entries, a broker keeps; all if left out. Who is further behind is told of the gap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_parts: Option<NonZeroUsize>,
    /// Whether everything that brokers pass on of each other must be signed, as with `signatures = "require"`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub signed: bool,
    /// Brokers of the core that are invited to publish and get only so much. Their clients may try whatever they like.
    #[serde(default, rename = "bound", skip_serializing_if = "Vec::is_empty")]
    pub bounds: Vec<BoundPlan>,
    /// Clients that are there from the beginning.
    #[serde(default, rename = "client", skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<ClientPlan>,
    /// As many clients more on each broker, named after it (`b00-1`, …).
    #[serde(default, skip_serializing_if = "is_zero")]
    pub clients_per_broker: usize,
    /// What random subscriptions and events are about: three attributes of four values, if nothing else is said, so that about
    /// a dozen filters stand for however many subscriptions of a broker.
    #[serde(default)]
    pub domain: Domain,
    /// As many random subscriptions for each of these.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub subscriptions_per_client: usize,
    /// Clients on brokers drawn from the seed.
    #[serde(default, rename = "audience", skip_serializing_if = "Vec::is_empty")]
    pub audiences: Vec<Audience>,
    /// Many clients at chosen sites.
    #[serde(default, rename = "population", skip_serializing_if = "Vec::is_empty")]
    pub populations: Vec<Population>,
    /// So many brokers of the core, every second or tenth or whatever it takes, have one client more, named after it
    /// (`b00-publisher`), which may publish anything.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub publishers: usize,
    /// Whether some client publishes, in the very moment in which any subscription is answered, what that wants.
    #[serde(default)]
    pub publish_on_answers: bool,
    /// What to do, in order. All brokers are started before the first step.
    #[serde(rename = "step", with = "crate::step_ext")]
    pub steps: Vec<Step>,
    /// Where the file is: other files are found from there.
    #[serde(skip)]
    pub folder: PathBuf,
    /// Where in the file its parts stand.
    #[serde(skip)]
    pub lines: Lines,
}

/// Times of the brokers in milliseconds; see [`Config`].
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
    /// Between signs of life of real brokers, which virtual time does without.
    pub keep_alive_ms: Option<u64>,
}

impl Times {
    /// A broker's configuration with these times.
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
    /// Brokers that it may hang off, in the order in which it tries them.
    pub uplinks: Vec<String>,
}

/// A broker that runs from a copy of another's data directory: two that say they are the same.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClonePlan {
    /// What this scenario calls it.
    pub name: String,
    /// Whose identity it has.
    pub of: String,
    /// Brokers that it dials.
    pub links: Vec<String>,
}

/// What a broker may do, by its invitation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BoundPlan {
    /// The broker.
    pub broker: String,
    /// The others take only events from it that match this filter.
    pub publish: String,
    /// They send it only events that match this one.
    pub subscribe: String,
}

/// A client of the beginning.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientPlan {
    /// Its name.
    pub name: String,
    /// The broker it belongs to.
    pub broker: String,
    /// Its subscriptions: names and filters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub subscribe: BTreeMap<String, String>,
    /// Its advertisements: names and filters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub advertise: BTreeMap<String, String>,
}

/// So many clients, each on a core broker of its own, that want the same.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Audience {
    /// How many brokers have one; no more than there are.
    pub brokers: usize,
    /// The filter.
    pub subscribe: String,
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}

impl Scenario {
    /// The core's brokers and links, with what `links` says of each link.
    ///
    /// # Errors
    /// If a link names an unknown broker, or has a value that cannot be.
    pub fn network(&self) -> Result<Topology, ScenarioError> {
        let own = self.topology.links.len();
        let topology =
            Topology { links: [&self.topology.links[..], &self.links.each].concat(), ..self.topology.clone() };
        let place = |place: usize| match place.checked_sub(own) {
            None => ("topology", place, ""),
            Some(place) => ("links", place, ""),
        };
        match topology.named() {
            Err((Some(link), error)) => Err(self.lines.name(place(link), error)),
            Err((None, error)) => Err(error),
            Ok(_) => Ok(topology),
        }
    }

    /// Reads a scenario from a file.
    ///
    /// # Errors
    /// [`ScenarioError::Read`], and as [`Scenario::parse`]; what it names is checked by [`crate::Run::new`].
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
    /// Never: all of it can be said in TOML.
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("fields with names, lists and plain values")
    }

    /// Reads a scenario from text.
    ///
    /// # Errors
    /// [`ScenarioError::Syntax`], or [`ScenarioError::At`] with the line of a wrong step.
    pub fn parse(text: &str) -> Result<Scenario, ScenarioError> {
        text::parse(text)
    }
}
