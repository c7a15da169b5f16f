//! Removes the names, addresses and filters of other clients, and the names and interests of sites, from the reports that
//! a restricted user reads. The totals and the user's own entries stay.

use crate::access::Caller;
use enroute_client_core::{ClientStatus, NodeStatus, StatusReport};
use enroute_types::software::Software;
use enroute_types::{DeviceInfo, NO_PUBLISHERS, Trace};
use std::collections::HashSet;
use std::net::IpAddr;

/// Replaces a scope, which lists the advertisements of all clients.
const ANY_SCOPE: &str = "anything";

pub(super) fn redact_status(report: &mut StatusReport, caller: &Caller) {
    let own = own_clients(report, caller);
    report.status.clients.retain(|client| own.contains(&client.client));
    report.client_names.retain(|client, _| own.contains(client));
    report.client_addresses.retain(|client, _| own.contains(client));
    report.status.refused.clear();
    report.dial_warning = None;
    remove_site_names(&mut report.status);

    let broker = &mut report.status.broker;
    broker.roots.clear();
    broker.predicates.clear();
    broker.groups.clear();
    broker.durable.subscriptions.retain(|subscription| caller.owns_durable(&subscription.name));
    let scopes = broker.brokers.iter_mut().map(|it| &mut it.scope).chain([&mut broker.scope]);
    for scope in scopes.chain(broker.leaves.iter_mut().map(|it| &mut it.scope)).filter(|it| *it != NO_PUBLISHERS) {
        *scope = ANY_SCOPE.to_owned();
    }

    if let Some(extension) = &mut report.extension {
        extension.fleet.brokers.clear();
        extension.local_topics.clear();
        extension.most_expensive = None;
        extension.durable.retain(|subscription| caller.owns_durable(&subscription.name));
    }
    if let Some(mqtt) = &mut report.mqtt {
        mqtt.devices_left_out += mqtt.devices.extract_if(.., |device| !owns_device(caller, device)).count() as u64;
    }
    // A problem's text can name a client or a subscription.
    for problem in report.extension.iter_mut().flat_map(|it| &mut it.problems).chain(&mut report.health.problems) {
        problem.cause = "the details are hidden from restricted users".to_owned();
        problem.remedy = "ask the broker's operator".to_owned();
    }
}

/// A neighbour keeps its name only if it is known to be a core broker.
fn remove_site_names(status: &mut NodeStatus) {
    let hub = status.broker.uplink.as_ref().and_then(|uplink| uplink.path.last());
    let core: HashSet<&String> = status.broker.brokers.iter().map(|broker| &broker.id).chain(hub).collect();
    status.past_neighbours.retain(|id, _| core.contains(id));
    for link in status.link_queues.iter_mut().filter(|link| !core.contains(&link.neighbour)) {
        link.software = Software::parse_broker(&link.software).product.to_owned();
    }
    // The uplink of a leaf can be another site, and an error can quote its name.
    if let Some(uplink) = &status.broker.uplink {
        status.peers.retain(|peer| uplink.path.len() == 1 && peer.linked);
        status.peers.iter_mut().for_each(|peer| peer.last_error = None);
    }
}

/// `report` identifies the clients. `may_publish` says whether the caller could publish the traced event.
pub(super) fn redact_trace(trace: &mut Trace, may_publish: bool, report: &StatusReport, caller: &Caller) {
    let own = own_clients(report, caller);
    trace.subscriptions.retain(|subscription| match subscription.client {
        0 => !subscription.verdict.wants && caller.owns_durable(&subscription.name),
        client => own.contains(&client),
    });
    trace.durable.retain(|name| caller.owns_durable(name));
    trace.groups.clear();
    trace.absent.clear();
    // The caller could otherwise test any guess about the filters of a site. A hub wants what its sites want.
    if !may_publish {
        trace.brokers.clear();
        trace.leaves.clear();
        trace.parent = None;
    }
    for broker in trace.brokers.iter_mut().chain(&mut trace.leaves).chain(&mut trace.parent) {
        (broker.verdict.filter, broker.verdict.fails) = (None, Vec::new());
    }
}

pub(super) fn owns_device(caller: &Caller, device: &DeviceInfo) -> bool {
    caller.is_known() && device.user.as_deref() == caller.name()
}

/// Returns the numbers of the caller's streams and consumers, which are named `http USER ADDRESS AGENT`.
fn own_clients(report: &StatusReport, caller: &Caller) -> HashSet<u64> {
    let Some(prefix) = caller.name().map(|user| format!("http {user} ")) else { return HashSet::new() };
    // The address tells the user `ann` from the user `ann lee`.
    let is_own = |client: &&ClientStatus| {
        let address = client.software.strip_prefix(&prefix).and_then(|rest| rest.split(' ').next());
        address.is_some_and(|address| address.parse::<IpAddr>().is_ok())
    };
    report.status.clients.iter().filter(is_own).map(|client| client.client).collect()
}
