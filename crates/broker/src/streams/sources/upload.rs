//! The position up to which other brokers have stored a leaf's durable events. Retention, the problem `events_evicted`
//! and the record in the log all use this one position.
//!
//! 1. Only the answers of the [proxy](super::storage_poll) change the position. One for the current offer replaces it
//!    even if it is lower, because a reader may have been restored.
//! 2. The leaf asks when it has events after the position: at an offer, at a checkpoint, and when a segment is due. The
//!    end of its log is then the **target**, and it repeats the question until that is reached.
//! 3. It also asks when an event up to the position is fetched again, because the last answer is then outdated. Under
//!    `refuse`, it asks on every new path, because a proxy needs an answer of each broker before it can
//!    [answer for it](super::needs).
//! 4. The log records the position, so that a leaf which restarts offline can still make room.
//! 5. A [call](super::upload_calls) or a [stop](super::leaving) makes the wait **urgent**. The leaf then asks right
//!    behind the last event of the target.

use super::Sources;
use super::upload_calls::UploadCalls;
use crate::context::{Context, Timer};
use crate::envelope::{AskStored, Asker, Awaited, Origin, Signal, Stored, Stream, StreamMessage, call_name};
use crate::journal::Journal;
use crate::overlay::interest::Network;
use crate::streams::pacing::Pacer;
use crate::streams::shared::core_of;
use crate::{Position, Problem, RetentionPolicy, Time};
use std::time::Duration;

/// The delay before a question is repeated. It doubles while the position does not advance.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3_600);
/// While the position advances, the delay is this fraction of the upload's time so far, up to a limit. Each question
/// goes to all readers, so one per second would take a fifth of the slowest links.
const PROGRESS_DELAY_DIVISOR: u32 = 4;
const MAX_PROGRESS_DELAY: Duration = Duration::from_secs(8);
/// The longest delay while a segment waits for its deletion, or a client for its call.
const MAX_URGENT_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The status names the awaited broker after this time without progress.
const HOLDUP_ALERT_DELAY: Duration = Duration::from_secs(60);

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Upload {
    /// No other broker needs the events up to here.
    pub(super) uploaded: Position,
    /// It is never below `uploaded`.
    target: Position,
    /// The prompt of the offer on the current path.
    offer: Option<Position>,
    /// Set while the leaf has a path, and has not reached its target.
    wait: Option<Wait>,
    /// Set while the leaf has a path: the end of the events that were waiting when that began.
    backlog_end: Option<Position>,
    /// The end of the log at the start, if it had events that were not known to be stored.
    pub(super) inherited_end: Position,
    /// Whether the leaf was uploading a backlog when it began to [leave](super::leaving).
    pub(super) leaves_backlog: bool,
    pub(super) calls: UploadCalls,
}

impl Upload {
    /// Whether the proxy has confirmed the path, and is not known to wait for an absent broker.
    pub(super) fn expects_position(&self, net: &Network) -> bool {
        net.has_confirmed_path() && !self.awaits_absent_broker()
    }

    fn awaits_absent_broker(&self) -> bool {
        self.wait.as_ref().and_then(|wait| wait.awaited.as_ref()).is_some_and(|awaited| awaited.is_absent)
    }

    fn is_urgent(&self, net: &Network) -> bool {
        !self.calls.is_empty() || net.router.leaving_since().is_some()
    }
}

/// A leaf's wait for its target.
#[derive(Debug)]
struct Wait {
    began_at: Time,
    /// The start of the wait, or its last progress.
    since: Time,
    retry_delay: Duration,
    awaited: Option<Awaited>,
    /// The last event that had been sent upstream at the last question.
    asked_behind: Position,
}

/// The reason why a leaf's events are not known to be stored, for messages.
#[derive(Clone, Debug)]
pub(crate) struct Holdup {
    pub(crate) cause: String,
    pub(crate) remedy: &'static str,
}

impl Wait {
    fn since(since: Time) -> Wait {
        Wait {
            began_at: since,
            since,
            retry_delay: FIRST_RETRY_DELAY,
            awaited: None,
            asked_behind: Position::default(),
        }
    }

    fn delay_after_progress(&self, now: Time) -> Duration {
        (now.since(self.began_at) / PROGRESS_DELAY_DIVISOR).clamp(FIRST_RETRY_DELAY, MAX_PROGRESS_DELAY)
    }
}

