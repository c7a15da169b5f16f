//! The names of stored MQTT sessions. This is internal to Enroute's crates.
//!
//! The gateway chooses these names, and the broker's access rules read a session's owner from its name. The names are
//! in the log and are compared between brokers, so their encodings never change.
//!
//! | encoding | meaning |
//! | --- | --- |
//! | `mqtt "USER" "CLIENT"` | a client's session; an anonymous user is empty |
//! | `mqtt "USER" "CLIENT" as "STATED"` | the same, with a user name that was not authenticated |
//! | either of them, then ` "FILTER"` | the durable subscription for one topic filter of a session that the broker does not store |
//! | `mqtt DIGEST` | the SHA-256 of any name above that exceeds 256 bytes, in hexadecimal |
//! | `GROUP $share DIGEST` | the queue of a shared subscription |

mod migrate;
mod quoting;
#[cfg(test)]
mod tests;

use enroute_types::session_name::{SCHEME, is_digest, is_of_client};
use quoting::{Quoted, unquote};
use sha2::{Digest, Sha256};

/// A longer name is replaced by its digest.
const MAX_BYTES: usize = 256;
/// The most bytes of a group's name that are repeated in the name of its queue.
const MAX_GROUP_BYTES: usize = 224;
const QUEUE_DIGEST_DIGITS: usize = 16;

/// The identity of an MQTT client's session.
#[derive(Clone, Copy, Debug)]
pub struct SessionName<'a> {
    /// The authenticated user.
    pub user: Option<&'a str>,
    /// The MQTT client id.
    pub client_id: &'a str,
    /// A user name that proves nothing, and so must not lead to the sessions of the authenticated user of that name.
    pub stated_user: Option<&'a str>,
}

impl SessionName<'_> {
    /// Returns the name of the stored session.
    pub fn encode(&self) -> String {
        shorten(self.in_full())
    }

    /// Returns the name of the durable subscription for one topic filter of a session that the broker does not store.
    pub fn encode_subscription(&self, topic_filter: &str) -> String {
        shorten(format!("{} {}", self.in_full(), Quoted(topic_filter)))
    }

    /// Returns the user, the client id and the topic filter in such a name, unless it is a digest or has a stated user.
    pub fn decode_subscription(name: &str) -> Option<[String; 3]> {
        let mut rest = name.strip_prefix(SCHEME)?;
        let parts = [unquote(&mut rest)?, unquote(&mut rest)?, unquote(&mut rest)?];
        rest.is_empty().then_some(parts)
    }

    /// Returns the start of all names of a user, except for the digests.
    pub fn prefix_of(user: Option<&str>) -> String {
        format!("{SCHEME} {} ", Quoted(user.unwrap_or_default()))
    }

    /// Whether a name is reserved for the sessions of any user.
    pub fn is_reserved(name: &str) -> bool {
        is_of_client(name)
    }

    /// Whether a name is a digest. It covers the user's name, and gateway users cannot choose names of this form.
    pub fn is_digest(name: &str) -> bool {
        is_digest(name)
    }

    fn in_full(&self) -> String {
        let stated = self.stated_user.map(|user| format!(" as {}", Quoted(user))).unwrap_or_default();
        format!("{}{}{stated}", SessionName::prefix_of(self.user), Quoted(self.client_id))
    }
}

/// Returns the name of a shared subscription's queue, for members with this filter of their own, this permitted filter
/// and these denied topics. It starts with the name of the group, so that the same access rule owns both.
pub fn shared_queue_name(group: &str, own: Option<&str>, permitted: Option<&str>, denials: &[String]) -> String {
    let [own, permitted] = [own, permitted].map(|filter| match filter {
        Some(filter) => format!("Some({})", Quoted(filter)),
        None => "None".to_owned(),
    });
    let denials: Vec<String> = denials.iter().map(|topic| Quoted(topic).to_string()).collect();
    let digest = hex_digest(&format!("({}, {own}, {permitted}, [{}])", Quoted(group), denials.join(", ")));
    format!("{}{digest:.QUEUE_DIGEST_DIGITS$}", shared_queue_prefix(group))
}

/// Whether a name is that of a queue of this group's shared subscriptions.
pub fn is_shared_queue_of(name: &str, group: &str) -> bool {
    let is_digest = |rest: &str| rest.len() == QUEUE_DIGEST_DIGITS && rest.bytes().all(|it| it.is_ascii_hexdigit());
    name.strip_prefix(&shared_queue_prefix(group)).is_some_and(is_digest)
}

fn shared_queue_prefix(group: &str) -> String {
    let (start, _) = group.split_at(group.floor_char_boundary(MAX_GROUP_BYTES));
    format!("{start} $share ")
}

fn shorten(name: String) -> String {
    if name.len() > MAX_BYTES { format!("{SCHEME} {}", hex_digest(&name)) } else { name }
}

fn hex_digest(text: &str) -> String {
    Sha256::digest(text).iter().map(|byte| format!("{byte:02x}")).collect()
}
