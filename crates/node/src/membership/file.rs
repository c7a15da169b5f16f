//! The file `membership` in the data directory, which keeps a closed broker closed when an option is forgotten.

use crate::invitation::read_invitation;
use crate::membership::own_renewal;
use crate::storage::data_dir::MEMBERSHIP_FILE;
use crate::storage::file_writer::{FileWriter, read_small_file};
use crate::storage::replication::ReplicatedFiles;
use crate::{NodeConfig, NodeError, Settings};
use libp2p::PeerId;
use serde::{Deserialize, Serialize};
use std::path::Path;

const REMEDY: &str = "Restore the file, or delete it and start the broker with its invitation or allow-list";

/// The settings that decide who may connect, as the broker last ran with them.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Membership {
    network: Option<PeerId>,
    invitation: Option<String>,
    allow: Vec<PeerId>,
    require_client_invitation: bool,
}

impl Membership {
    pub(crate) fn of(config: &NodeConfig, settings: &Settings) -> Result<Membership, NodeError> {
        Ok(Membership {
            network: settings.membership()?.0,
            invitation: settings.invitation.clone(),
            allow: config.allow.clone(),
            require_client_invitation: settings.require_client_invitation == Some(true),
        })
    }

    /// A directory without the file belongs to an open broker.
    fn parse(dir: &Path, stored: Option<Vec<u8>>) -> Result<Membership, NodeError> {
        let Some(bytes) = stored else { return Ok(Membership::default()) };
        serde_json::from_slice(&bytes).map_err(|error| NodeError::Damaged {
            path: dir.join(MEMBERSHIP_FILE),
            reason: format!("{error}. {REMEDY}"),
        })
    }

    /// Writes the file if it differs. If that fails, the broker still starts, and `file_writer` warns and keeps trying.
    pub(crate) fn store(&self, dir: &Path, replicated: Option<&ReplicatedFiles>, file_writer: &FileWriter) {
        let stored =
            read_small_file(dir, replicated, MEMBERSHIP_FILE).and_then(|stored| Membership::parse(dir, stored));
        let was_closed = stored.as_ref().is_ok_and(|stored| stored.network.is_some() || !stored.allow.is_empty());
        if stored.is_ok_and(|stored| stored == *self) {
            return;
        }
        if *self == Membership::default() && was_closed {
            tracing::warn!("`open_network` has erased the stored membership, so the broker is open from now on");
        }
        let text = serde_json::to_string(self).expect("the fields are strings and a boolean") + "\n";
        file_writer.write_now(dir, (MEMBERSHIP_FILE, text));
    }

    /// Fills in the settings that are absent, and returns their names.
    fn apply(
        self,
        config: &mut NodeConfig,
        settings: &mut Settings,
        own: Option<PeerId>,
    ) -> Result<Vec<&'static str>, NodeError> {
        let mut restored = Vec::new();
        let given = settings.membership()?.0;
        let network = given.or(self.network);
        if given.is_none() && network.is_some() {
            settings.network = network.map(|network| network.to_string());
            restored.push("network");
        }
        // After a key rotation, the stored invitation is for another broker or another network.
        let fits = |line: &String| {
            read_invitation(line).is_ok_and(|(it, _)| (Some(it.network), Some(it.peer)) == (network, own))
        };
        if settings.invitation.is_none() && self.invitation.as_ref().is_some_and(fits) {
            settings.invitation = self.invitation;
            restored.push("invitation");
        }
        // In a network with invitations, a shorter list admits fewer brokers, so it needs no confirmation.
        if network.is_none() && config.allow.is_empty() && !self.allow.is_empty() {
            config.allow = self.allow;
            restored.push("allow");
        }
        if settings.require_client_invitation.is_none() && self.require_client_invitation {
            settings.require_client_invitation = Some(true);
            restored.push("require_client_invitation");
        }
        Ok(restored)
    }
}

