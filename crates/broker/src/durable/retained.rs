//! The stored map of retained messages: which message wins a topic, and what happens at the limits. The layer
//! [`retained`](crate::mqtt::retained) fills it with the messages of other brokers.
//!
//! Each topic is a last-writer-wins register. Its **version** is a hybrid logical clock in microseconds since 1970:
//!
//! 1. A message that is published here gets the time that it states, but always a higher version than the message that
//!    it replaces. A publisher therefore sees its own message, whatever the clocks say.
//! 2. A live or replayed event of another broker gets the time that it states, so all brokers give it the same version.
//!    If it states none, or one in the future, the version is estimated from its age.
//! 3. A copy from another broker's map keeps its version. Brokers that gave one event different versions thus agree on
//!    the highest.
//! 4. A leaf with a wrong clock uses [its parent's time](crate::context::WallClock).
//!
//! A deletion leaves a tombstone, until the map [forgets](Forgotten) it at the horizon or at a limit. There, tombstones
//! are evicted first. After that a local publication is refused, and a message of another broker is dropped. All three
//! are counted and logged. A driver can also limit the tombstones alone. Without a log the map works in the same way, in
//! memory.

use super::memory::check_retained_memory;
use crate::common::is_expired;
use crate::context::{Context, Lag, MAX_CLOCK_SKEW, dated};
use crate::envelope::{Forgotten, PositionKind, max_event_bytes};
use crate::journal::{
    Journal, LogRecord, Note, OnCommit, RetainedMap, RetainedRecord, expiry, fingerprint, is_deletion, retained_topic,
    stated_time, without_payload,
};
use crate::output::Output;
use crate::{BrokerId, EventId, Position, Problem, Refusal, RetainedStatus, StatusExt, Time};
use enroute_filter::Event;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A copy whose version is further in the future, about 2,000 years, is ignored. No version can then overflow.
const MAX_VERSION_LEAD: u64 = 1 << 56;
/// The shortest time between two warnings of one kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The time for which a refusal makes the broker degraded.
const REFUSAL_ALERT_TIME: Duration = Duration::from_secs(600);

/// The most tombstones that one step evicts, so that a lowered limit does not block the core.
const MAX_EVICTIONS: usize = 256;

/// How soon other brokers must hear of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// They have very probably made the same change, from the same event.
    Routine,
    Urgent,
}

/// The effects of a full map.
#[derive(Clone, Copy, Debug)]
enum Overflow {
    Refused,
    Dropped,
    EvictedTombstone,
    /// The tombstones alone have reached their limit.
    ExcessTombstone,
}

/// The state of the map that ends with the incarnation.
#[derive(Debug, Default)]
pub(crate) struct RetainedStore {
    /// Whether the map follows the network. An inactive map is only carried from checkpoint to checkpoint.
    is_active: bool,
    /// The most urgent change that the layer above has not taken yet.
    change: Option<Urgency>,
    /// The last version that was estimated for each source, so that events of equal age stay in order.
    estimates: BTreeMap<BrokerId, u64>,
    /// The positions and sizes of the entries that may still wait for the disk, and the sum of the sizes.
    unstored: VecDeque<(Position, usize)>,
    unstored_bytes: usize,
    /// The version of the entry that was evicted last.
    last_evicted: Option<u64>,
    /// Copied tombstones up to this version are not stored for unknown topics, because they would only replace others.
    outdated_upto: u64,
    /// The origin of the frame from the parent that the current input has brought.
    arriving_from_parent: Option<BrokerId>,
    /// The messages that the current input has fetched before the map had them, each with its latest publish time.
    late: Vec<(Event, Time)>,
    /// The last change that the parent and all dependents are known to have.
    passed: Position,
    counts: RetainedStatus,
    /// The time of the last warning for each [`Overflow`].
    warned_at: [Option<Time>; 4],
}

/// The stated time of an event, unless it is in the future. Such a time would make the message irreplaceable.
fn plausible_time(event: &Event, cx: &Context) -> Option<u64> {
    stated_time(event).filter(|time| *time <= cx.unix_micros().saturating_add(MAX_CLOCK_SKEW))
}

impl RetainedStore {
    #[inline]
    pub(crate) fn keeps_retained(&self) -> bool {
        self.is_active
    }

    /// Starts to record local publications. Messages that an earlier run had to drop are requested again.
    pub(crate) fn activate_retained(&mut self, journal: &mut Journal, cx: &mut Context) {
        self.is_active = true;
        if !journal.retained().has_changed() {
            self.note(&Note::Began(cx.unix_micros()), journal, cx);
        }
        if journal.retained().progress.is_incomplete {
            self.record_retained(RetainedRecord::Restarted, None, journal, cx);
        }
    }

