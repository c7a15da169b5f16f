//! The last ended run with reliable events of each broker, and the time of that end.
//!
//! A stored entry of the roster names such a run, but not its time once the broker runs again. That time is therefore
//! kept in memory, and travels beside the entries.

use super::Journal;
use crate::context::Context;
use crate::envelope::EndedRun;
use crate::{BrokerId, Time};
use std::time::Duration;

/// A run, and the time at which it had its age.
#[derive(Clone, Copy, Debug)]
pub(super) struct Noted {
    run: EndedRun,
    at: Time,
}

impl Journal {
    pub(crate) fn ended_run(&self, source: BrokerId, cx: &Context) -> Option<EndedRun> {
        let aged = |it: &Noted| EndedRun { age: it.run.age.saturating_add(cx.now.since(it.at)), ..it.run };
        self.ended_runs.get(&source).map(aged).or_else(|| self.stored_ended_run(source, cx))
    }

    /// The brokers that have an ended run, apart from those whose entries show it.
    pub(crate) fn sources_of_ended_runs(&self) -> impl Iterator<Item = BrokerId> {
        self.ended_runs.keys().copied()
    }

    /// The run in an entry of an earlier incarnation of this broker.
    fn stored_ended_run(&self, source: BrokerId, cx: &Context) -> Option<EndedRun> {
        let record = self.roster_record(source)?;
        let between = record.entry.ended_run()?;
        let is_last_run = record.entry.incarnation == between[0].incarnation;
        let running = if is_last_run { record.age(cx) } else { cx.now.since(cx.started_at) };
        let earlier_downtime = self.ledger.history.downtime_before(between[0]).filter(|_| source == cx.identity.id);
        let downtime = earlier_downtime.map_or(Duration::ZERO, |it| self.ledger.downtime.saturating_sub(it));
        Some(EndedRun { between, age: running.saturating_add(downtime) })
    }

    /// Replaces the ended run of a broker. Of two ages of the same run, the greater is the more exact.
    pub(crate) fn note_ended_run(&mut self, source: BrokerId, mut run: EndedRun, cx: &Context) {
        if let Some(known) = self.ended_run(source, cx).filter(|it| it.incarnation() == run.incarnation()) {
            run.age = run.age.max(known.age);
        }
        if self.ended_runs.len() >= cx.config.brokers && !self.ended_runs.contains_key(&source) {
            self.ended_runs.retain(|source, _| self.ledger.roster.contains_key(source));
        }
        self.ended_runs.insert(source, Noted { run, at: cx.now });
    }
}
