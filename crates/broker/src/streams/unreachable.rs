//! Reports sources that stay unreachable.
//!
//! A reader cannot know whether a source published anything after their last contact, so it reports a gap without an
//! end. It keeps its position: if the source returns, the events still arrive, once and in order.

use super::{Streams, event_id};
use crate::context::{Context, Timer};
use crate::envelope::{Origin, Stream};
use crate::interest::Network;
use crate::output::Output;
use crate::recipients::Recipients;
use crate::{Gap, Position};

impl Streams {
    /// Starts the timeout after which a stream's source counts as given up, unless it is reachable by then.
    pub(super) fn watch_source(&self, origin: Origin, net: &mut Network) {
        let is_watched = net.interest.uplink.is_none() && origin.0 != net.cx.identity.id;
        let Some(cursor) = self.cursors.get(&origin).filter(|_| is_watched) else { return };
        // Durable events survive maintenance, and leaf brokers are expected to be offline at times.
        let is_volatile = origin.1 == Stream::Reliable && cursor.proxy() == Some(origin.0);
        let timeout = if is_volatile { net.cx.config.grace } else { net.cx.config.stream_age };
        net.cx.timers.set(Timer::SourceUnreachable(origin), Some(net.cx.now + timeout));
    }

    /// Whether some broker can serve a stream.
    pub(super) fn is_source_reachable(&self, origin: Origin, net: &Network) -> bool {
        let Some(cursor) = self.cursors.get(&origin) else { return false };
        let topology = net.router.topology();
        match cursor.proxy() {
            None => false,
            Some(proxy) if proxy == net.cx.identity.id => self.sources[origin].evicted.is_some(),
            Some(proxy) if proxy != origin.0 => topology.route(proxy).is_some(),
            // A source that has restarted without its log sends no new invitation.
            Some(source) => {
                topology.route(source).is_some()
                    && topology.incarnation(source) <= Some(cursor.invitation().incarnation)
            }
        }
    }

    pub(crate) fn on_give_up_due(&mut self, origin: Origin, local: &Recipients, net: &mut Network) {
        if self.is_source_reachable(origin, net) {
            return;
        }
        let Some(cursor) = self.cursors.get_mut(&origin) else { return };
        let (invitation, offset) = (cursor.invitation(), cursor.offset());
        // Without an invitation, only the log knows the source: from before this broker's restart.
        let is_from_log = invitation == Position::default();
        // The end of a reliable stream has been reported already.
        let has_ended = origin.1 == Stream::Reliable && invitation.number == 0 && (!is_from_log || offset.number == 0);
        if has_ended || std::mem::replace(&mut cursor.is_given_up, true) {
            return;
        }
        cursor.given_up_at = net.cx.uptime();
        if !is_from_log {
            cursor.active_at = Some(net.cx.now);
        }
        if origin.1 == Stream::Durable && is_from_log {
            self.storage.note_absent_source(origin.0, &mut net.cx);
        }
        let gap = Gap::unreachable(event_id(origin.0, offset));
        let clients = if is_from_log { Vec::new() } else { local.clients.subscribed_by(net.cx.now) };
        if !is_from_log {
            self.audits.gaps.push((origin.1, gap, net.cx.now));
        }
        let mut is_reported = !clients.is_empty();
        net.cx.out.extend(clients.into_iter().map(|client| Output::Gap { client, gap }));
        is_reported |= match origin.1 {
            Stream::Durable => self.replays.report_given_up(origin.0, offset, net),
            Stream::Reliable => !is_from_log && self.replays.report_reliable_gap(gap, net.cx.now, &mut net.cx),
        };
        if !(is_from_log && self.storage.log_history().was_unreachable(gap.after)) {
            is_reported |= self.store_gap_and_cursors(gap, &mut net.cx);
        }
        if is_reported {
            self.count_outage(origin, &mut net.cx);
        }
    }

    /// Counts the gap of a source that is given up, once per outage. A shorter outage only delays events.
    pub(super) fn count_outage(&mut self, origin: Origin, cx: &mut Context) {
        if let Some(cursor) = self.cursors.get_mut(&origin).filter(|cursor| cursor.is_given_up) {
            cx.counters.gaps += u64::from(!std::mem::replace(&mut cursor.is_outage_counted, true));
        }
    }

    /// Stores a gap for the durable subscriptions, and the current positions so that a restart does not repeat it.
    /// Returns whether there are any such subscriptions.
    pub(super) fn store_gap_and_cursors(&mut self, gap: Gap, cx: &mut Context) -> bool {
        let is_wanted = self.storage.has_durable_subscriptions();
        if is_wanted {
            self.storage.store_gap(gap, cx);
            self.store_cursors(cx);
        }
        is_wanted
    }
}