    #[inline]
    pub(crate) fn take_retained_change(&mut self) -> Option<Urgency> {
        self.change.take()
    }

    #[inline]
    pub(crate) fn set_arriving_from_parent(&mut self, origin: Option<BrokerId>) {
        self.arriving_from_parent = origin;
    }

    pub(crate) fn note_passed(&mut self, passed: Position) {
        self.passed = self.passed.max(passed);
    }

    /// The position up to which the log has to be stored so that a crash takes back no entry. `None` if it has failed.
    pub(crate) fn last_entry(&self, journal: &Journal) -> Option<Position> {
        let has_failed = matches!(journal.check_log(), Err(Refusal::StorageFailed { .. }));
        (!has_failed).then(|| self.unstored.back().map_or(journal.last_stored(), |(at, _)| *at))
    }

    /// Refuses a retained message for which the map or the memory has no room. Returns whether the map would record the
    /// event.
    #[inline]
    pub(crate) fn check_retained(
        &mut self,
        event: &Event,
        journal: &Journal,
        cx: &mut Context,
    ) -> Result<bool, Refusal> {
        if cx.reached_memory_limit.is_some() && self.keeps_retained() {
            check_retained_memory(event, journal, cx)?;
        }
        self.check_retained_limits(event, journal, cx)
    }

    /// As [`RetainedStore::check_retained`], for the map's own limits alone.
    #[inline]
    pub(crate) fn check_retained_limits(
        &mut self,
        event: &Event,
        journal: &Journal,
        cx: &mut Context,
    ) -> Result<bool, Refusal> {
        let Some(topic) = self.keeps_retained().then(|| retained_topic(event)).flatten() else { return Ok(false) };
        if !is_deletion(event) {
            plan_room(topic, event, journal, cx).inspect_err(|_| self.note_overflow(Overflow::Refused, topic, cx))?;
        }
        Ok(true)
    }

    /// Records an event that is published here, if it is a retained message.
    #[inline]
    pub(crate) fn retain_local(&mut self, event: &Event, journal: &mut Journal, cx: &mut Context) {
        if !self.keeps_retained() {
            return;
        }
        let Some(topic) = retained_topic(event) else { return };
        let stated = plausible_time(event, cx);
        let version = stated.unwrap_or(cx.unix_micros()).max(next_version(topic, journal));
        let urgency = if stated == Some(version) { Urgency::Routine } else { Urgency::Urgent };
        self.put_retained(topic, version, event, urgency, journal, cx);
    }

    /// Gives the messages that a slow clock has dated in this run the right time, so that they replace those that were
    /// really published before them.
    pub(crate) fn correct_lag(&mut self, lag: Lag, journal: &mut Journal, cx: &mut Context) {
        let start = Position::start_of(cx.first_incarnation);
        let map = journal.retained();
        // A message that has replaced one of an earlier run has a later version than the time that it states.
        let corrected = map.changes_after(start).filter(|it| !map.is_shared(it.fingerprint)).filter_map(|it| {
            let stated = stated_time(&it.event);
            let time = stated.or(Some(it.version)).filter(|time| *time <= lag.until)?.saturating_add(lag.micros);
            Some((time, if stated.is_some() { dated(&it.event, time)? } else { it.event.clone() }))
        });
        for (version, event) in corrected.collect::<Vec<_>>() {
            self.retain_copy(version, &event, journal, cx);
        }
    }

    /// Records an event that has arrived for a client, at a leaf whose map subscribes to nothing itself.
    #[inline]
    pub(crate) fn retain_passing(&mut self, id: EventId, event: &Event, journal: &mut Journal, cx: &mut Context) {
        if cx.retains_on_demand() && self.keeps_retained() && id.origin != cx.identity.id && !id.is_request() {
            self.retain_event(id.origin, event, Duration::ZERO, journal, cx);
        }
    }

    /// Notes an event that only the subscriptions up to `latest` get, before the map is offered it. If it is a new
    /// retained message, the later subscriptions have found only its predecessor.
    #[inline]
    pub(crate) fn note_late(&mut self, event: &Event, latest: Time, journal: &Journal, cx: &Context) {
        let is_new = |topic| journal.retained().get(topic).is_none_or(|current| current.event != *event);
        if self.keeps_retained() && latest < cx.now && retained_topic(event).is_some_and(is_new) {
            self.late.push((event.clone(), latest));
        }
    }

    #[inline]
    pub(crate) fn take_late(&mut self) -> Vec<(Event, Time)> {
        std::mem::take(&mut self.late)
    }

