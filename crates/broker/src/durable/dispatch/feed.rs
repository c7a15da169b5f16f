//! The durable subscriptions and stored sessions as readers of a leaf's feeds.

use super::Durables;
use crate::Position;
use crate::context::Context;
use crate::durable::lower::Lower;
use crate::durable::sets::SetClock;
use crate::envelope::{FeedGap, Stream};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::overlay::subscribers::ANY_TIME;
use crate::streams::leaf::Wanted;
use enroute_filter::{Event, Filter};
use std::sync::Arc;

impl Durables {
    /// The filters of all durable subscriptions and stored sessions.
    pub(crate) fn wanted<'a>(&'a self, journal: &'a Journal, cx: &Context) -> Wanted<'a> {
        self.subscriptions.wanted(&self.sets, journal, |time| SetClock::read(cx).to_local(time, cx))
    }

    /// Whether any of those filters matches an event.
    pub(crate) fn wants(&mut self, event: &Event) -> bool {
        !self.subscriptions.matches(event).is_empty()
            || !self.sets.matches(event, ANY_TIME).is_empty()
            || self.sessions.has_match(event)
    }

    /// Adapts the feeds to filters that have been added, and to those that may have been removed.
    pub(crate) fn update_feed(&self, added: &[Arc<Filter>], lower: &mut Lower, net: &mut Network) {
        if !net.cx.config.leaf {
            return;
        }
        lower.leaf_streams.narrow_feeds(&mut net.cx);
        for (stream, filter) in Stream::ALL.into_iter().flat_map(|stream| added.iter().map(move |it| (stream, it))) {
            lower.leaf_streams.widen_feed(stream, filter, lower.readers, &mut net.cx);
        }
    }

    /// Handles the gap of a feed that leads back to a lower position.
    pub(crate) fn note_feed_rewind(
        &mut self,
        FeedGap { after, until, lost, .. }: FeedGap,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        let (source, resume) = (until.origin, Position::from(until));
        let current_run = self.backfills.take_restored_run(source).unwrap_or(resume);
        // A backfill may have read later runs of the lost branch than the feed has.
        let end = lost.filter(|it| it.is_open()).map_or(after, |it| it.until);
        self.note_rewind(source, [end, resume], current_run, journal, cx);
    }
}
