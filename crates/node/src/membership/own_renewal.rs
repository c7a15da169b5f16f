//! The renewal of this broker's own invitation in its data directory.
//!
//! A leaf broker stores the renewal that its parent has sent in the file `renewed-invitation`. A start uses the latest
//! invitation among the configured one, that file, and the broker's own [`renewals`].

use crate::invitation::{Invitation, SignedInvitation};
use crate::membership::renewals;
use crate::storage::data_dir::replace;
use std::path::Path;

/// The file in the data directory, with one line.
const FILE: &str = "renewed-invitation";

/// Stores a renewal. After a failure the broker still uses it, and its parent sends it again after the next start.
pub(crate) async fn store_renewal(dir: &Path, renewal: &SignedInvitation) {
    let dir = dir.to_owned();
    let line = renewal.to_line() + "\n";
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || replace(&dir, FILE, line.as_bytes())).await {
        tracing::warn!(%error, "cannot store the renewed invitation, so it lasts only until the broker stops");
    }
}

/// The latest renewal of an invitation in a data directory. A damaged file must not keep an unattended site from
/// starting, so it only causes a warning.
pub(crate) fn stored_renewal(dir: &Path, current: &Invitation) -> Option<SignedInvitation> {
    let stored = renewals::read_file(&dir.join(FILE));
    if let Some(fault) = &stored.fault {
        tracing::warn!("ignoring the stored renewal: {fault}");
    }
    let all = stored.invitations.into_iter().chain(renewals::read_file(&dir.join(renewals::FILE)).invitations);
    all.filter(|it| it.invitation.renews(current)).max_by_key(|it| (it.invitation.since, it.invitation.until))
}
