//! A thread that makes the matcher's insertions beside the core. It begins when dozens of subscriptions first come together.
//!
//! It is always the same thread: the allocator keeps memory for each one that has asked for some.

use enroute_broker::Insertions;
use std::sync::mpsc::{Sender, channel};

/// The thread ends when this is dropped.
#[derive(Default)]
pub(super) struct Inserter(pub(super) Option<Sender<Insertions>>);

impl Inserter {
    /// Where the system has no more threads, the core makes the insertions.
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
