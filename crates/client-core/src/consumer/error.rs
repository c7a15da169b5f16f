//! What a consumer returns instead of a message.

use crate::ClientError;
use crate::consume::losses::Loss;
use enroute_types::Gap;

/// A loss of events, or the end of a [`Consumer`](super::Consumer). The consumer continues after every error except
/// [`Ended`](ConsumerError::Ended).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConsumerError {
    /// A range of reliable or durable events is lost, or its broker is unreachable. The range may contain no matching
    /// event. Brokers report gaps per connection, so it may also concern another consumer of the same client.
    ///
    /// A durable subscription repeats a gap after each reconnect and to each new consumer: a delay until it ends, and
    /// a loss until a later event is acknowledged. A worker that exits because of a loss therefore meets it again.
    #[error("gap: events may be missing: {0}")]
    Gap(Gap),
    /// A plain consumer was too slow, and this many events were dropped since the last report. The number includes all
    /// events that the broker has dropped for this client.
    #[error("the consumer is too slow; dropped events: {0}")]
    Dropped(u64),
    /// The client is reconnecting. A plain consumer or a member of a group misses the events published meanwhile.
    #[error("the connection was lost, so events may be missing")]
    Interrupted,
    /// The consumer receives nothing more, for example because its client was closed, its subscription was deleted, or
    /// another consumer has taken over.
    #[error("the consumer has ended: {0}")]
    Ended(ClientError),
}

impl From<Loss> for ConsumerError {
    fn from(loss: Loss) -> ConsumerError {
        match loss {
            Loss::Gap(gap) => ConsumerError::Gap(gap),
            Loss::Dropped(events) => ConsumerError::Dropped(events),
            Loss::Interrupted => ConsumerError::Interrupted,
        }
    }
}
