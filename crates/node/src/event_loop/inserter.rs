//! A thread that inserts filters into the matcher in parallel with the core. It starts when dozens of subscriptions
//! first arrive together.
//!
//! The thread is reused, because the allocator retains memory for every thread that has allocated.

use enroute_broker::Insertions;
use std::sync::mpsc::{Sender, channel};

/// The thread ends when this is dropped.
#[derive(Default)]
pub(super) struct Inserter(pub(super) Option<Sender<Insertions>>);

impl Inserter {
    /// If no thread can be started, the core makes the insertions itself.
    pub(super) fn give(&mut self, insertions: Insertions) {
        let sender = self.0.get_or_insert_with(|| {
            let (sender, work) = channel();
            let thread = std::thread::Builder::new().name("inserter".into());
            let _ = thread.spawn(|| work.into_iter().for_each(Insertions::make));
            sender
        });
        let _ = sender.send(insertions);
    }
}
