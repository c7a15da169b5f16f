//! The two phases of a shutdown. The broker first **leaves**: it ends its clients and leaves, and keeps forwarding
//! while the other brokers change their routes. If it has accepted events that are still unsent, it also finishes its
//! first dial and sends them. It then closes the remaining links, and logs what still arrives.

use super::EventLoop;
use crate::channels::event_loop::{ControlInput, Traffic};
use enroute_broker::{Input, event_of, is_recoverable};
use enroute_types::{EventFrame, LinkId, Role};
use enroute_wire::Goodbye;
use tokio::sync::mpsc::Receiver;
use tokio::time::Instant;

impl EventLoop {
    /// Handles the requests that have arrived, and begins to leave if others rely on a link or events are unsent.
    pub(super) fn begin_leaving(&mut self, control: &mut Receiver<ControlInput>, traffic: &mut Receiver<Traffic>) {
        self.finish_traffic(control, traffic);
        if self.links.values().all(|link| link.neighbour.role == Role::Parent) && !self.broker.has_events_to_send() {
            self.leaves_until = Some(Instant::now());
            return;
        }
        // The other half is for the backlogs of the links.
        self.leaves_until = Some(Instant::now() + self.context.local.settings.shutdown_timeout() / 2);
        self.end_needless_dials();
        self.finish_clients();
        let clients = Vec::from_iter(self.clients.keys().copied());
        self.handle(Input::Dismissed(clients.clone()));
        for client in clients {
            self.handle(Input::ClientDisconnected { client });
        }
        self.handle(Input::Leaving);
        for link in self.links.values().filter(|link| link.neighbour.role == Role::Leaf) {
            link.close(Goodbye::ShuttingDown);
        }
    }

    pub(super) fn end_needless_dials(&self) {
        if self.leaves_until.is_some() && !self.broker.needs_first_dial() {
            self.context.dials_ended.cancel();
        }
    }

    pub(super) fn has_left(&self) -> bool {
        self.leaves_until.is_some_and(|until| self.broker.has_left() || Instant::now() >= until)
    }

    fn finish_traffic(&mut self, control: &mut Receiver<ControlInput>, traffic: &mut Receiver<Traffic>) {
        // The neighbours may send as fast as this broker handles their events.
        for _ in 0..traffic.len() {
            if let Ok(item) = traffic.try_recv() {
                self.handle_control_before(&item, control);
                self.on_traffic(item);
            }
        }
        self.finish_all();
    }

    fn finish_clients(&mut self) {
        self.fan_out.flush();
        for entry in self.clients.values() {
            entry.outbox.finish(Goodbye::ShuttingDown);
        }
    }

    /// Stops the core, and closes all links and clients gracefully. Returns when their queues have been drained.
    pub(super) async fn close_all(mut self, mut control: Receiver<ControlInput>, mut traffic: Receiver<Traffic>) {
        self.finish_traffic(&mut control, &mut traffic);
        self.context.dials_ended.cancel();
        self.context.closing.cancel();
        self.handle(Input::Stopping);
        if let events @ 1.. = self.broker.waiting_to_go_up().count() {
            tracing::warn!(events, "the broker is stopping, so the best-effort events that it buffers are lost");
        }
        self.finish_clients();
        for (id, link) in std::mem::take(&mut self.links) {
            link.close(Goodbye::ShuttingDown);
            self.closing.insert(id, link);
        }
        let mut events = 0;
        while !(self.closing.is_empty() && self.clients.is_empty()) {
            tokio::select! {
                // Dropping a query tells its sender that the core has stopped.
                Some(input) = control.recv() => drop(self.turn_away(input)),
                Some(item) = traffic.recv() => match item {
                    Traffic::LinkEnded(link) => drop(self.closing.remove(&link)),
                    Traffic::ClientEnded(client) => drop(self.clients.remove(&client)),
                    Traffic::Events { link, frames, .. } => events += self.count_discarded(link, &frames),
                    Traffic::Requests { .. } | Traffic::Command { .. } | Traffic::FindSets { .. } => {}
                },
                // All other tasks have been halted.
                else => break,
            }
        }
        if events > 0 {
            tracing::warn!(
                events,
                "the broker has stopped, so best-effort events that were passing through it are lost"
            );
        }
    }

    /// Closes a link or a client that has connected during the shutdown. Returns any other input.
    pub(super) fn turn_away(&mut self, input: ControlInput) -> Option<ControlInput> {
        match input {
            ControlInput::LinkUp(link)
                if self.context.dials_ended.is_cancelled() || link.neighbour.role == Role::Leaf =>
            {
                link.close(Goodbye::ShuttingDown);
                self.closing.insert(link.id, link);
            }
            ControlInput::ClientConnected(entry) => {
                entry.outbox.finish(Goodbye::ShuttingDown);
                self.clients.insert(entry.id, entry);
            }
            other => return Some(other),
        }
        None
    }

    /// Counts the events for other brokers that no sender repeats. This broker's own subscriptions have ended.
    fn count_discarded(&self, link: LinkId, frames: &[EventFrame]) -> u64 {
        let local = &self.context.local;
        let is_from_leaf = self.closing.get(&link).is_some_and(|link| link.neighbour.role == Role::Leaf);
        let passing = frames.iter().filter(|frame| is_from_leaf || frame.destinations[..] != [local.broker]);
        let lost = passing.filter(|frame| !is_recoverable(frame) && event_of(&frame.event, &local.limits).is_some());
        lost.count() as u64
    }
}