fn time_of_retry(delay: Duration, net: &Network) -> Time {
    net.cx.now + net.retry_delay(core_of(net), delay)
}

fn refuses(cx: &Context) -> bool {
    cx.config.retention == RetentionPolicy::Refuse
}

/// The name of an offer in the questions that also wait for absent brokers. A proxy repeats the name in its answers, so
/// a leaf that asks both kinds of question can tell those apart.
fn strict_name(offer: Position, cx: &Context) -> Position {
    if refuses(cx) { offer } else { Position { number: offer.number.wrapping_add(1), ..offer } }
}

impl Sources {
    /// Continues after the position that the log has recorded.
    pub(crate) fn restore_upload(&mut self, journal: &Journal, net: &Network) {
        let recorded = journal.ledger().uploaded;
        self.streams[net.cx.own_stream(Stream::Durable)].sent_up = recorded;
        self.upload.uploaded = recorded;
        self.upload.target = recorded;
        if self.has_unstored_events(journal.recovered_upto(), journal, &net.cx) {
            self.upload.inherited_end = journal.recovered_upto();
        }
    }

    /// The position up to which no other broker needs this leaf's events.
    pub(crate) fn uploaded(&self) -> Position {
        self.upload.uploaded
    }

    /// Whether this leaf has events up to a position that are not known to be stored elsewhere.
    pub(crate) fn lacks_upload(&self, upto: Position, journal: &Journal, cx: &Context) -> bool {
        self.has_events_between(self.upload.uploaded, upto, journal, cx)
    }

    /// Whether a reader at `after` may need durable events of this broker up to a position.
    pub(super) fn has_events_between(&self, after: Position, upto: Position, journal: &Journal, cx: &Context) -> bool {
        // The stream reaches an event only when the event is committed.
        let is_uncommitted = journal.last_stored() < upto && upto <= journal.last_appended();
        let end = if is_uncommitted { upto } else { upto.min(self.head(cx.own_stream(Stream::Durable))) };
        after < end && !journal.has_nothing_published(after, upto)
    }

    /// Whether such events may be among the entries up to a position, and not only the record of a restore.
    pub(crate) fn has_unstored_events(&self, upto: Position, journal: &Journal, cx: &Context) -> bool {
        self.lacks_upload(upto, journal, cx) && journal.may_have_published(self.upload.uploaded, upto)
    }

    /// Whether events are not known to be stored although they are older than the path. Without a path, all are.
    pub(super) fn has_older_events(&self, journal: &Journal, cx: &Context) -> bool {
        self.has_unstored_events(self.upload.backlog_end.unwrap_or(journal.last_stored()), journal, cx)
    }

    /// Notes which events are waiting when a path begins.
    pub(super) fn note_backlog(&mut self, journal: &Journal, cx: &Context) {
        let end = Some(journal.last_appended()).filter(|end| self.has_unstored_events(*end, journal, cx));
        self.upload.backlog_end = Some(end.unwrap_or_default());
    }

    /// Handles the offer of the durable stream.
    pub(super) fn begin_upload(
        &mut self,
        offer: Position,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        self.upload.offer = Some(offer);
        if self.upload.is_urgent(net) && self.extend_target(journal, &net.cx) {
            // The question follows the first pushes, because a reader ignores a second one until it has answered.
            return net.cx.timers.set(Timer::AskStored, Some(net.cx.now));
        }
        self.ask_about_whole_log(pacer, journal, net);
        if self.upload.wait.is_none() {
            self.ask_without_waiting(pacer, journal, net);
        }
    }

    /// Handles a checkpoint, which stores the position without an entry.
    pub(crate) fn on_leaf_checkpoint(&mut self, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        journal.set_uploaded(self.upload.uploaded);
        let sent_up = self.streams[net.cx.own_stream(Stream::Durable)].sent_up;
        // While the events of the last question still wait for the uplink, its next repetition will do.
        if self.upload.wait.is_some()
            && sent_up < self.upload.target
            && journal.may_have_published(sent_up, self.upload.target)
        {
            self.upload.target = self.upload.target.max(journal.last_appended());
        } else {
            self.ask_about_whole_log(pacer, journal, net);
        }
    }

