//! Subscription handles, which simulated clients translate into names as real ones do.

use crate::World;
use enroute_broker::output::Output;
use enroute_types::{ClientId, Delivery, EventId, Handles, MatchedSubscriptions};
use std::sync::Arc;

/// One connection in this many receives only names, as a client that does not ask for handles.
const NAMES_INTERVAL: u64 = 4;

impl World {
    /// Starts a client's new connection without any handles.
    pub(super) fn negotiate_handles(&mut self, client: usize, session: ClientId) {
        self.clients[client].handles.clear();
        self.clients[client].queue.reconnect();
        let core = self.hosts[self.clients[client].host].core.as_mut();
        if let Some(core) = core.filter(|_| !session.0.is_multiple_of(NAMES_INTERVAL)) {
            core.use_handles(session);
        }
    }

    /// Gives each recipient a delivery with names, so that the oracle checks shared events and handles like all others.
    pub(crate) fn resolve_handles(&mut self, outputs: &mut Vec<Output>) {
        if outputs.iter().any(|output| matches!(output, Output::FanOut { .. } | Output::FanOutWithAge { .. })) {
            *outputs = outputs.drain(..).flat_map(split_fan_out).collect();
        }
        for output in outputs {
            if let Output::DeliverByHandles { client, id, event, handles } = output {
                let subscriptions = self.names_of_handles(*client, *id, std::mem::take(handles)).into();
                let delivery = Delivery { id: *id, event: std::mem::take(event), subscriptions };
                *output = Output::Deliver { client: *client, delivery };
            }
        }
    }

    fn names_of_handles(&mut self, client: ClientId, id: EventId, handles: Handles) -> Vec<Arc<str>> {
        let Some(number) = self.clients.of(client) else { return Vec::new() };
        let defined = &mut self.clients[number].handles;
        defined.extend(handles.definitions);
        let names = handles.matching.iter().map(|handle| defined.get(handle).cloned());
        let Some(mut names) = names.collect::<Option<Vec<_>>>() else {
            self.complain(format!("event {id} was delivered with an undefined handle"));
            return Vec::new();
        };
        names.sort_unstable();
        names
    }
}

fn split_fan_out(output: Output) -> Vec<Output> {
    let (Output::FanOut { id, event, recipients } | Output::FanOutWithAge { id, event, recipients, .. }) = output
    else {
        return vec![output];
    };
    let deliver = |(client, subscriptions)| {
        let event = event.as_bytes().clone();
        match subscriptions {
            MatchedSubscriptions::Names(subscriptions) => {
                Output::Deliver { client, delivery: Delivery { id, event, subscriptions } }
            }
            MatchedSubscriptions::Handles(handles) => Output::DeliverByHandles { client, id, event, handles: *handles },
        }
    };
    recipients.into_iter().map(deliver).collect()
}
