//! The check, with which a leaf removes the messages whose deletions its parent has [forgotten](Forgotten).
//!
//! The guarantee: a leaf neither keeps nor returns such a message, and never removes one that no parent has had.
//!
//! 1. A leaf's message is **shared** if it came from a parent, or if a parent has confirmed that it has stored it. The
//!    leaf asks for that on each new connection and whenever the parent pulls, and repeats an unanswered question.
//!    A parent's cursor is no proof, because it also passes refused messages.
//!    A parent that is a leaf without a log confirms only the messages that are shared in its own map.
//! 2. A check is **due** if the parent has forgotten a change that the leaf may have missed. For a new parent, that is any.
//! 3. While a check is due, the leaf sends its parent no shared message whose version is in the forgotten range.
//! 4. The leaf first copies the parent's changes, which replace its outdated messages. It then asks which of its
//!    fingerprints the parent lacks, and removes the shared ones in the forgotten range.
//! 5. A parent states that range only in an answer that it gives while it has caught up with its own peers.
//! 6. A removal counts as a forgotten change of the leaf's map, so a check becomes due at its own leaves.
//! 7. After a removal, the leaf compares all changes of each parent again. A message that is still live thus returns.

use super::sync::{MAX_PAGE_CHANGES, Path, Peer, is_volatile};
use crate::context::{Context, Timer};
use crate::envelope::{Forgotten, Lacking, MapSummary, RetainedMessage};
use crate::journal::{Checked, Journal, Note, ParentMap, RetainedMap};
use crate::overlay::interest::Network;
use crate::stream_dispatch::Streams;
use crate::{LinkId, Position};
use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The most questions that a leaf remembers.
const MAX_QUESTIONS: usize = 64;
/// The longest delay before a page is asked about again. An incomplete parent decides nothing until it restarts.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(6 * 3_600);
/// The delay before the first repetition of a request for a confirmation. Nothing waits for the answer, so it is long.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(30);
/// The most memory of the answers that wait for a parent's disk.
const MAX_ANSWER_BYTES: usize = 4 << 20;
const ALL_VERSIONS: RangeInclusive<u64> = 0..=u64::MAX;

/// A question that has no answer yet.
#[derive(Debug)]
struct Question {
    request: u64,
    fingerprints: Vec<u64>,
    /// The last change that it covers, if it is a page of the current round.
    page_end: Option<Position>,
}

impl Question {
    fn send(&self, parent: &Peer, net: &mut Network) {
        let message = RetainedMessage::Check { request: self.request, fingerprints: self.fingerprints.clone() };
        parent.path.send(parent.id, &message, net);
    }
}

/// The parent's head, and what it had forgotten then.
#[derive(Clone, Copy, Debug)]
struct Statement {
    map: ParentMap,
    head: Position,
    forgotten: Forgotten,
}

/// A check that is due.
#[derive(Debug)]
struct Round {
    /// The state that the map records when the check ends.
    result: Checked,
    /// The versions of the messages that it concerns.
    versions: RangeInclusive<u64>,
    /// It has yet to ask about the changes after `after`, up to `upto`. Later ones have come from this parent, or are new.
    after: Position,
    upto: Position,
    stage: Stage,
    has_removed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// It waits for the parent's changes.
    Copying,
    Asking,
    /// The parent has not decided a page in time. This is the delay before the next attempt.
    Retrying(Duration),
}

/// The leaf's side, for one connection to a parent. See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct Check {
    stated: Option<Statement>,
    round: Option<Round>,
    questions: VecDeque<Question>,
    last_request: u64,
    /// How often the oldest request for a confirmation has been repeated.
    repetitions: u32,
    /// The head of this map when it last equalled a parent's. All messages up to there are shared.
    equal_at: Position,
}

impl Check {
    pub(super) fn on_parent_gone(&mut self) {
        *self = Check { last_request: self.last_request, equal_at: self.equal_at, ..Check::default() };
    }

    /// Whether a lookup should wait, because messages may be removed shortly.
    pub(super) fn is_deciding(&self) -> bool {
        self.round.as_ref().is_some_and(|round| !matches!(round.stage, Stage::Retrying(_)))
    }

