//! Reports the lost events and the absent sources of a replay to its receiver.

use super::{Key, Replays, Target};
use crate::context::Crossing;
use crate::envelope::{Absence, FeedGap, FeedItem, PositionKind, RunScope, Stream, StreamMessage, event_id};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::streams::gaps::{Audience, Cause, report};
use crate::streams::readers::Supply;
use crate::streams::roster::state_bound;
use crate::streams::shared::gap_of;
use crate::{BrokerId, Gap, Position};
use std::sync::Arc;
use std::time::Duration;

impl Replays {
    /// Reports a source that is given up to all replays that do not know yet. Returns whether a client or a leaf lacks it.
    pub(crate) fn report_given_up(
        &mut self,
        source: BrokerId,
        read: Position,
        cause: Cause,
        base: &Base,
        net: &mut Network,
    ) -> bool {
        // The source's next response ends the outage.
        self.suspend_live_replays(source, read);
        for key in self.askers_of(source) {
            self.report_unreachable(&key, source, cause, base, net);
        }
        let mut external =
            self.replays.values().filter(|it| it.target.leaf().is_some() || it.target.client().is_some());
        external.any(|replay| replay.sources.get(&source).is_some_and(|progress| progress.is_reported))
    }

    /// Tells the feeds that have reported a source that it is no longer expected. Some of their readers are younger than
    /// the delay. Returns whether a feed or a relay has reported that source.
    pub(crate) fn report_loss_to_feeds(&mut self, source: BrokerId, base: &Base, net: &Network) -> bool {
        let told = self.replays.iter().filter(|(_, it)| it.sources.get(&source).is_some_and(|it| it.is_reported));
        let told =
            Vec::from_iter(told.filter(|(_, it)| it.target.leaf().is_some()).map(|(key, it)| (key.clone(), it.target)));
        let absence = base.readers.absence((source, self.stream), true, base.journal, &net.cx);
        for (key, target) in &told {
            if matches!(*target, Target::Feed(leaf, _) if net.has_plain_feeds(leaf)) {
                self.send_item(key, FeedItem::Unreachable(absence));
            }
        }
        !told.is_empty()
    }

    /// Reports an unreachable source to a replay, once per outage.
    pub(super) fn report_unreachable(
        &mut self,
        key: &Key,
        source: BrokerId,
        cause: Cause,
        base: &Base,
        net: &mut Network,
    ) {
        let Some(replay) = self.replays.get_mut(key) else { return };
        let Some(offset) = replay.sources.get(&source).filter(|it| !it.is_reported).map(|it| it.offset) else { return };
        let (gap, journal) = (Gap::unreachable(event_id(source, offset)), &*base.journal);
        if !replay.is_concerned(gap, journal, net) {
            return;
        }
        replay.sources.entry(source).and_modify(|progress| progress.is_reported = true);
        // The archive may be about to bring the last events of a retired leaf.
        let may_be_lost = !self.archive.is_catching_up();
        match replay.target {
            Target::Local(receiver) => {
                let is_lost = may_be_lost && receiver.client().is_some() && journal.is_retired(source);
                report(gap, if is_lost { Cause::Loss } else { cause }, Audience::only(receiver), &mut net.cx);
            }
            Target::Archive | Target::RollCall(_) => {}
            Target::Feed(leaf, _) => {
                let origin = (source, self.stream);
                state_bound(leaf, origin, journal, net);
                let is_lost = may_be_lost && base.readers.prospect(source, journal, net) == Supply::Lost;
                self.send_item(key, FeedItem::Unreachable(base.readers.absence(origin, is_lost, journal, &net.cx)));
            }
            Target::Relay(..) => {
                self.send_item(key, FeedItem::Unreachable(Absence { source, age: Duration::ZERO, is_lost: false }))
            }
        }
    }

    /// Reports to a replay that the events between two positions are lost.
    pub(super) fn report_gap(&mut self, key: &Key, gap: FeedGap, journal: &Journal, net: &mut Network) {
        let FeedGap { after, until, age, lost } = gap;
        let Some(replay) = self.replays.get(key).filter(|it| !it.target.is_roll_call()) else { return };
        if replay.target == Target::Archive {
            return self.archive_gap(after, until, lost, age);
        } else if let Target::Feed(leaf, _) = replay.target
            && self.stream == Stream::Durable
        {
            self.read_ahead.forget(leaf, &mut net.cx);
        }
        if let Some((leaf, _)) = replay.target.leaf() {
            // The leaf has to move its position, so it selects the audience itself.
            state_bound(leaf, (until.origin, self.stream), journal, net);
            return self.send_item(key, FeedItem::Gap(gap));
        }
        let gap = gap_of(until.origin, [after, until.into()], lost);
        if let Some(receiver) = replay.target.receiver().filter(|_| replay.is_concerned(gap, journal, net)) {
            let crossing =
                Crossing { resume: until, latest: net.cx.latest_publish_time(age), is_damage: lost.is_some() };
            let audience = Audience { crossing: Some(crossing), ..Audience::only(receiver) };
            report(gap, Cause::Loss, audience, &mut net.cx);
        }
    }

    /// Reports the gap of a response or of the cursor. One in reliable events has their scope, except for a leaf with
    /// restricted rights, which does not learn what others advertise.
    pub(super) fn report_scoped_gap(&mut self, key: &Key, gap: FeedGap, base: &Base, net: &mut Network) {
        self.report_gap(key, gap, base.journal, net);
        let known = scope_of(gap, self.stream, base, net);
        let leaves = &net.interest.leaves;
        if let Some(last) = self.unsent.last_mut()
            && let StreamMessage::FeedGap { scope, .. } = &mut last.message
            && leaves.link_to_source(last.to).is_some_and(|link| leaves.may_read_all(link))
        {
            *scope = known;
        }
    }
}

/// The scope of the events in a gap, if it is known. The leaf checks that it covers the range.
fn scope_of(gap: FeedGap, stream: Stream, base: &Base, net: &Network) -> Option<Arc<RunScope>> {
    let origin = (gap.until.origin, stream);
    let mut scope = RunScope::clone(&*base.sources.run_scopes.get(origin)?);
    if origin.0 == net.cx.identity.id {
        scope = base.journal.run_scope(base.sources.head(origin))?;
    }
    // Without a position, the gap begins before all runs. The earlier ones have gaps of their own if they need any.
    let own_gap = base.readers.cursors().get(&origin).and_then(|cursor| cursor.last_gap());
    if gap.after.is_unset() && scope.follows_clean_stop && own_gap.is_none_or(|it| scope.covers(it)) {
        scope.first_run = 0;
    }
    Some(Arc::new(scope))
}
