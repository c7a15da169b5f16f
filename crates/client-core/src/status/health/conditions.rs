//! Problems that a single status shows, and that end with their cause.

use super::{MAX_NAMED, counted, list};
use crate::NodeStatus;
use enroute_types::software::Software;
use enroute_types::{Problem, StatusExt};

/// Returns the current conditions. `full_peers` are the addresses of peers that need no link.
pub(super) fn find(status: &NodeStatus, full_peers: &[String]) -> Vec<Problem> {
    let broker = &status.broker;
    let mut problems = Vec::new();
    if let Some(reason) = &broker.durable.failed {
        problems.push(Problem::new(
            "storage_failed",
            format!("the log has failed, so the broker refuses durable events: {reason}"),
            "repair the disk, run `enroute log check`, and restart the broker",
        ));
    } else if broker.durable.is_disk_full {
        problems.push(Problem::new(
            "disk_full",
            "the disk is full or nearly full, so durable events are refused or wait",
            "free disk space or lower `retention_size`; the broker resumes by itself",
        ));
    }
    if broker.starting {
        problems.push(Problem::new(
            "starting",
            "the broker is starting and has not joined its network yet",
            "wait a few seconds",
        ));
    }
    if let Some(uplink) = broker.uplink.as_ref().filter(|uplink| uplink.path.is_empty()) {
        problems.push(Problem::new(
            "no_uplink",
            format!("this leaf has no path to a core broker, and buffers {}", counted(uplink.kept_events, "event")),
            "check the parent broker and the connection to it; the leaf reconnects by itself",
        ));
    }
    problems.extend(unreachable_peers(status, full_peers));
    let unreachable = broker.brokers.iter().filter(|other| !other.reachable);
    let unreachable: Vec<String> = unreachable.map(|other| other.id.clone()).collect();
    if !unreachable.is_empty() {
        problems.push(Problem::new(
            "broker_unreachable",
            format!("there is no route to {}", list(&unreachable)),
            "check that the broker is running and can reach the network; if you removed it, this clears by itself",
        ));
    }
    if broker.waiting_publications > 0 {
        let events = counted(broker.waiting_publications, "event");
        problems.push(Problem::new(
            "publications_waiting",
            format!("the broker is holding {events} until subscriptions are synchronized"),
            "if this lasts longer than a few seconds, look for a broker that does not respond",
        ));
    }
    problems
}

fn unreachable_peers(status: &NodeStatus, full_peers: &[String]) -> Vec<Problem> {
    const REMEDY: &str = "check that the peer is running and that its address is correct; the broker keeps trying";
    // A leaf uses one of its uplinks at a time.
    if status.broker.uplink.as_ref().is_some_and(|uplink| uplink.link.is_some()) {
        return Vec::new();
    }
    let mut peers =
        status.peers.iter().filter(|peer| !peer.linked && !peer.oneself && !full_peers.contains(&peer.address));
    let mut problems = Vec::new();
    for peer in peers.by_ref().take(MAX_NAMED) {
        let reason = peer.last_error.as_deref().unwrap_or("no response yet");
        let cause = format!("there is no link to {}: {reason}", peer.address);
        let is_unauthorized = ["invit", "revoked"].iter().any(|word| reason.contains(word));
        let remedy =
            if is_unauthorized { "give the refused broker a valid invitation (`enroute invite`)" } else { REMEDY };
        problems.push(Problem::new("peer_unreachable", cause, remedy));
    }
    let more = peers.count() as u64;
    if more > 0 {
        let cause = format!("there is no link to {}", counted(more, "more peer"));
        problems.push(Problem::new("peer_unreachable", cause, REMEDY));
    }
    problems
}

/// Returns the name of this broker, of a current or former neighbour, or of a broker in the fleet's list.
pub(super) fn broker_name<'a>(status: &'a NodeStatus, extension: &'a StatusExt, id: &str) -> Option<&'a str> {
    let link = status.link_queues.iter().find(|link| link.neighbour == id);
    let own = (status.broker.id == id).then_some(&status.software);
    let software = link.map(|link| &link.software).or(own).or_else(|| status.past_neighbours.get(id));
    let listed = || extension.fleet.brokers.iter().find(|broker| broker.id == id).map(|broker| broker.name.as_str());
    software.and_then(|software| Software::parse_broker(software).name).or_else(listed)
}
