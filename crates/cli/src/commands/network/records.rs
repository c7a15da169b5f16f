//! The records in the network key's directory: the invitations and the revocations that the key has signed.
//!
//! The files are only appended to. A line of `invitations` has an invitation, which the holder's name may follow. A line
//! of `revocations` has a revocation, as in the file of that name in a broker's data directory.

use crate::failure::{Context, Failure};
use enroute_node::{Invitation, Invited, PeerId, read_invitation, read_revocation};
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

pub(super) const INVITATIONS: &str = "invitations";
pub(crate) const REVOCATIONS: &str = "revocations";

/// The latest invitation of a peer.
pub(crate) struct Issued {
    pub(crate) invitation: Invitation,
    /// The last name that was recorded for the peer.
    pub(crate) name: Option<String>,
    pub(crate) is_revoked: bool,
}

pub(crate) fn add_invitation(dir: &Path, line: &str, name: Option<&str>) -> Result<(), Failure> {
    append(&dir.join(INVITATIONS), &with_name(line, name))
}

pub(crate) fn add_revocation(dir: &Path, line: &str) -> Result<(), Failure> {
    append(&dir.join(REVOCATIONS), line)
}

/// A line of a file of invitations.
pub(crate) fn with_name(line: &str, name: Option<&str>) -> String {
    name.map_or(line.to_owned(), |name| format!("{line} {name}"))
}

/// The latest invitation of each peer, in the order of their names. A key that serves both a broker and a client has
/// two. A damaged line is an error, because ignoring it could bring back rights that were withdrawn.
pub(crate) fn invitations(dir: &Path) -> Result<Vec<Issued>, Failure> {
    let mut revoked_at: BTreeMap<String, u64> = BTreeMap::new();
    for revocation in read(&dir.join(REVOCATIONS), "revocation", read_revocation)? {
        let at = revoked_at.entry(revocation.peer).or_default();
        *at = revocation.revoked_at.max(*at);
    }
    let parse = |line: &str| {
        let (word, name) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let invitation = read_invitation(word).ok()?.0;
        let is_revoked = Some(&invitation.since) <= revoked_at.get(&invitation.peer.to_string());
        Some(Issued { invitation, name: Some(name.trim().to_owned()).filter(|name| !name.is_empty()), is_revoked })
    };
    let mut latest: BTreeMap<(PeerId, bool), Issued> = BTreeMap::new();
    for mut issued in read(&dir.join(INVITATIONS), "invitation", parse)? {
        let holder = (issued.invitation.peer, issued.invitation.role == Invited::Client);
        if let Some(mut earlier) = latest.remove(&holder) {
            let name = issued.name.take().or(earlier.name.take());
            issued =
                Issued { name, ..if earlier.invitation.since > issued.invitation.since { earlier } else { issued } };
        }
        latest.insert(holder, issued);
    }
    let mut all: Vec<Issued> = latest.into_values().collect();
    all.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(all)
}

/// Parses the lines of a file, except blank ones and comments. A file that does not exist has none.
pub(crate) fn read<T>(path: &Path, what: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, Failure> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        result => result.context(format!("cannot read {}", path.display()))?,
    };
    let text = String::from_utf8_lossy(&bytes);
    let lines = text.lines().map(|line| line.trim_start_matches('\u{feff}').trim()).enumerate();
    let parsed = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).map(|(index, line)| {
        parse(line).ok_or_else(|| {
            Failure::new(format!("line {} of {} is not a valid {what}", index + 1, path.display()))
                .hint("restore the line from a backup, or delete it")
        })
    });
    parsed.collect()
}

pub(crate) fn append(path: &Path, line: &str) -> Result<(), Failure> {
    let write = || {
        let mut file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
        // An editor may have left the last line without its end.
        let mut last = *b"\n";
        if file.metadata()?.len() > 0 {
            file.seek(SeekFrom::End(-1))?;
            file.read_exact(&mut last)?;
        }
        file.write_all(format!("{}{line}\n", if last == *b"\n" { "" } else { "\n" }).as_bytes())?;
        file.sync_data()
    };
    write().context(format!("cannot write {}", path.display()))
}
