//! Handles the control inputs: new links and clients, messages of other brokers, reports of the storage, and queries.

use super::{EventLoop, WAKE_INTERVAL};
use crate::AccessRules;
use crate::channels::event_loop::{CONTROL_CAPACITY, ControlInput, CoreHandle, Traffic};
use crate::clock::{latest_incarnation, unix_time};
use crate::endpoints::link::Link;
use enroute_broker::Input;
use enroute_client_core::NodeStatus;
use enroute_types::{BrokerId, LeafMessage, LinkId, Message, Role};
use enroute_wire::placement_of;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

impl EventLoop {
    /// Handles pending control inputs before a batch, because its source may depend on them: events mean nothing before
    /// their `LinkUp`. Once the source is known, the batch waits for [`WAKE_INTERVAL`] at most.
    pub(super) fn handle_control_before(&mut self, item: &Traffic, control: &mut mpsc::Receiver<ControlInput>) {
        let started_at = Instant::now();
        for handled in 0..CONTROL_CAPACITY {
            if handled > 0 && started_at.elapsed() >= WAKE_INTERVAL && self.knows_source(item) {
                break;
            }
            match control.try_recv() {
                Ok(input) => self.on_control(input),
                Err(_) => break,
            }
        }
        self.context.memory.note_input();
    }

    /// Whether the batch can be handled before any further control inputs.
    fn knows_source(&self, item: &Traffic) -> bool {
        match item {
            Traffic::Events { link, .. } => self.links.contains_key(link),
            Traffic::Requests { client, .. } | Traffic::Command { client, .. } | Traffic::FindSets { client, .. } => {
                self.clients.contains_key(client)
            }
            Traffic::LinkEnded(_) | Traffic::ClientEnded(_) => false,
        }
    }

    pub(super) fn on_control(&mut self, input: ControlInput) {
        // Every incarnation arrives as a control input, and the clock may have been set since the last one.
        if let Some(latest) = latest_incarnation() {
            self.broker.set_latest_incarnation(latest, self.now());
        }
        self.broker.set_wall_clock(unix_time(), self.now());
        let Some(input) = (if self.leaves_until.is_some() { self.turn_away(input) } else { Some(input) }) else {
            return;
        };
        match input {
            ControlInput::LinkUp(link) => {
                let input = Input::LinkUp { link: link.id, neighbour: link.neighbour.clone() };
                self.past_neighbours.record(&link);
                self.links.insert(link.id, Arc::clone(&link));
                // A renewal with other filters takes effect between two uplinks.
                if link.neighbour.role == Role::Parent {
                    self.apply_own_rights();
                }
                self.handle(input);
                self.apply_rights(&link);
            }
            ControlInput::RulesChanged => {
                for link in self.links.values().cloned().collect::<Vec<_>>() {
                    self.apply_rights(&link);
                }
            }
            ControlInput::RoundTrip { neighbour, took } => {
                let to_it = |link: &&Arc<Link>| link.neighbour.broker == neighbour;
                for link in self.links.values().filter(to_it).map(|link| link.id).collect::<Vec<_>>() {
                    self.handle(Input::RoundTrip { link, took });
                }
            }
            ControlInput::Addresses(addresses) => self.handle(Input::Addresses(addresses)),
            // The caller of a query may have stopped waiting.
            ControlInput::Members(answer) => drop(answer.send(self.broker.mesh_members())),
            ControlInput::FixedCosts(shared) => {
                let costs = shared.lock().clone();
                self.handle(Input::FixedCosts(costs));
            }
            ControlInput::DropLink { neighbour, reason } => self.drop_link(neighbour, reason),
            ControlInput::Evict(peer) => self.evict(&peer.to_string()),
            ControlInput::Membership(change) => self.handle(Input::Membership(change)),
            ControlInput::Message { link, message } => self.on_message(link, message),
            ControlInput::Outsider(broker) => self.handle(Input::Outsider(broker)),
            ControlInput::Bound((broker, bound)) => self.handle(Input::Bound { broker, bound }),
            ControlInput::ClientConnected(entry) => {
                let client = entry.id;
                self.fan_out.add(Arc::clone(&entry));
                self.clients.insert(client, entry);
                self.handle(Input::ClientConnected { client });
                self.broker.use_handles(client);
            }
            ControlInput::PeersTried => {
                self.handle(Input::PeersTried);
                self.end_needless_dials();
            }
            ControlInput::Status(answer) => drop(answer.send(self.status())),
            ControlInput::StatusExt(answer) => {
                self.handle(Input::Timer);
                let mut status = self.broker.status_ext();
                self.add_region_bytes(&mut status.regions);
                drop(answer.send(status));
            }
            ControlInput::FilterCount(answer) => _ = answer.send(self.broker.filter_count()),
            ControlInput::Memory(answer) => _ = answer.send(self.core_memory()),
            ControlInput::IdleRecordInterval(answer) => _ = answer.send(self.broker.idle_record_interval(self.now())),
            ControlInput::Clients { after, limit, answer } => {
                self.fan_out.flush();
                let next = self.clients.range((Bound::Excluded(after), Bound::Unbounded)).take(limit);
                let _ = answer.send(next.map(|(_, entry)| Arc::clone(entry)).collect());
            }
            ControlInput::Trace { event, answer } => _ = answer.send(self.broker.trace(&event, self.now())),
            ControlInput::Interested { event, answer } => _ = answer.send(self.broker.interested(&event, self.now())),
            ControlInput::SitesToReview { also, answer } => _ = answer.send(self.broker.sites_to_review(&also)),
            ControlInput::LocateSite { site, answer } => _ = answer.send(self.broker.locate_site(&site)),
            ControlInput::HasBeenHub { broker, answer } => _ = answer.send(self.broker.has_been_hub(broker)),
            ControlInput::Watch { filter, interest } => self.watch(filter, interest),
            ControlInput::Storage(input) => {
                // A full disk repeats its last position, which must not make publishers wait again.
                let is_commit = match input {
                    Input::Stored { upto, .. } => std::mem::replace(&mut self.stored, upto) != upto,
                    _ => false,
                };
                self.on_storage(input);
                // Events that nothing holds back can keep the room full through any number of commits.
                if is_commit && self.broker.room_for_publishers() > 0 {
                    self.disk_deadline = None;
                }
            }
            ControlInput::StoringPrefix(is_storing) => self.context.long_filters.set_storing_prefix(is_storing),
            ControlInput::Joined { others, joined } => {
                self.joining.push((others, joined));
                self.notify_joined();
            }
        }
    }

