//! Guests are the clients of a program that drives a world. No oracle knows them, so that program checks their outputs.

use crate::World;
use enroute_broker::Input;
use enroute_broker::output::Output;
use enroute_types::{ClientId, Time};
use std::collections::{BTreeSet, VecDeque};

#[derive(Default)]
pub(super) struct Guests {
    clients: BTreeSet<ClientId>,
    /// The outputs that the program has yet to take, each with its broker.
    pub(super) outputs: VecDeque<(usize, Output)>,
}

impl Guests {
    pub(super) fn is_addressed(&self, output: &Output) -> bool {
        let (Output::Reply { client, .. }
        | Output::Deliver { client, .. }
        | Output::DeliverDurably { client, .. }
        | Output::Gap { client, .. }) = output
        else {
            return false;
        };
        self.clients.contains(client)
    }
}

impl World {
    /// Opens a connection that lasts as long as its broker runs.
    pub(crate) fn connect_guest(&mut self, host: usize) -> ClientId {
        let client = self.clients.new_connection();
        self.guests.clients.insert(client);
        self.feed(host, Input::ClientConnected { client });
        client
    }

    /// Runs until a broker has an output for a guest, or else until a time.
    pub(crate) fn next_guest_output(&mut self, end: Time) -> Option<(usize, Output)> {
        while self.guests.outputs.is_empty() && self.scheduler.next_time().is_some_and(|at| at <= end) {
            self.step();
        }
        if self.guests.outputs.is_empty() {
            self.run_until(end);
        }
        self.guests.outputs.pop_front()
    }
}