    /// Handles the driver's regular request to delete the segment that ends at a position.
    pub(crate) fn on_segment_due(
        &mut self,
        upto: Position,
        pacer: &mut Pacer,
        journal: &mut Journal,
        net: &mut Network,
    ) {
        if self.upload.offer.is_none() || !self.lacks_upload(upto, journal, &net.cx) {
            return;
        }
        if self.upload.wait.is_none() || self.upload.target < upto {
            self.ask_about_whole_log(pacer, journal, net);
        }
        net.cx.timers.hasten(Timer::AskStored, net.cx.now + MAX_URGENT_RETRY_DELAY);
    }

    /// Notes that a response of this leaf to its proxy begins.
    pub(super) fn note_reader(&mut self, origin: Origin, net: &mut Network) {
        if self.upload.offer.is_none() || origin != net.cx.own_stream(Stream::Durable) {
            return;
        }
        if let Some(wait) = &mut self.upload.wait {
            wait.retry_delay = FIRST_RETRY_DELAY;
            self.ask_soon(net);
        }
    }

    /// Notes that such a response includes the event at a position.
    pub(super) fn note_fetched(&self, origin: Origin, at: Position, net: &mut Network) {
        if origin.1 == Stream::Durable && at <= self.upload.uploaded {
            self.ask_soon(net);
        }
    }

    fn ask_soon(&self, net: &mut Network) {
        net.cx.timers.hasten(Timer::AskStored, time_of_retry(FIRST_RETRY_DELAY, net));
    }

    fn ask_about_whole_log(&mut self, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        if self.extend_target(journal, &net.cx) {
            self.ask_stored(pacer, journal, net);
        }
    }

    /// Makes the end of the log the target. Returns whether the leaf has a path, and now waits for that.
    fn extend_target(&mut self, journal: &Journal, cx: &Context) -> bool {
        self.upload.target = self.upload.target.max(journal.last_appended());
        let waits = self.upload.offer.is_some() && !self.is_target_reached(journal, cx);
        if waits {
            self.upload.wait.get_or_insert(Wait::since(cx.now));
        }
        waits
    }

    fn is_target_reached(&self, journal: &Journal, cx: &Context) -> bool {
        self.upload.calls.is_empty() && !self.lacks_upload(self.upload.target, journal, cx)
    }

    /// Handles the end of the last call. An absent broker may have held the position back meanwhile.
    pub(super) fn resume_own_questions(&mut self, journal: &Journal, net: &mut Network) {
        self.end_wait_if_reached(journal, &mut net.cx);
        if self.upload.wait.is_some() && !refuses(&net.cx) {
            self.ask_soon(net);
        }
    }

    fn end_wait_if_reached(&mut self, journal: &Journal, cx: &mut Context) {
        if self.is_target_reached(journal, cx) {
            self.upload.wait = None;
            cx.timers.set(Timer::AskStored, None);
        }
    }

    /// Asks about the whole log now, because the wait has become urgent.
    pub(super) fn hasten_upload(&mut self, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        if let Some(wait) = &mut self.upload.wait {
            wait.retry_delay = FIRST_RETRY_DELAY;
        }
        self.ask_about_whole_log(pacer, journal, net);
    }

    /// Applies rule 5 after an event has been pushed or skipped.
    pub(super) fn note_pushed(&self, net: &mut Network) {
        let Some(wait) = self.upload.wait.as_ref().filter(|_| self.upload.is_urgent(net)) else { return };
        let source = &self.streams[net.cx.own_stream(Stream::Durable)];
        let target = self.upload.target.min(source.head());
        if wait.asked_behind < target && target <= source.sent_up {
            net.cx.timers.hasten(Timer::AskStored, net.cx.now);
        }
    }

    /// Handles the confirmation of the path. A question could not be sent if the offer has preceded it.
    pub(crate) fn on_path_statement(&mut self, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        if self.upload.wait.is_some() {
            self.ask_stored(pacer, journal, net);
        } else {
            self.ask_without_waiting(pacer, journal, net);
        }
    }

    /// Asks on a new path although all events are stored. The proxy may not know that.
    fn ask_without_waiting(&mut self, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        if refuses(&net.cx) && net.has_confirmed_path() {
            self.ask_stored(pacer, journal, net);
        }
    }

