//! Lets the readers continue that have waited for [memory](crate::common::ReaderMemory), or for their clients.

use crate::broker::Broker;
use crate::common::ReaderId;
use crate::streams::Namespace;
use crate::{ClientId, DeliveryToken, EventId, Time};

impl Broker {
    pub(super) fn on_postponed(&mut self, client: ClientId, events: &[(EventId, Time)]) {
        let Broker { net, local, streams, .. } = self;
        streams.with_rewinds(local, |rewinds, lower| rewinds.on_postponed(client, events, lower, net));
    }

    pub(super) fn on_taken(&mut self, tokens: Vec<DeliveryToken>) {
        let Broker { net, streams, sessions, .. } = self;
        for reader in net.cx.reader_memory.free(tokens) {
            net.cx.check_delays_soon();
            match reader {
                ReaderId::Replay(namespace, name) => {
                    streams.reopen_replay(&(Namespace::of_reader(namespace), name), net)
                }
                ReaderId::Consumer(client, name) => {
                    streams.durables.reopen_consumer(client, &name, &mut streams.journal, net)
                }
                ReaderId::Session(circuit) => sessions.reopen_holder(circuit, streams, &net.cx),
                ReaderId::Responses => {}
            }
        }
    }

    /// The same for the events that have left the core's own queues. Returns whether there were any.
    pub(super) fn free_released_events(&mut self) -> bool {
        if !self.net.cx.reader_memory.has_released() {
            return false;
        }
        let tokens = self.net.cx.reader_memory.take_released();
        self.on_taken(tokens);
        true
    }
}
