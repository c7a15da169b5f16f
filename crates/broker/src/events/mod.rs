//! Events: published, on their way, and delivered.

mod deliver;
mod duplicates;
mod forward;
mod publish;

pub(crate) use deliver::{Reached, Sent};
use duplicates::DuplicateWindow;
use forward::Parked;

use publish::WaitingPublications;

/// The events that are held here, and what is remembered of others.
#[derive(Debug, Default)]
pub(crate) struct Events {
    waiting: WaitingPublications,
    /// Reliable publications that wait for readers to take what is kept.
    for_room: WaitingPublications,
    parked: Parked,
    duplicates: DuplicateWindow,
    /// The sequence of the event that was last published here in this life.
    last_event: u64,
}

impl Events {
    /// How many publications wait, for a complete view or for room.
    pub(crate) fn waiting_publications(&self) -> usize {
        self.waiting.len() + self.for_room.len()
    }

    /// How many events wait for a next hop.
    pub(crate) fn parked_events(&self) -> usize {
        self.parked.len()
    }

    /// This broker begins a new life: its events are numbered anew.
    pub(crate) fn begin_life(&mut self) {
        self.last_event = 0;
    }
}