    /// Handles a summary of the parent, before the comparison does.
    pub(super) fn on_summary(&mut self, parent: &Peer, summary: MapSummary, streams: &mut Streams, net: &mut Network) {
        let horizon = summary.horizon;
        let head = summary.head.at;
        let parent_map = ParentMap { broker: parent.id, began: horizon.began };
        let is_first = self.stated.replace(Statement { map: parent_map, head, forgotten: horizon.forgotten }).is_none();
        let map = streams.journal.retained();
        match map.horizon.checked {
            // A restored parent has gone back. It may need this leaf's messages, so that alone makes no check due.
            Some(checked) if checked.parent == parent_map => {
                note_checked(Checked { at: checked.at.min(head), ..checked }, streams, net)
            }
            Some(_) => {
                if map.horizon.has_removed {
                    parent.void_cursor(streams, &mut net.cx);
                }
                note_checked(Checked { parent: parent_map, at: RetainedMap::START, upto: 0 }, streams, net);
            }
            None => {}
        }
        let is_equal = summary.digest == streams.journal.retained().digest();
        if is_equal {
            self.round = None;
            note_checked(Checked { parent: parent_map, at: head, upto: u64::MAX }, streams, net);
            self.share_all(parent, horizon.is_stored, streams, net);
        }
        self.start_if_due(streams, net);
        // An answer may have been lost with the last connection, and the parent does not pull those messages again.
        let asks_about_all = self.round.as_ref().is_some_and(|round| round.versions == ALL_VERSIONS);
        if is_first && !is_equal && !asks_about_all {
            let map = streams.journal.retained();
            let unshared = map.messages_after(self.equal_at).filter(|message| !map.is_shared(message.fingerprint));
            let offered = unshared.filter(|message| parent.may_read(&message.event));
            self.ask_to_confirm(parent, offered.map(|message| message.fingerprint).collect(), map, net);
        }
        let checked = streams.journal.retained().horizon.checked;
        if let Some(checked) = checked.filter(|_| self.round.is_none() && !net.cx.retains_on_demand()) {
            // The parent has forgotten none of the changes that this leaf has pulled meanwhile.
            let at = checked.at.max(parent.cursor(streams).at.min(head));
            note_checked(Checked { at, ..checked }, streams, net);
        }
    }

    /// Applies rule 1 to a map that equals the parent's.
    fn share_all(&mut self, parent: &Peer, is_stored: bool, streams: &mut Streams, net: &mut Network) {
        let map = streams.journal.retained();
        let unshared = map.messages_after(self.equal_at).filter(|message| !map.is_shared(message.fingerprint));
        let unshared: Vec<u64> = unshared.map(|message| message.fingerprint).collect();
        if is_stored {
            self.equal_at = map.head();
            note_shared(&unshared, streams, net);
        } else {
            self.ask_to_confirm(parent, unshared, map, net);
        }
    }

    /// Handles the end of the parent's response to a lookup.
    pub(super) fn on_found(&mut self, head: Position, forgotten: Forgotten, streams: &mut Streams, net: &mut Network) {
        self.stated = self.stated.map(|earlier| Statement { head, forgotten, ..earlier });
        self.start_if_due(streams, net);
    }

    /// Applies rule 2 to the parent's last statement.
    fn start_if_due(&mut self, streams: &mut Streams, net: &mut Network) {
        let Some(Statement { map: parent, head, forgotten }) = self.stated else { return };
        // No check could cover a change beyond the head.
        let forgotten = Forgotten { at: forgotten.at.min(head), ..forgotten };
        streams.durables.retained.inherit_forgotten(forgotten, &mut streams.journal, &mut net.cx);
        if self.round.is_some() {
            return;
        }
        // A cache does not copy the deletions that its parent still has, so it asks again when those are forgotten.
        let is_cache = net.cx.retains_on_demand();
        let result = Checked { parent, at: head, upto: if is_cache { forgotten.version } else { u64::MAX } };
        let map = streams.journal.retained();
        let (result, versions) = match map.horizon.checked {
            Some(checked) if forgotten.at <= checked.at && forgotten.version <= checked.upto => return,
            Some(checked) if forgotten.at <= checked.at && is_cache && checked.upto > 0 => {
                (Checked { at: checked.at, ..result }, checked.upto + 1..=forgotten.version)
            }
            // A first check also finds out which messages of an earlier release are shared.
            Some(_) | None => (result, ALL_VERSIONS),
        };
        self.round = Some(Round {
            result,
            versions,
            after: RetainedMap::START,
            upto: map.head(),
            stage: Stage::Copying,
            has_removed: false,
        });
        self.questions.retain(|question| question.page_end.is_none());
    }

    /// Applies rule 3.
    pub(super) fn may_send(&self, fingerprint: u64, map: &RetainedMap) -> bool {
        let due = self.stated.filter(|_| self.round.is_some());
        due.is_none_or(|stated| !map.is_shared_upto(fingerprint, stated.forgotten.version))
    }