    pub(crate) fn on_question_due(&mut self, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        let longest = if self.upload.is_urgent(net) { MAX_URGENT_RETRY_DELAY } else { MAX_RETRY_DELAY };
        if let Some(wait) = &mut self.upload.wait {
            wait.retry_delay = (2 * wait.retry_delay).min(longest);
        }
        self.ask_stored(pacer, journal, net);
    }

    fn ask_stored(&mut self, pacer: &mut Pacer, journal: &mut Journal, net: &mut Network) {
        let Some(offer) = self.upload.offer else { return };
        let own = net.cx.own_stream(Stream::Durable);
        let target = self.upload.target.min(self.head(own));
        let retry = self.upload.wait.as_ref().map(|wait| time_of_retry(wait.retry_delay, net));
        net.cx.timers.set(Timer::AskStored, retry);
        self.report_skipped_events(target, pacer, net);
        if let Some(wait) = &mut self.upload.wait {
            wait.asked_behind = self.streams[own].sent_up;
        }
        if net.has_confirmed_path() {
            let is_strict = refuses(&net.cx) || !self.upload.calls.is_empty();
            // Under `evict`, an absent broker must hold up only the calls, so the leaf also asks its own question.
            let asks_own = !is_strict
                || !refuses(&net.cx)
                    && self.upload.awaits_absent_broker()
                    && self.lacks_upload(target, journal, &net.cx);
            let own_question = asks_own.then_some(AskStored { offer, target, asker: Asker::Evicting });
            let asker = if refuses(&net.cx) { Asker::Refusing } else { Asker::Call };
            let strict = is_strict.then_some(AskStored { offer: strict_name(offer, &net.cx), target, asker });
            // The strict question comes last, because a proxy sends its later answers only for the last one.
            for question in own_question.into_iter().chain(strict) {
                pacer.send_message(core_of(net), own, &StreamMessage::Signal(Signal::AskStored(question)), net);
            }
        }
    }

    /// Handles an answer of the proxy.
    pub(crate) fn on_stored_above(&mut self, answer: Stored, journal: &mut Journal, net: &mut Network) {
        let Some(offer) = self.upload.offer else { return };
        let is_strict = answer.offer == strict_name(offer, &net.cx);
        // A position outside this log belongs to another copy of it.
        let is_own = |at: &Position| *at <= journal.last_appended() && journal.positions(&net.cx).contains(*at);
        // A gap leads a reader to the end of a segment, which can lie beyond the last event that was sent.
        let sent_up = self.streams[net.cx.own_stream(Stream::Durable)].sent_up;
        let position = answer.position.filter(is_own).map(|at| at.min(sent_up));
        if answer.offer == call_name(strict_name(offer, &net.cx)) {
            return self.on_answer_for_calls(position, answer.awaited, journal, net);
        } else if !is_strict && answer.offer != offer {
            return;
        }
        self.upload.calls.awaited.take_if(|_| is_strict);
        if let Some(position) = position {
            let confirmed = &mut self.upload.calls.confirmed;
            *confirmed = if is_strict { position } else { position.min(*confirmed) };
            // Under `evict`, an absent broker holds up only the calls.
            let is_for_calls = !refuses(&net.cx) && is_strict && answer.awaited.as_ref().is_some_and(|it| it.is_absent);
            let uploaded = if is_for_calls { position.max(self.upload.uploaded) } else { position };
            self.answer_calls(journal, net);
            self.set_uploaded(uploaded, journal, net);
        }
        if let Some(wait) = self.upload.wait.as_mut().filter(|_| is_strict || self.upload.calls.is_empty()) {
            wait.awaited = answer.awaited;
        }
    }

    fn set_uploaded(&mut self, position: Position, journal: &mut Journal, net: &mut Network) {
        let before = std::mem::replace(&mut self.upload.uploaded, position);
        self.upload.target = self.upload.target.max(position);
        let is_reached = !self.lacks_upload(self.upload.target, journal, &net.cx);
        // A device that is switched off during a long upload must not forget whole segments.
        let has_passed_segment = journal.has_sealed_between(journal.ledger().uploaded, position)
            && journal.has_sealed_between(position, self.upload.target);
        if is_reached || position < before || has_passed_segment {
            self.record_upload(journal, &mut net.cx);
        }
        if self.upload.backlog_end.is_some_and(|end| !self.has_unstored_events(end, journal, &net.cx)) {
            // The log knows its events only by segment, so a later one would count as part of the backlog.
            self.upload.backlog_end = Some(Position::default());
        }
        if self.is_target_reached(journal, &net.cx) {
            self.end_wait_if_reached(journal, &mut net.cx);
        } else if position > before || self.upload.wait.is_none() {
            let now = net.cx.now;
            let wait = self.upload.wait.get_or_insert(Wait::since(now));
            let retry_delay = wait.delay_after_progress(now);
            *wait = Wait { since: now, retry_delay, awaited: None, ..*wait };
            net.cx.timers.hasten(Timer::AskStored, time_of_retry(retry_delay, net));
        }
    }

