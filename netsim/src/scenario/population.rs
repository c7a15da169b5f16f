//! Populations: many clients at chosen brokers, with Zipf-distributed topics or with filters from a file.

use super::error::ensure;
use crate::scenario::setup::ClientSpec;
use crate::{Random, Scenario, ScenarioError, Settings, read_filter, read_text, seeded};
use enroute_filter::{Event, Filter};
use rand::RngExt;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// A set of similar clients, called `NAME-1`, `NAME-2` and so on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Population {
    /// The prefix of the clients' names, by which steps also refer to the population.
    pub name: String,
    /// The number of clients. Default: one for each line of `subscriptions`.
    #[serde(default)]
    pub clients: usize,
    /// The brokers with their weights. Default: all core brokers equally.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub at: BTreeMap<String, f64>,
    /// A filter for every client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscribe: Option<String>,
    /// A file with one filter per line, assigned in turn. A broker name and a tab before a filter place that client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscriptions: Option<PathBuf>,
    /// The topics of the clients' subscriptions and default events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topics: Option<Topics>,
}

/// Topics by popularity. The frequency of topic n is that of the first, divided by n to the power of `exponent`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Topics {
    /// The number of topics, which are numbered from 1.
    pub count: usize,
    /// The skew: 0 is uniform, and 1 is Zipf's law.
    #[serde(default = "crate::one")]
    pub exponent: f64,
    /// The number of distinct topics that each client subscribes to. With 0, it only publishes.
    #[serde(default)]
    pub wanted: usize,
    /// The attribute that holds the topic's number.
    #[serde(default = "topic")]
    pub attribute: String,
}

fn topic() -> String {
    "topic".to_owned()
}

/// The limit on topics.
const MAX_TOPICS: usize = 10_000_000;

/// A Zipf distribution over topics.
#[derive(Clone, Debug)]
pub(crate) struct Zipf {
    attribute: String,
    /// The cumulative weights of the topics.
    sums: Vec<f64>,
}

impl Zipf {
    pub(crate) fn new(topics: &Topics) -> Zipf {
        let mut sum = 0.0;
        let share = |topic: usize| {
            sum += (topic as f64).powf(-topics.exponent);
            sum
        };
        Zipf { attribute: topics.attribute.clone(), sums: (1..=topics.count).map(share).collect() }
    }

    fn topic(&self, random: &mut Random) -> i64 {
        let drawn = random.random::<f64>() * self.sums.last().copied().unwrap_or(0.0);
        self.sums.partition_point(|&sum| sum <= drawn).min(self.sums.len().saturating_sub(1)) as i64 + 1
    }

    pub(crate) fn event(&self, random: &mut Random) -> Event {
        let event = Event::builder().attribute(&self.attribute, self.topic(random));
        event.build().expect("the attribute's name has been checked")
    }

    fn filter(&self, topic: i64) -> Filter {
        Filter::builder().eq(&self.attribute, topic).build().expect("the attribute's name has been checked")
    }
}

impl Topics {
    fn check(&self) -> Result<(), ScenarioError> {
        ensure((1..=MAX_TOPICS).contains(&self.count), "topics.count must be between 1 and 10000000")?;
        ensure((0.0..=10.0).contains(&self.exponent), "topics.exponent must be between 0 and 10")?;
        ensure(self.wanted <= self.count.min(1_000), "topics.wanted must be at most `count`, and at most 1000")?;
        let event = Event::builder().attribute(&self.attribute, 1).build();
        event.map(|_| ()).map_err(|error| ScenarioError::value(format!("topics.attribute: {error}")))
    }
}

/// The clients of a scenario's populations.
pub(crate) fn initial_clients(scenario: &Scenario, settings: &Settings) -> Result<Vec<ClientSpec>, ScenarioError> {
    let places: BTreeMap<&str, usize> = settings.brokers.iter().map(String::as_str).zip(0..).collect();
    let core = settings.brokers.iter().enumerate().filter(|(place, _)| !settings.uplinks.contains_key(place));
    let everywhere: Vec<(usize, f64)> = core.map(|(place, _)| (place, 1.0)).collect();
    let mut initial_clients = Vec::new();
    let mut names = BTreeSet::new();
    for (number, population) in scenario.populations.iter().enumerate() {
        let at = |field: &'static str| move |error| scenario.lines.name(("population", number, field), error);
        if !names.insert(&population.name) {
            return Err(at("name")(ScenarioError::NameTwice { name: population.name.clone() }));
        }
        population.topics.as_ref().map_or(Ok(()), Topics::check).map_err(at("topics"))?;
        let sites = population.sites(&places, &everywhere).map_err(at("at"))?;
        let lines = population.read(scenario, &places).map_err(at("subscriptions"))?;
        let wanted = population.subscribe.as_deref().map(read_filter).transpose().map_err(at("subscribe"))?;
        let clients = if population.clients == 0 { lines.len() } else { population.clients };
        ensure(clients > 0, "clients must be at least 1").map_err(at("clients"))?;
        ensure(clients <= super::setup::MAX_CLIENTS, "clients must be at most 2000000").map_err(at("clients"))?;
        let zipf = population.topics.as_ref().map(Zipf::new);
        let mut random = seeded(settings.seed.wrapping_add(number as u64), "populations");
        let total: f64 = sites.iter().map(|site| site.1).sum();
        for client in 0..clients {
            let line = (!lines.is_empty()).then(|| &lines[client % lines.len()]);
            let share = (client as f64 + 0.5) / clients as f64 * total;
            let mut subscribe: Vec<Filter> =
                wanted.iter().cloned().chain(line.map(|(_, filter)| filter.clone())).collect();
            let topics = zipf.iter().zip(&population.topics).flat_map(|(zipf, topics)| draw(zipf, topics, &mut random));
            subscribe.extend(topics);
            initial_clients.push(ClientSpec {
                name: format!("{}-{}", population.name, client + 1),
                host: line.and_then(|(host, _)| *host).unwrap_or_else(|| site(&sites, share)),
                subscribe: (1..).map(|number| format!("s{number}")).zip(subscribe).collect(),
                ..ClientSpec::default()
            });
        }
    }
    Ok(initial_clients)
}