    /// Records an event of a stream, if it is a retained message and the latest of its topic. A live event has no age.
    pub(crate) fn retain_event(
        &mut self,
        source: BrokerId,
        event: &Event,
        age: Duration,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        let Some(topic) = retained_topic(event) else { return };
        // An expired message has lost its payload. Without a stated time, a replay would give it a new version.
        let may_be_swept = is_expired(event, age);
        let is_known = |current: &Event| current == event || (may_be_swept && *current == without_payload(event));
        if journal.retained().get(topic).is_some_and(|current| is_known(&current.event)) {
            return;
        }
        let now = cx.unix_micros();
        let next = next_version(topic, journal);
        let stated = plausible_time(event, cx);
        let mut version = stated.unwrap_or_else(|| {
            if self.estimates.len() > cx.config.brokers {
                self.estimates.clear();
            }
            let last = self.estimates.entry(source).or_default();
            *last = now.saturating_sub(age.as_micros().try_into().unwrap_or(u64::MAX)).max(*last + 1);
            *last
        });
        // Where a time is missing or wrong, the order of arrival is the best evidence.
        if age.is_zero() && (stated.is_none() || next > now.saturating_add(MAX_CLOCK_SKEW)) {
            version = version.max(next);
        }
        let urgency = if age.is_zero() && stated == Some(version) { Urgency::Routine } else { Urgency::Urgent };
        self.merge_retained(topic, version, event, urgency, journal, cx);
        if self.arriving_from_parent == Some(source) {
            self.share(version, event, journal, cx);
        }
    }

    /// Notes that the parent has had a message, if this map has it too.
    pub(crate) fn share(&mut self, version: u64, event: &Event, journal: &mut Journal, cx: &mut Context) {
        let (map, fingerprint) = (journal.retained(), fingerprint(version, event));
        if map.has_message(fingerprint) && !map.is_shared(fingerprint) {
            self.note(&Note::Shared(vec![fingerprint]), journal, cx);
        }
    }

    /// Takes over the highest version that a peer has forgotten, because this map may never have had that tombstone.
    pub(crate) fn inherit_forgotten(&mut self, of_peer: Forgotten, journal: &mut Journal, cx: &mut Context) {
        let (own, version) = (journal.retained().horizon.forgotten, of_peer.version.min(cx.unix_micros()));
        if version > own.version {
            self.note(&Note::Forgotten(Forgotten { version, ..own }), journal, cx);
        }
    }

    /// Removes a message whose deletion the parent has forgotten.
    pub(crate) fn remove_deleted(&mut self, fingerprint: u64, journal: &mut Journal, cx: &mut Context) {
        let Some(entry) = journal.retained().with_fingerprint(fingerprint) else { return };
        let Some(topic) = retained_topic(&entry.event).map(str::to_owned) else { return };
        self.delete_without_tombstone(topic, entry.version, journal, cx);
    }

    fn delete_without_tombstone(&mut self, topic: String, version: u64, journal: &mut Journal, cx: &mut Context) {
        let forgotten = Forgotten { version: version.min(cx.unix_micros()), at: next_change(journal, cx) };
        self.forget(topic, forgotten, journal, cx);
        self.change = Some(Urgency::Urgent);
    }

    fn forget(&mut self, topic: String, forgotten: Forgotten, journal: &mut Journal, cx: &mut Context) {
        let note = Note::Forgotten(forgotten).to_event();
        self.record_retained(RetainedRecord::Removed { topic }, Some(&note), journal, cx);
    }

    /// Applies a note. A map that has never had an entry does not log it, so that its broker still stores no data.
    pub(crate) fn note(&mut self, note: &Note, journal: &mut Journal, cx: &mut Context) {
        let (record, event) = (RetainedRecord::Put { version: 0, changed: RetainedMap::START }, note.to_event());
        match journal.retained().has_changed() {
            true => self.record_retained(record, Some(&event), journal, cx),
            false => journal.retained_mut().apply(&record, Some(&event)),
        }
    }

    /// Records an entry of another broker's map, if it is the latest of its topic.
    pub(crate) fn retain_copy(&mut self, version: u64, event: &Event, journal: &mut Journal, cx: &mut Context) {
        let is_plausible = version <= cx.unix_micros().saturating_add(MAX_VERSION_LEAD);
        let Some(topic) = retained_topic(event).filter(|_| is_plausible) else { return };
        // Two brokers would otherwise exchange the tombstones that each of them has just evicted, without end.
        if is_deletion(event) && version <= self.outdated_upto && journal.retained().get(topic).is_none() {
            self.counts.evicted_tombstones += 1;
            return;
        }
        self.last_evicted = None;
        self.merge_retained(topic, version, event, Urgency::Urgent, journal, cx);
        // Eviction follows the order of arrival, so the evicted entry may be newer than the copies that are still to come.
        if let Some(evicted) = self.last_evicted {
            self.outdated_upto = self.outdated_upto.max(evicted.min(version).min(cx.unix_micros()));
        }
    }

