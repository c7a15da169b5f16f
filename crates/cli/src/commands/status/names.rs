//! Display names of brokers.

use enroute_broker::software::Software;
use enroute_client::NodeStatus;
use std::collections::BTreeMap;

/// The names of a broker and its current and past neighbours, by id. Other brokers are known only by id.
pub(crate) struct Names<'a> {
    own: &'a str,
    names: BTreeMap<&'a str, &'a str>,
}

impl<'a> Names<'a> {
    pub(crate) fn of(status: &'a NodeStatus) -> Names<'a> {
        let neighbours = status.link_queues.iter().map(|link| (&*link.neighbour, &*link.software));
        let past = status.past_neighbours.iter().map(|(id, software)| (&**id, &**software));
        let all = past.chain(neighbours).chain([(&*status.broker.id, &*status.software)]);
        let named = all.filter_map(|(id, software)| Some((id, Software::parse_broker(software).name?)));
        Names { own: &status.broker.id, names: named.collect() }
    }

    pub(crate) fn own(&self) -> String {
        self.label(self.own)
    }

    pub(crate) fn label(&self, id: &str) -> String {
        self.names.get(id).map_or(id.to_owned(), |name| format!("{name} ({id})"))
    }
}