/// Draws filters for distinct topics, by popularity.
fn draw(zipf: &Zipf, topics: &Topics, random: &mut Random) -> Vec<Filter> {
    let mut drawn = BTreeSet::new();
    // With few topics and a steep distribution, the last ones are almost never drawn, so the attempts are limited.
    for _ in 0..1_000 * topics.wanted {
        if drawn.len() == topics.wanted {
            break;
        }
        drawn.insert(zipf.topic(random));
    }
    let rest = (1..).filter(|topic| !drawn.contains(topic)).take(topics.wanted - drawn.len());
    rest.chain(drawn.iter().copied()).map(|topic| zipf.filter(topic)).collect()
}

/// The broker at which the cumulative weight exceeds `share`.
fn site(sites: &[(usize, f64)], mut share: f64) -> usize {
    for &(place, weight) in sites {
        if share < weight {
            return place;
        }
        share -= weight;
    }
    sites.iter().rev().find(|site| site.1 > 0.0).map_or(0, |site| site.0)
}

impl Population {
    fn sites(
        &self,
        places: &BTreeMap<&str, usize>,
        everywhere: &[(usize, f64)],
    ) -> Result<Vec<(usize, f64)>, ScenarioError> {
        if self.at.is_empty() {
            return Ok(everywhere.to_vec());
        }
        let is_valid = self.at.values().all(|it| (0.0..=1e12).contains(it)) && self.at.values().any(|&it| it > 0.0);
        ensure(is_valid, "the weights in `at` must not be negative, and at least one must be positive")?;
        let site = |(name, &share): (&String, &f64)| {
            let place = places.get(name.as_str()).copied();
            Ok((place.ok_or_else(|| ScenarioError::UnknownBroker { name: name.clone() })?, share))
        };
        self.at.iter().map(site).collect()
    }

    /// Reads the file's filters, each with its optional broker.
    fn read(
        &self,
        scenario: &Scenario,
        places: &BTreeMap<&str, usize>,
    ) -> Result<Vec<(Option<usize>, Filter)>, ScenarioError> {
        let Some(file) = &self.subscriptions else { return Ok(Vec::new()) };
        let path = scenario.folder.join(file);
        let failed = |line: usize, reason: String| ScenarioError::Events { path: path.clone(), line, reason };
        let text = read_text(&path).map_err(|error| failed(0, error.to_string()))?;
        let mut filters = Vec::new();
        for (number, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
            let (broker, filter) = match line.split_once('\t') {
                Some((broker, filter)) => (Some(broker.trim()), filter.trim()),
                None => (None, line.trim()),
            };
            if filter.is_empty() {
                continue;
            }
            let unknown = |name: &str| failed(number + 1, format!("there is no broker '{name}'"));
            let host = broker.map(|name| places.get(name).copied().ok_or_else(|| unknown(name))).transpose()?;
            filters.push((host, read_filter(filter).map_err(|error| failed(number + 1, error.to_string()))?));
        }
        match filters.is_empty() {
            true => Err(failed(0, "the file contains no filters".into())),
            false => Ok(filters),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(count: usize, exponent: f64, wanted: usize) -> Topics {
        Topics { count, exponent, wanted, attribute: topic() }
    }

    #[test]
    fn the_first_topic_is_the_most_popular() {
        let (zipf, mut random) = (Zipf::new(&topics(1_000, 1.0, 0)), seeded(1, "zipf"));
        let mut counts = vec![0; 1_001];
        for _ in 0..100_000 {
            counts[zipf.topic(&mut random) as usize] += 1;
        }
        // Its share is the reciprocal of the harmonic sum.
        assert!((counts[1] as f64 / 100_000.0 - 1.0 / 7.485).abs() < 0.01, "{}", counts[1]);
        assert!((counts[1] as f64 / counts[10] as f64 - 10.0).abs() < 2.0, "{} and {}", counts[1], counts[10]);
        assert_eq!(counts[0], 0);
    }

    #[test]
    fn clients_want_different_topics_however_unequal_these_are() {
        let steep = topics(5, 10.0, 5);
        let wanted = draw(&Zipf::new(&steep), &steep, &mut seeded(1, "steep"));
        assert_eq!(wanted.iter().map(ToString::to_string).collect::<BTreeSet<_>>().len(), 5);
    }

    #[test]
    fn sites_have_their_shares() {
        let sites = [(7, 3.0), (2, 0.0), (4, 1.0)];
        let hosts: Vec<usize> = (0..8).map(|client| site(&sites, (client as f64 + 0.5) / 8.0 * 4.0)).collect();
        assert_eq!(hosts, [7, 7, 7, 7, 7, 7, 4, 4]);
    }
}
