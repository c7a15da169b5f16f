//! Notices about a session's connection.

use crate::mailbox::Mailbox;
use crate::{ClientError, Subscribed};
use enroute_types::BrokerId;
use std::sync::Arc;

/// The maximum number of unread notices.
const MAX_NOTICES: usize = 1024;

/// A change of a session's connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The connection was lost, or reconnecting fails for a new reason. Unconfirmed publications have failed, and new
    /// ones fail unless they can be buffered. Changes to subscriptions and advertisements take effect on the next
    /// connection.
    Disconnected {
        /// The cause.
        reason: String,
    },
    /// The session has reconnected, and is restoring its subscriptions and advertisements.
    Reconnected {
        /// The broker of the new connection.
        broker: BrokerId,
    },
    /// A subscription was restored after a reconnect; a plain one has missed the events in between. This notice also
    /// reports that changed access rules have ended or [narrowed](crate::Client::narrowed) a subscription.
    Resubscribed {
        /// Its name.
        name: Arc<str>,
        /// As [`Client::subscribe`](crate::Client::subscribe).
        result: Result<Subscribed, ClientError>,
    },
    /// An advertisement was restored after a reconnect.
    Readvertised {
        /// Its name.
        name: Arc<str>,
        /// As [`Client::advertise`](crate::Client::advertise).
        result: Result<Subscribed, ClientError>,
    },
}

pub(crate) type Notices = Mailbox<Notice>;

impl Notices {
    /// Appends a notice, dropping the oldest one on overflow.
    pub(crate) fn push(&self, notice: Notice) {
        let mut contents = self.lock();
        if contents.items.len() == MAX_NOTICES {
            contents.items.pop_front();
        }
        contents.items.push_back(notice);
        self.wake(contents);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn overflow_drops_the_oldest_notices() {
        let notices = Notices::default();
        let notice = |number| Notice::Reconnected { broker: BrokerId(number) };
        for number in 0..=MAX_NOTICES as u64 {
            notices.push(notice(number));
        }
        notices.close(&ClientError::disconnected("over"));
        for number in 1..=MAX_NOTICES as u64 {
            assert_eq!(notices.recv().now_or_never(), Some(Some(notice(number))));
        }
        assert_eq!(notices.recv().now_or_never(), Some(None));
        assert_eq!(notices.recv().now_or_never(), Some(None));
    }
}