impl Settings {
    /// Completes the settings from the data directory, as a starting node does, and checks that they are consistent.
    /// Returns the names of the settings that were restored. `own` is the broker's peer id, if it has one yet.
    ///
    /// A broker stores its `network`, `invitation`, `allow` and `require_client_invitation`. They apply at each later
    /// start that leaves them out, unless [`Settings::open_network`] is set. A renewal in the data directory replaces
    /// an older `invitation`, even one that is given.
    ///
    /// # Errors
    /// [`NodeError::Config`] for contradictory settings. [`NodeError::DataDir`] or [`NodeError::Damaged`] if the stored
    /// settings cannot be read.
    pub fn restore_membership(
        &mut self,
        config: &mut NodeConfig,
        own: Option<PeerId>,
    ) -> Result<Vec<&'static str>, NodeError> {
        self.restore_membership_from(|dir| read_small_file(dir, None, MEMBERSHIP_FILE), config, own)
    }

    /// As [`Settings::restore_membership`], with a function that returns the stored file of a data directory.
    ///
    /// # Errors
    /// Also those of `read`.
    pub fn restore_membership_from(
        &mut self,
        read: impl FnOnce(&Path) -> Result<Option<Vec<u8>>, NodeError>,
        config: &mut NodeConfig,
        own: Option<PeerId>,
    ) -> Result<Vec<&'static str>, NodeError> {
        let mut restored = Vec::new();
        if let Some(dir) = config.data_dir.clone().filter(|_| !self.open_network) {
            let stored = match Membership::parse(&dir, read(&dir)?) {
                // Without these settings, the damaged file may be all that keeps the broker closed.
                Err(NodeError::Damaged { path, .. })
                    if self.unattended && self.invitation.is_some() && self.require_client_invitation.is_some() =>
                {
                    tracing::warn!(file = %path.display(), "the file is damaged, so the configuration replaces it");
                    Membership::default()
                }
                stored => stored?,
            };
            restored = stored.apply(config, self, own)?;
            if let Some(renewal) = self.membership()?.1.and_then(|(it, _)| own_renewal::stored_renewal(&dir, &it)) {
                self.invitation = Some(renewal.to_line());
                restored.retain(|name| *name != "invitation");
                restored.push("invitation");
            }
        }
        self.check_membership(config)?;
        Ok(restored)
    }

    pub(crate) fn check_membership(&self, config: &NodeConfig) -> Result<(), NodeError> {
        let has_network = self.membership()?.0.is_some();
        let reason = if self.open_network && (has_network || !config.allow.is_empty()) {
            "`open_network` contradicts `invitation`, `network` and `allow`: remove one or the other"
        } else if !has_network && self.require_client_invitation == Some(true) {
            "`require_client_invitation` needs a closed network: set `invitation` or `network`"
        } else if !has_network && !self.trusted_networks.is_empty() {
            "`trusted_networks` needs a closed network: set `invitation` or `network`"
        } else if self.keep_forbidden_local && self.invitation.is_none() {
            "`keep_forbidden_local` keeps the events that an invitation forbids: set `invitation`, or remove it"
        } else {
            return Ok(());
        };
        Err(NodeError::Config(reason.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Invitation, Invited, Keypair};

    fn restored(stored: Membership, text: &str, own: PeerId) -> Vec<&'static str> {
        let (mut config, mut settings) = Settings::from_toml(text).unwrap();
        stored.apply(&mut config, &mut settings, Some(own)).unwrap()
    }

    #[test]
    fn stored_settings_fill_in_only_what_is_absent() {
        let (key, [own, other]) = (Keypair::generate_ed25519(), [(); 2].map(|()| PeerId::random()));
        let network = key.public().to_peer_id();
        let invitation = Invitation::new(&key, own, Invited::Core, 0, 1).sign(&key).unwrap();
        let closed = || Membership {
            network: Some(network),
            invitation: Some(invitation.clone()),
            allow: vec![other],
            require_client_invitation: true,
        };
        assert_eq!(restored(closed(), "", own), ["network", "invitation", "require_client_invitation"]);
        assert_eq!(restored(closed(), "require_client_invitation = false", other), ["network"], "a rotated key");
        let moved = format!("network = '{}'", Keypair::generate_ed25519().public().to_peer_id());
        assert_eq!(restored(closed(), &moved, own), ["require_client_invitation"]);

        let listed = || Membership { allow: vec![other], ..Membership::default() };
        assert_eq!(restored(listed(), "", own), ["allow"]);
        assert!(restored(listed(), &format!("allow = ['{network}']"), own).is_empty());
    }
}