    fn merge_retained(
        &mut self,
        topic: &str,
        version: u64,
        event: &Event,
        urgency: Urgency,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        let is_newer = journal.retained().get(topic).is_none_or(|current| {
            let is_expired_copy = current.version == version
                && expiry(event, version).is_some_and(|expiry| expiry < cx.unix_micros())
                && current.event == without_payload(event);
            (current.version, current.fingerprint) < (version, fingerprint(version, event)) && !is_expired_copy
        });
        if is_newer {
            self.put_retained(topic, version, event, urgency, journal, cx);
        }
    }

    fn put_retained(
        &mut self,
        topic: &str,
        version: u64,
        event: &Event,
        urgency: Urgency,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        let Ok(evicted) = plan_room(topic, event, journal, cx) else {
            // The previous message is outdated, and serving none is better than serving that one.
            let is_known = journal.retained().get(topic).is_some();
            if is_deletion(event) {
                if is_known {
                    self.delete_without_tombstone(topic.to_owned(), version, journal, cx);
                }
                return self.note_overflow(Overflow::EvictedTombstone, topic, cx);
            }
            if is_known {
                self.record_retained(RetainedRecord::Removed { topic: topic.to_owned() }, None, journal, cx);
            }
            self.mark_incomplete(journal, cx);
            return self.note_overflow(Overflow::Dropped, topic, cx);
        };
        for topic in evicted {
            self.evict(topic, Overflow::EvictedTombstone, journal, cx);
        }
        let (is_first, changed) = (!journal.retained().has_changed(), next_change(journal, cx));
        self.record_retained(RetainedRecord::Put { version, changed }, Some(event), journal, cx);
        if is_first {
            self.note(&Note::Horizon(journal.retained().horizon.clone()), journal, cx);
        }
        journal.retained_mut().note_arrival(topic, cx.now);
        self.change = self.change.max(Some(urgency));
        self.evict_excess_tombstones(journal, cx);
    }

    /// Evicts the oldest tombstones while they exceed their own limit. Returns whether more may have to go.
    pub(crate) fn evict_excess_tombstones(&mut self, journal: &mut Journal, cx: &mut Context) -> bool {
        let Some(limit) = cx.config.tombstone_bytes else { return false };
        for _ in 0..MAX_EVICTIONS {
            let Some(oldest) = journal.retained().tombstone_beyond(limit) else { return false };
            let Some(topic) = retained_topic(&oldest.event) else { return false };
            self.evict(topic.to_owned(), Overflow::ExcessTombstone, journal, cx);
        }
        true
    }

    fn evict(&mut self, topic: String, cause: Overflow, journal: &mut Journal, cx: &mut Context) {
        let map = journal.retained();
        let Some(entry) = map.get(&topic) else { return };
        self.last_evicted = Some(entry.version);
        let may_be_missed = entry.changed > self.passed && (cx.config.leaf || !map.horizon.dependents.is_empty());
        match cause {
            Overflow::ExcessTombstone if !may_be_missed => self.counts.evicted_tombstones += 1,
            _ => self.note_overflow(cause, &topic, cx),
        }
        self.forget(topic, entry.as_forgotten(cx.unix_micros()), journal, cx);
    }

    /// Applies a record, and appends it if there is a log.
    ///
    /// Nothing slows down the publishers at other brokers, so the entries that wait for the disk are limited here.
    /// Beyond that limit a change is made in memory only, and the next checkpoint stores it. The limit exceeds that of
    /// durable events, so an acknowledged local message is not affected.
    pub(crate) fn record_retained(
        &mut self,
        record: RetainedRecord,
        event: Option<&Event>,
        journal: &mut Journal,
        cx: &mut Context,
    ) {
        while let Some((_, bytes)) = self.unstored.pop_front_if(|(at, _)| *at <= journal.last_stored()) {
            self.unstored_bytes -= bytes;
        }
        let is_disk_behind = event.is_some() && self.unstored_bytes > 2 * cx.config.stream_bytes;
        if journal.check_log().is_err() || is_disk_behind {
            journal.retained_mut().apply(&record, event);
        } else {
            journal.append(&LogRecord::Retained(record), event, OnCommit::Nothing, cx);
            if let Some(event) = event {
                self.unstored.push_back((journal.last_appended(), event.as_bytes().len()));
                self.unstored_bytes += event.as_bytes().len();
            }
        }
        if is_disk_behind {
            self.mark_incomplete(journal, cx);
        }
    }