    fn on_message(&mut self, link: LinkId, mut message: Message) {
        if let Message::Routed(batch) = &mut message {
            self.context.refusals.count_records(self.mac_keys.remove_forged(batch, &self.broker));
        }
        if let Message::LinkState(record) = &message
            && let Some(placement) = placement_of(record)
        {
            self.handle(Input::PlacedLinkState { link, record: record.clone(), placement });
            return;
        }
        let path = match &message {
            Message::Leaf(LeafMessage::Path(path)) => Some(path.clone()),
            _ => None,
        };
        self.handle(Input::Message { link, message });
        // If the core rejected the path, it has closed the link, which is logged elsewhere.
        if let Some(path) = path.filter(|_| self.links.contains_key(&link)) {
            let path = path.iter().map(BrokerId::to_string).collect::<Vec<_>>().join(", ");
            if path.is_empty() {
                tracing::warn!(
                    link = link.0,
                    "the uplink has lost its path to a core broker; waiting briefly for a new one"
                );
            } else {
                tracing::info!(link = link.0, path, "attached to the uplink");
            }
        }
    }

    fn status(&mut self) -> NodeStatus {
        let mut broker = self.broker.status();
        broker.durable.is_disk_full |= self.context.problems.is_disk_full.load(Ordering::Relaxed);
        let link_queues = self.links.values().map(|link| link.status()).collect();
        let past_neighbours = self.past_neighbours.status();
        NodeStatus { broker, link_queues, past_neighbours, ..NodeStatus::default() }
    }
}

/// Notifies the event loop of each reload of the access rules.
pub(crate) async fn forward_rule_changes(mut rules: watch::Receiver<AccessRules>, core: CoreHandle) {
    while rules.changed().await.is_ok() && core.control.send(ControlInput::RulesChanged).await.is_ok() {}
}
