//! Tells the receiver of a replay how far it has read the archives. A bookmark follows the events that it covers.

use super::Phase;
use crate::context::{Context, Timer};
use crate::envelope::event_id;
use crate::envelope::{FeedItem, Stream, is_same_run, to_bookmark};
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::streams::replay::passing::DURABLE_INTERVAL;
use crate::streams::replay::{Key, Replay, Replays};
use crate::{BrokerId, Position, Reply, RequestId};

/// A busy reader gets it after this many events.
const MAX_UNMARKED_EVENTS: u32 = 256;
/// A leaf that names more positions than this learns which of them are dispensable.
const MAX_NAMED_POSITIONS: usize = 16;

pub(super) fn schedule(cx: &mut Context) {
    cx.timers.start(Timer::PassSources(Stream::Durable), cx.now + DURABLE_INTERVAL);
}

/// The events from the archive since the last bookmark.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unmarked {
    last_source: BrokerId,
    events: u32,
}

impl Replays {
    /// Sends the bookmark if it is due before an event of a source. A client gets it whenever the source changes, so
    /// that it needs the position of only one.
    pub(super) fn mark_before(&mut self, key: &Key, source: BrokerId, base: &Base, net: &mut Network) {
        let Some(Replay { reading: Some(reading), target, .. }) = self.replays.get_mut(key) else { return };
        let Unmarked { last_source: last, events } =
            reading.unmarked.unwrap_or(Unmarked { last_source: source, events: 0 });
        // Without a bookmark, a client that resumes would need a search for its position.
        let has_none = events > 0 && !reading.sent.contains_key(&net.cx.identity.id);
        let is_due = events >= MAX_UNMARKED_EVENTS || target.client().is_some() && (last != source || has_none);
        reading.unmarked = Some(Unmarked { last_source: source, events: if is_due { 1 } else { events + 1 } });
        if is_due {
            self.send_bookmark(key, Some(last), base, net);
        }
    }

    /// Sends their bookmarks to the readers that have had none since a position.
    pub(crate) fn refresh_bookmarks(&mut self, since: Position, base: &Base, net: &mut Network) {
        let is_stale = |replay: &Replay| {
            replay.has_room()
                && replay.reading.as_ref().is_some_and(|it| it.sent.get(&net.cx.identity.id) < Some(&since))
        };
        for key in self.replays.iter().filter(|(_, it)| is_stale(it)).map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.send_bookmark(&key, None, base, net);
        }
    }

    /// Sends the bookmark. `last` is the source of the last event, if this happens between two events.
    pub(in crate::streams::replay) fn send_bookmark(
        &mut self,
        key: &Key,
        last: Option<BrokerId>,
        base: &Base,
        net: &mut Network,
    ) {
        let Some(Replay { reading: Some(reading), sources, target, options, .. }) = self.replays.get_mut(key) else {
            return;
        };
        let (is_live, own) = (reading.phase == Phase::Live, net.cx.identity.id);
        let is_complete = reading.search.sought.is_empty()
            && reading.detached.keys().all(|it| base.readers.is_source_retired(*it, base.journal, &net.cx));
        let at = if is_live { Some(self.archive.last()) } else { reading.at.filter(|_| reading.phase != Phase::New) };
        let Some(at) = at.filter(|_| is_complete && options.sends_bookmarks) else {
            return;
        };
        let mut ids = Vec::new();
        for (hub, at) in self.archive.foreign_positions().filter(|_| is_live).chain([(own, at)]) {
            if reading.sent.get(&hub).is_none_or(|sent| !is_same_run(*sent, at) || *sent < at) {
                reading.sent.insert(hub, at);
                ids.push(to_bookmark(hub, at));
            }
        }
        reading.relies_on_bookmark |= target.is_feed();
        let offset = |source: &BrokerId| sources.get(source).map_or_else(Position::default, |it| it.offset);
        let is_passed =
            |it: &BrokerId| self.archive.covers(*it) && offset(it) <= self.archive.stored_head(*it, base.journal);
        let tells_all = target.client().is_some() || target.is_feed() && reading.named.len() > MAX_NAMED_POSITIONS;
        let covered: Vec<BrokerId> = match last {
            None if is_live && tells_all => reading.named.extract_if(.., is_passed).collect(),
            _ => last.into_iter().filter(|it| target.client().is_some() && is_passed(it)).collect(),
        };
        if let Some(client) = target.client() {
            if !(ids.is_empty() && covered.is_empty()) {
                net.cx.reply(client, RequestId(0), Reply::Bookmark { name: key.1.clone(), ids, covered });
            }
        } else {
            let dispensable: Vec<_> =
                covered.iter().map(|it| FeedItem::Dispensable(event_id(*it, offset(it)))).collect();
            for item in ids.into_iter().map(FeedItem::Position).chain(dispensable) {
                self.send_item(key, item);
            }
        }
    }
}