    fn mark_incomplete(&mut self, journal: &mut Journal, cx: &mut Context) {
        if !journal.retained().progress.is_incomplete {
            self.record_retained(RetainedRecord::Incomplete, None, journal, cx);
        }
    }

    fn note_overflow(&mut self, overflow: Overflow, topic: &str, cx: &mut Context) {
        let RetainedStore { counts, warned_at, .. } = self;
        let (count, action) = match overflow {
            Overflow::Refused => (&mut counts.refused, "refused the message"),
            Overflow::Dropped => (&mut counts.dropped, "dropped the message"),
            Overflow::EvictedTombstone | Overflow::ExcessTombstone => {
                (&mut counts.evicted_tombstones, "evicted the tombstone")
            }
        };
        let cause = match overflow {
            Overflow::ExcessTombstone => "deleted retained messages have reached their share of memory_limit",
            _ => "retained messages have reached max_retained_messages or max_retained_size",
        };
        *count += 1;
        let warned_at = &mut warned_at[overflow as usize];
        if warned_at.is_none_or(|at| cx.now.since(at) >= WARNING_INTERVAL) {
            *warned_at = Some(cx.now);
            let topic = &topic[..topic.floor_char_boundary(200)];
            let warning = format!("{cause}: {action} of the topic {topic:?} ({count} since the start)");
            cx.out.push(Output::Warning(warning));
        }
    }

    pub(crate) fn add_retained_status(&self, status: &mut StatusExt, journal: &Journal, cx: &Context) {
        if !self.keeps_retained() {
            return;
        }
        let map = journal.retained();
        let tombstones = map.tombstone_count(cx.unix_micros());
        status.retained = self.counts;
        status.retained.messages = (map.len() - tombstones) as u64;
        (status.retained.tombstones, status.retained.bytes) = (tombstones as u64, map.bytes() as u64);
        status.retained.memory_bytes = map.memory() as u64;
        let refused_at = self.warned_at[Overflow::Refused as usize];
        if self.counts.dropped > 0 || refused_at.is_some_and(|at| cx.now.since(at) < REFUSAL_ALERT_TIME) {
            let RetainedStatus { refused, dropped, .. } = self.counts;
            status.problems.push(Problem::new(
                "retained_full",
                format!("retained messages have reached a limit: {refused} were refused and {dropped} dropped"),
                "raise max_retained_messages or max_retained_size, or delete retained messages; then restart the broker",
            ));
        }
    }
}

/// The place of the map's next change.
fn next_change(journal: &Journal, cx: &Context) -> Position {
    let head = journal.retained().head();
    cx.own_position(1).max(Position { number: head.number + 1, ..head })
}

/// The lowest version that replaces a topic's entry.
fn next_version(topic: &str, journal: &Journal) -> u64 {
    journal.retained().get(topic).map_or(0, |current| current.version + 1)
}

/// Returns the topics whose tombstones have to go so that an event fits. A map that exceeds a lowered limit keeps
/// its content, and accepts changes that do not enlarge it.
fn plan_room(topic: &str, event: &Event, journal: &Journal, cx: &Context) -> Result<Vec<String>, Refusal> {
    let limit = |what: &str, limit: usize| Refusal::Limit { what: what.into(), limit: limit as u64 };
    if event.as_bytes().len() > max_event_bytes() {
        return Err(limit("bytes of a retained message", max_event_bytes()));
    }
    let (map, config) = (journal.retained(), &cx.config.retained);
    let replaced = map.get(topic).map(|current| current.event.as_bytes().len());
    let mut entries = map.len() + usize::from(replaced.is_none());
    let mut bytes = map.bytes() + event.as_bytes().len() - replaced.unwrap_or(0);
    let mut evictable = map.evictable(cx.unix_micros());
    let mut evicted = Vec::new();
    loop {
        let exceeded = if entries > config.max_messages.max(map.len()) {
            limit("retained messages of this broker (max_retained_messages)", config.max_messages)
        } else if bytes > config.max_bytes.max(map.bytes()) {
            limit("bytes of retained messages of this broker (max_retained_size)", config.max_bytes)
        } else {
            return Ok(evicted);
        };
        let entry = evictable.next().ok_or(exceeded)?;
        if let Some(other) = retained_topic(&entry.event).filter(|other| *other != topic) {
            (entries, bytes) = (entries - 1, bytes - entry.event.as_bytes().len());
            evicted.push(other.to_owned());
        }
    }
}
