//! What only a replay has: a history and a resume token.

use super::feed::{AttachedFeed, Feed};
use super::{Consumer, ConsumerError, Message};
use crate::consume::attached::Bookmark;
use crate::consume::attached::{Attached, Received};
use crate::memory::WINDOW_BYTES;
use crate::{ClientError, Delivery, ResumeToken};
use enroute_types::Gap;
use std::collections::BTreeMap;
use std::future::poll_fn;

/// The number of events, or of their bytes, after which a replay asks the broker for more.
const ACK_EVENTS: usize = 512;
const ACK_BYTES: usize = 4 << 20;

/// The error of [`Consumer::newest_by`]: part of the history is missing, so newer values may exist.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replay is incomplete, so newer values may be missing")]
#[non_exhaustive]
pub struct IncompleteReplay {
    /// The newest events among those that did arrive.
    pub newest: Vec<Delivery>,
    /// The ranges of events that are lost, or whose broker is unreachable.
    pub gaps: Vec<Gap>,
    /// The error that ended the replay before it had caught up.
    #[source]
    pub ended: Option<ClientError>,
}

/// How far the application has read a replay.
pub(super) struct ReplayCursor {
    token: ResumeToken,
    /// The same position without the events that a bookmark covers.
    brief: ResumeToken,
    /// The events since the last acknowledgement, and their bytes.
    unacked: usize,
    unacked_bytes: usize,
}

impl ReplayCursor {
    pub(super) fn new(token: ResumeToken) -> ReplayCursor {
        ReplayCursor { brief: token.clone(), token, unacked: 0, unacked_bytes: 0 }
    }

    pub(super) fn apply(&mut self, bookmark: &Bookmark) {
        self.token.last.extend(&bookmark.ids);
        self.brief.last.extend(&bookmark.ids);
        for origin in &bookmark.covered {
            self.brief.last.remove(origin);
        }
    }

    /// Advances the resume token, and periodically makes room at the broker.
    pub(super) fn advance(&mut self, received: &Received, attached: &Attached) {
        if let Some(bookmark) = &received.bookmark {
            self.apply(bookmark);
        }
        if received.is_durable {
            self.brief.last.insert(received.delivery.id.origin, received.delivery.id);
            self.token.last.insert(received.delivery.id.origin, received.delivery.id);
        }
        self.unacked += 1;
        self.unacked_bytes += received.delivery.event.as_bytes().len();
        let ack_bytes = if attached.client.inbox().is_narrow() { WINDOW_BYTES } else { ACK_BYTES };
        if self.unacked >= ACK_EVENTS || self.unacked_bytes >= ack_bytes {
            (self.unacked, self.unacked_bytes) = (0, 0);
            attached.acknowledge_nowait(received.at);
        }
    }
}

/// These methods are for replays, which start with [`since`](super::ConsumerBuilder::since) or
/// [`resume`](super::ConsumerBuilder::resume).
impl Consumer {
    /// Like [`next`](Consumer::next), but returns `None` at the end of the history, from where `next` continues. A
    /// consumer that is not a replay ends with an error.
    pub async fn next_past(&mut self) -> Option<Result<Message, ConsumerError>> {
        let Feed::Attached(feed @ AttachedFeed { replay: Some(_), .. }) = &mut self.feed else {
            return self.report_end(Some(no_history())).map(Err);
        };
        match poll_fn(|context| feed.poll(Some(context.waker()), true)).await {
            Some(next) => Some(next.map_err(ConsumerError::from)),
            None if self.is_caught_up() => None,
            None => self.report_end(self.ended()).map(Err),
        }
    }

    /// Reads the rest of the history, and returns the newest event for each value of an attribute, in order of arrival.
    /// Events without the attribute are skipped. This method is not cancel safe.
    ///
    /// # Errors
    /// [`IncompleteReplay`] if part of the history is missing. The replay continues after a gap.
    pub async fn newest_by(&mut self, attribute: &str) -> Result<Vec<Delivery>, IncompleteReplay> {
        let (newest, outcome) = self.newest_messages_by(attribute).await;
        let newest = newest.into_iter().map(|message| message.delivery).collect();
        match outcome {
            None => Ok(newest),
            Some(incomplete) => Err(IncompleteReplay { newest, ..incomplete }),
        }
    }

    /// Like [`Consumer::newest_by`], with the events' ages. The error lists no events. Only `enroute sub` uses it, and it
    /// may change.
    #[doc(hidden)]
    pub async fn newest_messages_by(&mut self, attribute: &str) -> (Vec<Message>, Option<IncompleteReplay>) {
        let (mut newest, mut gaps) = (BTreeMap::<String, (u64, Message)>::new(), Vec::new());
        for number in 0.. {
            match self.next_past().await {
                Some(Ok(message)) => {
                    let value = message.event.read_key(attribute, |value| format!("{value:?}"));
                    if let Some(value) = value
                        && newest.get(&value).is_none_or(|(_, earlier)| is_newer(&message, earlier))
                    {
                        newest.insert(value, (number, message));
                    }
                }
                Some(Err(ConsumerError::Gap(gap))) => gaps.push(gap),
                Some(Err(_)) | None => break,
            }
        }
        let mut newest: Vec<_> = newest.into_values().collect();
        newest.sort_by_key(|(number, _)| *number);
        let newest = newest.into_iter().map(|(_, message)| message).collect();
        gaps.extend(self.unreported_gaps());
        let ended = (!self.is_caught_up()).then(|| self.ended().unwrap_or_else(no_history));
        let is_incomplete = !gaps.is_empty() || ended.is_some();
        (newest, is_incomplete.then_some(IncompleteReplay { newest: Vec::new(), gaps, ended }))
    }

    /// The position after the last message that the replay has returned. Save it once you have processed that message.
    /// Other consumers have none.
    pub fn resume_token(&self) -> Option<&ResumeToken> {
        let Feed::Attached(feed) = &self.feed else { return None };
        feed.replay.as_ref().map(|cursor| &cursor.token)
    }

    /// The resume token without the events that an archive's bookmark covers. It does not grow with the fleet, but another
    /// hub may repeat some events. Only the gateway needs this.
    #[doc(hidden)]
    pub fn brief_resume_token(&self) -> Option<&ResumeToken> {
        let Feed::Attached(feed) = &self.feed else { return None };
        feed.replay.as_ref().map(|cursor| &cursor.brief)
    }

    /// Whether this is a replay whose whole history has arrived, apart from gaps. Some of it may still be buffered.
    pub fn is_caught_up(&self) -> bool {
        self.attached().is_some_and(|attached| attached.queue.lock().state.is_caught_up())
    }
}

/// Events of one origin arrive in order. Those of different origins are compared by their time of publication.
fn is_newer(message: &Message, earlier: &Message) -> bool {
    message.id.origin == earlier.id.origin || message.published > earlier.published
}

fn no_history() -> ClientError {
    ClientError::invalid("only a consumer with since() or resume() has a history")
}
