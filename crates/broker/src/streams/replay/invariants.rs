//! The invariants of the replays.

use super::key::reader_id;
use super::{Key, Replay, Replays};
use crate::common::Room;
use crate::common::invariants::{Checked, MAX_ABANDONED_READS, ensure};
use crate::context::Context;

impl Replays {
    pub(crate) fn check_invariants(&self, cx: &Context) -> Checked {
        for (key, replay) in &self.replays {
            self.check_replay(key, replay)?;
            let continues = replay.room == Room::Open || cx.reader_memory.will_reopen(&reader_id(key));
            ensure!(continues, "{key:?} waits for memory for ever");
        }
        for (number, (key, source)) in &self.fetches {
            let progress = self.replays.get(key).and_then(|replay| replay.sources.get(source));
            ensure!(
                progress.is_some_and(|it| it.read.fetching.number() == Some(*number)),
                "{key:?} has forgotten its fetch from {source}"
            );
        }
        for key in self.behind.iter().chain(&self.askers).chain(self.relays.keys.values()) {
            ensure!(self.replays.contains_key(key), "{key:?} has ended, but is still listed");
        }
        let reads = self.scans.len();
        ensure!(
            reads <= self.replays.len() + MAX_ABANDONED_READS,
            "{reads} reads from the log are pending for replays"
        );
        self.archive.check_invariants()
    }

    fn check_replay(&self, key: &Key, replay: &Replay) -> Checked {
        ensure!(replay.is_caught_up != self.behind.contains(key), "{key:?} is wrongly listed as behind or caught up");
        ensure!(
            replay.window.len() as u64 <= replay.delivered,
            "{key:?} awaits more acknowledgements than it has sent"
        );
        for (source, progress) in &replay.sources {
            let fetch = progress.read.fetching.number().map(|number| self.fetches.get(&number));
            ensure!(
                fetch.is_none_or(|it| it.is_some_and(|(owner, from)| (owner, from) == (key, source))),
                "{key:?} waits for a fetch from {source} that has been closed"
            );
        }
        if let Some(relay) = &replay.relay {
            ensure!(self.relays.keys.get(&relay.number) == Some(key), "the relay of {key:?} has not been requested");
        }
        Ok(())
    }
}