    /// Asks the parent about those of the fingerprints that belong to messages which are not shared.
    pub(super) fn ask_to_confirm(&mut self, parent: &Peer, mut asked: Vec<u64>, map: &RetainedMap, net: &mut Network) {
        asked.retain(|fingerprint| map.has_message(*fingerprint) && !map.is_shared(*fingerprint));
        if self.stated.is_some() {
            let was_idle = self.oldest_unconfirmed().is_none();
            for page in asked.chunks(MAX_PAGE_CHANGES).take(MAX_QUESTIONS / 2) {
                self.ask(parent, page.to_vec(), None, net);
            }
            if was_idle {
                self.await_confirmation(net);
            }
        }
    }

    fn oldest_unconfirmed(&self) -> Option<&Question> {
        self.questions.iter().find(|question| question.page_end.is_none())
    }

    /// Begins the wait for the oldest request for a confirmation, if there is one.
    fn await_confirmation(&mut self, net: &mut Network) {
        self.repetitions = 0;
        let deadline = self.oldest_unconfirmed().map(|_| net.cx.now + CONFIRMATION_DELAY);
        net.cx.timers.set(Timer::RetryRetainedConfirmation, deadline);
    }

    /// Repeats that request. The others wait, because the link may only be slow.
    pub(super) fn retry_confirmation(&mut self, parent: &Peer, net: &mut Network) {
        let Some(question) = self.oldest_unconfirmed() else { return };
        question.send(parent, net);
        self.repetitions += 1;
        let delay = (CONFIRMATION_DELAY * 2_u32.saturating_pow(self.repetitions)).min(MAX_RETRY_DELAY);
        net.cx.timers.set(Timer::RetryRetainedConfirmation, Some(net.cx.now + delay));
    }

    fn ask(&mut self, parent: &Peer, fingerprints: Vec<u64>, page_end: Option<Position>, net: &mut Network) {
        self.last_request += 1;
        let question = Question { request: self.last_request, fingerprints, page_end };
        question.send(parent, net);
        if self.questions.len() == MAX_QUESTIONS {
            self.questions.pop_front();
        }
        self.questions.push_back(question);
    }

    /// Begins to ask, if the parent's changes have been copied.
    pub(super) fn begin(&mut self, parent: &mut Peer, streams: &mut Streams, net: &mut Network) {
        while parent.is_synced() && self.round.as_ref().is_some_and(|round| round.stage == Stage::Copying) {
            self.ask_next_page(parent, Stage::Asking, streams, net);
        }
    }

    pub(super) fn on_timeout(&mut self, parent: &mut Peer, streams: &mut Streams, net: &mut Network) {
        let delay = match self.round.as_ref().map(|round| round.stage) {
            Some(Stage::Asking) => parent.first_retry_delay(net),
            Some(Stage::Retrying(delay)) => delay,
            Some(Stage::Copying) | None => return,
        };
        self.ask_next_page(parent, Stage::Retrying((2 * delay).min(MAX_RETRY_DELAY)), streams, net);
    }

    fn ask_next_page(&mut self, parent: &mut Peer, stage: Stage, streams: &mut Streams, net: &mut Network) {
        let Some(round) = &mut self.round else { return };
        let messages = streams.journal.retained().messages_after(round.after).take_while(|it| it.changed <= round.upto);
        let page: Vec<_> = messages.filter(|it| round.versions.contains(&it.version)).take(MAX_PAGE_CHANGES).collect();
        let Some(last) = page.last() else { return self.finish(parent, streams, net) };
        round.stage = stage;
        let delay = if let Stage::Retrying(delay) = stage { delay } else { parent.first_retry_delay(net) };
        net.cx.timers.set(Timer::RetryRetainedCheck, Some(net.cx.now + delay));
        self.ask(parent, page.iter().map(|message| message.fingerprint).collect(), Some(last.changed), net);
    }

    fn finish(&mut self, parent: &mut Peer, streams: &mut Streams, net: &mut Network) {
        let Some(round) = self.round.take() else { return };
        net.cx.timers.set(Timer::RetryRetainedCheck, None);
        if round.has_removed && !parent.is_on_demand {
            parent.pull_everything(streams, net);
        }
        note_checked(round.result, streams, net);
        // The parent may have forgotten more meanwhile.
        self.start_if_due(streams, net);
    }

