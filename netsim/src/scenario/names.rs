//! Resolves the names in a scenario to indices.

use crate::scenario::setup::ClientSpec;
use crate::{ScenarioError, Settings};
use std::collections::BTreeMap;

/// Finds brokers, links and clients by their names.
#[derive(Debug)]
pub struct Names {
    brokers: BTreeMap<String, usize>,
    clients: BTreeMap<String, usize>,
    links: BTreeMap<[usize; 2], usize>,
}

impl Names {
    pub(crate) fn of(settings: &Settings, people: &[ClientSpec]) -> Names {
        let mut links = BTreeMap::new();
        for (place, [a, b]) in settings.pairs().enumerate().filter(|(_, [a, b])| a != b) {
            links.entry([a.min(b), a.max(b)]).or_insert(place);
        }
        Names {
            brokers: settings.brokers.iter().cloned().zip(0..).collect(),
            clients: people.iter().enumerate().rev().map(|(place, client)| (client.name.clone(), place)).collect(),
            links,
        }
    }

    /// The index of a broker.
    ///
    /// # Errors
    /// [`ScenarioError::UnknownBroker`].
    pub fn broker(&self, name: &str) -> Result<usize, ScenarioError> {
        let place = self.brokers.get(name).copied();
        place.ok_or_else(|| ScenarioError::UnknownBroker { name: name.to_owned() })
    }

    pub(crate) fn client(&self, name: &str) -> Result<usize, ScenarioError> {
        let place = self.clients.get(name).copied();
        place.ok_or_else(|| ScenarioError::UnknownClient { name: name.to_owned() })
    }

    /// The index of the link between two brokers.
    ///
    /// # Errors
    /// [`ScenarioError::UnknownBroker`] or [`ScenarioError::UnknownLink`].
    pub fn link(&self, [from, to]: &[String; 2]) -> Result<usize, ScenarioError> {
        let (a, b) = (self.broker(from)?, self.broker(to)?);
        let place = self.links.get(&[a.min(b), a.max(b)]).copied();
        place.ok_or_else(|| ScenarioError::UnknownLink { from: from.clone(), to: to.clone() })
    }
}
