//! The step of a start that decides who the broker is, and whom it admits.

use super::plan::Plan;
use crate::invitation::SignedInvitation;
use crate::neighbours::peers;
use crate::security::access::{Access, RuleSource};
use crate::security::admission::Admission;
use crate::storage::data_dir::{self, DataDir, MEMBERSHIP_FILE};
use crate::storage::file_writer::read_small_file;
use crate::storage::replication::ReplicatedFiles;
use crate::{NodeConfig, NodeError, Settings};
use libp2p::PeerId;
use libp2p::identity::Keypair;
use std::collections::BTreeSet;
use std::path::Path;

/// What the broker presents to others, and what it requires of them.
pub(super) struct Credentials {
    pub(super) keypair: Keypair,
    pub(super) invitation: Option<SignedInvitation>,
    pub(super) admission: Admission,
    pub(super) access: Access,
}

impl Credentials {
    pub(super) fn new(keypair: Keypair, rules: RuleSource, plan: &Plan) -> Result<Credentials, NodeError> {
        let access = Access::load(rules, &plan.config, &plan.settings)?;
        let (admission, invitation) = admission_of(&plan.config, &plan.settings, keypair.public().to_peer_id())?;
        plan.settings.check_exposure(&plan.config, access.has_written_rules())?;
        Ok(Credentials { keypair, invitation, admission, access })
    }
}

/// Returns the key that was given or stored, and stores it if the directory has none yet.
pub(super) fn choose_keypair(data_dir: Option<&DataDir>, given: Option<Keypair>) -> Result<Keypair, NodeError> {
    match (data_dir, given) {
        (None, given) => Ok(given.unwrap_or_else(Keypair::generate_ed25519)),
        (Some(data_dir), None) => data_dir.keypair(),
        (Some(data_dir), Some(given)) => match data_dir::read_keypair(data_dir.path())? {
            None => {
                data_dir.store_keypair(&given)?;
                Ok(given)
            }
            Some(stored) if stored.public() == given.public() => Ok(given),
            Some(stored) => Err(NodeError::TwoKeys {
                path: data_dir.path().to_owned(),
                given: given.public().to_peer_id().to_string(),
                stored: stored.public().to_peer_id().to_string(),
            }),
        },
    }
}

/// Completes the settings from the data directory, or from the files of a replica set.
pub(super) fn restore_membership(
    plan: &mut Plan,
    replicated: Option<&ReplicatedFiles>,
    keypair: &Keypair,
) -> Result<(), NodeError> {
    let Plan { config, settings, .. } = plan;
    let own = keypair.public().to_peer_id();
    let read = |dir: &Path| read_small_file(dir, replicated, MEMBERSHIP_FILE);
    let restored = settings.restore_membership_from(read, config, Some(own))?.join(", ");
    if !restored.is_empty() {
        tracing::info!(restored, "the broker stays closed, with settings from its data directory");
    }
    if settings.network.is_some() && settings.invitation.is_none() && restored.contains("network") {
        tracing::warn!(
            "this broker has no invitation to its network, so only brokers that list it in `allow` accept it"
        );
    }
    Ok(())
}

/// Builds the admission control, and returns it with the invitation that this broker presents.
fn admission_of(
    config: &NodeConfig,
    settings: &Settings,
    own: PeerId,
) -> Result<(Admission, Option<SignedInvitation>), NodeError> {
    let (network, invitation) = settings.membership()?;
    // Not collected, which would add a sort to the code of small nodes.
    let mut allowed = BTreeSet::new();
    allowed.extend(&config.allow);
    if let Some((invitation, _)) = invitation.as_ref().filter(|(invitation, _)| invitation.peer != own) {
        let invited = invitation.peer;
        return Err(NodeError::Config(format!(
            "the invitation is for {invited}, but this broker is {own}: create one with `enroute invite --peer {own}`, \
             or for a site of a fleet with `enroute fleet add NAME --peer {own}`"
        )));
    }
    let admission = Admission::new(network, allowed).trusting(settings.trusted_networks.clone());
    admission.set_configured(config.peers.iter().chain(&config.leaf).filter_map(peers::peer_id_in));
    Ok((admission, invitation.map(SignedInvitation::from)))
}
