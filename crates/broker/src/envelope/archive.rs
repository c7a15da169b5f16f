//! The entries of an archive, and the messages with which hubs copy them. A message is a [signal](super::Signal) whose
//! content is in bincode. The log stores entries too, so their encoding never changes.

use super::reserved::BOOKMARK_BIT;
use super::{Age, LostRange, content};
use crate::{BrokerId, EventId, Position};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// One step in the durable stream of a leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ArchiveEntry {
    pub(crate) source: BrokerId,
    /// The stream has no event between `previous` and `at`, unless this is a gap.
    pub(crate) previous: Position,
    pub(crate) at: Position,
    pub(crate) kind: EntryKind,
    /// The age when the entry was stored or sent.
    pub(crate) age: Age,
    /// The hub from which it was copied, and its position in that hub's log.
    pub(crate) via: Option<(BrokerId, Position)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum EntryKind {
    /// An event, or a position without one.
    Step,
    Gap(Option<LostRange>),
    /// The archive lacks this range, and only the source can tell whether a reader does too.
    Missing,
    /// This hub has given the source up. Other hubs decide that for themselves.
    Unreachable,
    /// The source's log continues below the head, after a restore with a slow clock. An entry that moves the head ends
    /// that. If it has this kind too, the archive lacks the events in between, and their positions may be lower.
    Diverged,
}

impl ArchiveEntry {
    /// An entry of this hub, whose predecessor is filled in when it is appended.
    pub(crate) fn new(source: BrokerId, at: Position, kind: EntryKind, age: Age) -> ArchiveEntry {
        ArchiveEntry { source, previous: Position::default(), at, kind, age, via: None }
    }

    /// Whether the stream of a leaf that has diverged continues after this entry.
    pub(crate) fn is_rejoin(&self) -> bool {
        self.kind == EntryKind::Diverged && self.previous < self.at
    }
}

/// A part of a hub's archive. Its positions are in that hub's log.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Page {
    /// The position that the follower has named.
    pub(crate) after: Position,
    /// The run of the follower for which it was made. It omits the entries that this run has sent.
    pub(crate) run: Position,
    /// Whether the log does not have that position, so that the page begins earlier.
    pub(crate) is_rewound: bool,
    /// The end of a range whose entries are missing, and their least age.
    pub(crate) lost: Option<(Position, Age)>,
    /// Each entry with its event, which may be empty.
    pub(crate) entries: Vec<(ArchiveEntry, Bytes)>,
    pub(crate) until: Position,
    pub(crate) is_end: bool,
    /// It is encoded after the page.
    #[serde(skip)]
    pub(crate) progress: Progress,
}

/// How far the sender of a page has copied the other archives.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The positions that its archive has passed at the end of the page, unless the follower knows them.
    pub(crate) positions: Vec<(BrokerId, Position)>,
    /// Whether a backlog is on its way to the sender.
    pub(crate) is_catching_up: bool,
}

impl Page {
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = content::encode(self);
        bytes.extend(content::encode(&self.progress));
        bytes
    }

    pub(crate) fn read(bytes: &[u8]) -> Option<Page> {
        let (page, rest) = content::decode_first(bytes)?;
        Some(Page { progress: content::decode(rest)?, ..page })
    }
}

/// See the [module documentation](self). A round identifies the last page that a hub has sent to its follower.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ArchiveMessage {
    /// A hub asks for its follower's position.
    Prompt {
        round: Position,
        /// From a hub outside the tree: it sends a page only if the answer precedes this position. It is encoded
        /// after the message.
        #[serde(skip)]
        due: Option<Position>,
    },
    /// The follower has the entries up to a position, and wants the next page.
    Fetch { round: Position, after: Position, run: Position },
    /// A part of an encoded [`Page`], which need not fit into one frame.
    Chunk { round: Position, offset: usize, is_last: bool, bytes: Bytes },
}

impl ArchiveMessage {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = content::encode(self);
        if let ArchiveMessage::Prompt { due: Some(due), .. } = self {
            bytes.extend(content::encode(due));
        }
        bytes
    }

    pub(super) fn read(bytes: &[u8]) -> Option<ArchiveMessage> {
        let (mut message, rest) = content::decode_first(bytes)?;
        if let ArchiveMessage::Prompt { due, .. } = &mut message {
            *due = content::decode(rest);
        }
        Some(message)
    }
}

/// The source that the bookmarks of a hub name. Applied to that source, it returns the hub.
pub(crate) fn bookmark_source(hub: BrokerId) -> BrokerId {
    BrokerId(!hub.0)
}

/// The position in a hub's archive, in the form of an event id of a source that does not exist. Feeds and resume
/// tokens carry it like any other position.
pub(crate) fn to_bookmark(hub: BrokerId, at: Position) -> EventId {
    EventId { origin: bookmark_source(hub), incarnation: at.incarnation | BOOKMARK_BIT, sequence: at.number }
}

pub(crate) fn is_bookmark(at: Position) -> bool {
    at.incarnation / BOOKMARK_BIT == 1
}

/// The inverse of [`to_bookmark`].
pub(crate) fn from_bookmark(source: BrokerId, at: Position) -> (BrokerId, Position) {
    (bookmark_source(source), Position { incarnation: at.incarnation & !BOOKMARK_BIT, ..at })
}
