//! Display names of brokers.

use enroute_client::StatusReport;
use enroute_types::software::Software;
use std::collections::BTreeMap;

/// The names of a broker, of its current and past neighbours, and of the fleet in its status, by id.
pub(crate) struct Names<'a> {
    own: &'a str,
    names: BTreeMap<&'a str, &'a str>,
}

impl<'a> Names<'a> {
    pub(crate) fn of(report: &'a StatusReport) -> Names<'a> {
        let status = &report.status;
        let fleet = report.extension.iter().flat_map(|extension| &extension.fleet.brokers);
        let listed = fleet.filter(|broker| !broker.name.is_empty()).map(|broker| (&*broker.id, &*broker.name));
        let neighbours = status.link_queues.iter().map(|link| (&*link.neighbour, &*link.software));
        let past = status.past_neighbours.iter().map(|(id, software)| (&**id, &**software));
        let all = past.chain(neighbours).chain([(&*status.broker.id, &*status.software)]);
        let named = all.filter_map(|(id, software)| Some((id, Software::parse_broker(software).name?)));
        Names { own: &status.broker.id, names: listed.chain(named).collect() }
    }

    pub(crate) fn own(&self) -> String {
        self.label(self.own)
    }

    pub(crate) fn label(&self, id: &str) -> String {
        self.names.get(id).map_or(id.to_owned(), |name| format!("{name} ({id})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_client::NodeStatus;
    use enroute_types::FleetBroker;

    #[test]
    fn a_broker_that_was_never_a_neighbour_has_its_name_from_the_fleet() {
        let mut report = StatusReport::from(NodeStatus::default());
        for (id, name) in [("aa", "ohio"), ("bb", "")] {
            let mut broker = FleetBroker::default();
            broker.id = id.into();
            broker.name = name.into();
            report.extension.get_or_insert_default().fleet.brokers.push(broker);
        }
        assert_eq!(["aa", "bb", "cc"].map(|id| Names::of(&report).label(id)), ["ohio (aa)", "bb", "cc"]);
    }
}