    /// Applies rules 1 and 4. Returns whether it has removed a message.
    pub(super) fn on_answer(
        &mut self,
        parent: &mut Peer,
        answer: Lacking,
        streams: &mut Streams,
        net: &mut Network,
    ) -> bool {
        let is_oldest = self.oldest_unconfirmed().is_some_and(|question| question.request == answer.request);
        let index = self.questions.iter().position(|question| question.request == answer.request);
        let Some(question) = index.and_then(|index| self.questions.remove(index)) else { return false };
        if is_oldest {
            self.await_confirmation(net);
        }
        let lacking: BTreeSet<u64> = answer.fingerprints.into_iter().collect();
        let map = streams.journal.retained();
        let (mut lacked, mut held): (Vec<u64>, Vec<u64>) =
            question.fingerprints.into_iter().partition(|fingerprint| lacking.contains(fingerprint));
        held.retain(|fingerprint| {
            answer.is_confirmation && map.has_message(*fingerprint) && !map.is_shared(*fingerprint)
        });
        lacked.retain(|fingerprint| map.is_shared_upto(*fingerprint, answer.forgotten_upto.unwrap_or(u64::MAX)));
        note_shared(&held, streams, net);
        let is_decided = answer.forgotten_upto.is_some() || lacked.is_empty();
        let page = self.round.as_mut().zip(question.page_end);
        let Some((round, page_end)) = page.filter(|(round, end)| is_decided && round.after < *end) else {
            return false;
        };
        round.after = page_end;
        if !lacked.is_empty() {
            round.has_removed = true;
            streams.durables.retained.note(&Note::Removal, &mut streams.journal, &mut net.cx);
            parent.void_cursor(streams, &mut net.cx);
        }
        for fingerprint in &lacked {
            streams.durables.retained.remove_deleted(*fingerprint, &mut streams.journal, &mut net.cx);
        }
        self.ask_next_page(parent, Stage::Asking, streams, net);
        !lacked.is_empty()
    }
}

fn note_checked(checked: Checked, streams: &mut Streams, net: &mut Network) {
    if streams.journal.retained().horizon.checked != Some(checked) {
        streams.durables.retained.note(&Note::Checked(checked), &mut streams.journal, &mut net.cx);
    }
}

fn note_shared(fingerprints: &[u64], streams: &mut Streams, net: &mut Network) {
    for page in fingerprints.chunks(MAX_PAGE_CHANGES) {
        streams.durables.retained.note(&Note::Shared(page.to_vec()), &mut streams.journal, &mut net.cx);
    }
}

/// An answer that waits until the log has stored an entry.
#[derive(Debug)]
struct Answer {
    after: Position,
    link: LinkId,
    lacking: Lacking,
}

impl Answer {
    fn bytes(&self) -> usize {
        size_of::<Answer>() + size_of_val(&self.lacking.fingerprints[..])
    }
}

/// The parent's side. An answer confirms messages, so it waits until a crash can no longer take them back.
#[derive(Debug, Default)]
pub(super) struct Answers {
    queue: VecDeque<Answer>,
    bytes: usize,
}

impl Answers {
    /// `is_caught_up` is the condition of rule 5.
    pub(super) fn add(
        &mut self,
        link: LinkId,
        request: u64,
        mut asked: Vec<u64>,
        is_caught_up: bool,
        streams: &Streams,
        cx: &Context,
    ) {
        let map = streams.journal.retained();
        let Some(after) = streams.durables.retained.last_entry(&streams.journal) else { return };
        if self.bytes < MAX_ANSWER_BYTES && asked.len() <= MAX_PAGE_CHANGES {
            let is_confirmation =
                !is_volatile(streams, cx) || asked.iter().all(|it| !map.has_message(*it) || map.is_shared(*it));
            asked.retain(|fingerprint| map.with_fingerprint(*fingerprint).is_none());
            asked.shrink_to_fit();
            let forgotten_upto = (is_caught_up && !map.progress.is_incomplete).then_some(map.horizon.forgotten.version);
            let answer = Answer {
                after,
                link,
                lacking: Lacking { request, forgotten_upto, is_confirmation, fingerprints: asked },
            };
            self.bytes += answer.bytes();
            self.queue.push_back(answer);
        }
    }

    #[inline]
    pub(super) fn send_stored(&mut self, journal: &Journal, net: &mut Network) {
        while let Some(answer) = self.queue.pop_front_if(|it| it.after <= journal.last_stored()) {
            self.bytes -= answer.bytes();
            let Answer { link, lacking, .. } = answer;
            if let Some(leaf) = net.interest.leaves.leaf_on(link) {
                Path::Leaf(link).send(leaf, &RetainedMessage::Lacking(lacking), net);
            }
        }
    }
}