    /// Appends the position, if an event lies between it and the recorded one.
    pub(super) fn record_upload(&self, journal: &mut Journal, cx: &mut Context) {
        let lower = self.upload.uploaded.min(journal.ledger().uploaded);
        let higher = self.upload.uploaded.max(journal.ledger().uploaded);
        if lower < higher && !journal.has_nothing_published(lower, higher) {
            journal.record_uploaded(self.upload.uploaded, cx);
        }
    }

    /// Ends the questions of a path. An answer on it says nothing about the next one.
    pub(crate) fn on_path_lost(&mut self, journal: &mut Journal, cx: &mut Context) {
        self.upload.offer = None;
        self.upload.wait = None;
        self.upload.backlog_end = None;
        self.upload.calls.awaited = None;
        cx.timers.set(Timer::AskStored, None);
        self.record_upload(journal, cx);
    }

    /// Describes what this leaf waits for.
    pub(crate) fn holdup(&self, pacer: &Pacer, net: &Network) -> Holdup {
        let awaited =
            self.upload.wait.as_ref().and_then(|wait| self.upload.calls.awaited.as_ref().or(wait.awaited.as_ref()));
        let broker = match awaited {
            Some(Awaited { broker, name, .. }) if !name.is_empty() => format!("{name} ({broker})"),
            Some(Awaited { broker, .. }) => broker.to_string(),
            None => core_of(net).to_string(),
        };
        if !net.interest.has_path_to_core() {
            Holdup {
                cause: "this leaf is not connected to a hub".into(),
                remedy: "restore the uplink; the leaf's log has the address and the error",
            }
        } else if self.upload.offer.is_none() {
            Holdup {
                cause: format!("broker {broker} has not said yet which of this leaf's events are wanted"),
                remedy: "keep the leaf connected",
            }
        } else if awaited.is_some_and(|it| it.is_absent) {
            Holdup {
                cause: format!("broker {broker} is absent, and may need this leaf's events"),
                remedy: "start that broker, or remove it with `enroute fleet retire` at a hub",
            }
        } else if self.unsent(pacer, net).events > 0 {
            Holdup {
                cause: format!("this leaf's events are still on their way to broker {broker}"),
                remedy: "keep the leaf connected; if this persists, its uplink is too slow for its events",
            }
        } else if !net.has_confirmed_path() {
            Holdup {
                cause: format!("broker {broker} has not answered this leaf yet"),
                remedy: "keep the leaf connected; if this persists, check that the hub runs release 0.1.7 or later",
            }
        } else if awaited.is_none() {
            Holdup {
                cause: format!("broker {broker} has not said yet whether the core brokers have this leaf's events"),
                remedy: "keep the leaf connected for longer",
            }
        } else {
            Holdup {
                cause: format!("broker {broker} has not stored this leaf's events"),
                remedy: "read that broker's status, which names a disk or a log that is stalled or full",
            }
        }
    }

    /// Reports the events that are not known to be stored, if the leaf has no path or they are older than that. It also
    /// reports a wait that has made no progress for [`HOLDUP_ALERT_DELAY`], or during which the disk is full.
    pub(super) fn holdup_problem(&self, pacer: &Pacer, journal: &Journal, net: &Network) -> Option<Problem> {
        let has_backlog = self.has_older_events(journal, &net.cx);
        let wait = self.upload.wait.as_ref().filter(|it| it.awaited.is_some());
        let is_stuck = wait.is_some_and(|it| net.cx.now >= it.since + HOLDUP_ALERT_DELAY || journal.is_disk_full());
        if !has_backlog && !is_stuck {
            return None;
        }
        let Holdup { cause, remedy } = self.holdup(pacer, net);
        Some(Problem::new("uplink_backlog", format!("durable events wait in the log: {cause}"), remedy))
    }
}
