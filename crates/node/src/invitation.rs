//! Invitations, revocations and lists of hubs: statements that the key of a closed network signs.
//!
//! Each is a JSON object followed by a signature, in URL-safe base64. A network is named by its public key, written as
//! a peer id.

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use enroute_broker::Bound;
use enroute_filter::Filter;
use enroute_types::RevocationInfo;
use enroute_types::rights::{guard_publish, guard_read};
use libp2p::identity::{Keypair, PublicKey};
use libp2p::{Multiaddr, PeerId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The signed bytes begin with the kind of statement, so that one kind cannot pass for another.
const INVITATION_PREFIX: &[u8] = b"enroute-invitation-1\n";
const REVOCATION_PREFIX: &[u8] = b"enroute-revocation-1\n";
const HUBS_PREFIX: &[u8] = b"enroute-hubs-1\n";
const SIGNATURE_BYTES: usize = 64;
/// The size of the largest invitation that fits a handshake.
const MAX_INVITATION_BYTES: usize = 2 << 10;
pub(crate) const DAY: u64 = 86_400;
/// Seconds before the expiry at which warnings begin.
const WARNING_PERIOD: u64 = 14 * DAY;

/// The attribute that carries a revocation from [`revoke`].
pub const REVOCATION: &str = enroute_types::attribute::REVOCATION;

/// The role that an invitation grants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Invited {
    /// A core broker or a leaf broker.
    #[default]
    Core,
    /// A leaf broker only.
    Leaf,
    /// A client, which cannot link to brokers.
    Client,
}

/// A membership certificate for a closed network. Times are seconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Invitation {
    /// The network's public key.
    pub network: PeerId,
    /// The invited broker or client.
    pub peer: PeerId,
    /// Its role.
    pub role: Invited,
    /// The team of a client or leaf broker, which access rules match as `team:NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// The time of issue.
    pub since: u64,
    /// The last second in which the invitation is valid.
    pub until: u64,
    /// The events that the holder may publish, or `None` for all. For a broker, this includes its clients and leaf
    /// brokers, and the other brokers enforce it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publish: Option<Filter>,
    /// The events that the holder may receive, or `None` for all. It is enforced in the same way as `publish`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscribe: Option<Filter>,
}

/// An invitation whose signature has been verified, with the binary form that is presented to other brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SignedInvitation {
    pub(crate) invitation: Invitation,
    pub(crate) bytes: Bytes,
}

/// Invalidates a peer's invitations that were issued up to and including `at`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Revocation {
    pub(crate) network: PeerId,
    pub(crate) peer: PeerId,
    pub(crate) at: u64,
}

/// The hubs that a site is to dial. It is no part of the invitation, because release 0.1.7 refuses unknown fields there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HubList {
    /// The network's public key.
    pub network: PeerId,
    /// The site.
    pub peer: PeerId,
    /// The time of issue in milliseconds since 1970. A later list replaces an earlier one.
    pub issued_ms: u64,
    /// The addresses, in failover order.
    pub hubs: Vec<Multiaddr>,
}

impl Invitation {
    /// Creates an invitation that is valid for `days` from `now`. `key` is the network's key.
    pub fn new(key: &Keypair, peer: PeerId, role: Invited, now: u64, days: u32) -> Invitation {
        let network = key.public().to_peer_id();
        let until = now.saturating_add(u64::from(days) * DAY);
        Invitation { network, peer, role, team: None, since: now, until, publish: None, subscribe: None }
    }

    /// Signs the invitation, and returns it as one line of text for its holder.
    ///
    /// # Errors
    /// The key cannot sign, the invitation exceeds 2 KiB, or a filter has a test that invitations do not support.
    pub fn sign(&self, key: &Keypair) -> Result<String, String> {
        if self.publish.iter().chain(&self.subscribe).any(Filter::has_nested) {
            return Err("an invitation's filter cannot have this many exceptions or alternatives under AND".into());
        }
        if !self.is_enforceable() {
            return Err(
                "an invitation's filter cannot have array tests, MATCHES, IN_CIDR, IN_POLYGON, ILIKE, IS DISTINCT \
                        FROM, COALESCE, CAST, CONTAINS WORD or EXISTS with `.*`: use an access rule"
                    .into(),
            );
        }
        let signed = sign_statement(key, INVITATION_PREFIX, self)?;
        match signed.len() {
            length if length > MAX_INVITATION_BYTES => {
                Err(format!("the invitation has {length} bytes, more than {MAX_INVITATION_BYTES}: use shorter filters"))
            }
            _ => Ok(BASE64URL_NOPAD.encode(&signed)),
        }
    }

    /// Whether every release with invitations can read the filters. A restriction must never be widened for a peer.
    fn is_enforceable(&self) -> bool {
        let mut conjunctions = self.publish.iter().chain(&self.subscribe).flat_map(Filter::conjunctions);
        let mut constraints = conjunctions.clone().flat_map(|conjunction| conjunction.constraints());
        // `tags[] IS NULL` has the first encoding, but an invitation holds the filter as text.
        !constraints.any(|constraint| constraint.attribute().ends_with("[]"))
            && conjunctions.all(|conjunction| conjunction.encoding() < 3)
    }

    /// A warning if the invitation has expired at the time `now`, or will expire within 14 days.
    pub fn expiry_warning(&self, now: u64) -> Option<String> {
        warning(self.until, now)
    }

    /// Whether this invitation replaces an earlier one of the same broker.
    pub(crate) fn renews(&self, earlier: &Invitation) -> bool {
        (self.network, self.peer) == (earlier.network, earlier.peer)
            && self.role != Invited::Client
            && (self.since, self.until) > (earlier.since, earlier.until)
    }

    /// Whether the two invitations differ only in their times.
    pub(crate) fn has_same_rights(&self, other: &Invitation) -> bool {
        *self == Invitation { since: self.since, until: self.until, ..other.clone() }
    }

    /// Whether it lets its holder be a core broker without restrictions.
    pub(crate) fn is_for_hub(&self) -> bool {
        self.role == Invited::Core && self.publish.is_none() && self.subscribe.is_none()
    }

    /// The filters as they were written, or `None` if the invitation permits everything.
    pub(crate) fn filters(&self) -> Option<Bound> {
        let [publish, subscribe] =
            [&self.publish, &self.subscribe].map(|filter| filter.clone().unwrap_or_else(Filter::always));
        (self.publish.is_some() || self.subscribe.is_some()).then_some(Bound { publish, subscribe })
    }

    /// The filters that other brokers enforce, with all guards.
    pub(crate) fn bound(&self) -> Option<Arc<Bound>> {
        let Bound { publish, subscribe } = self.filters()?;
        Some(Arc::new(Bound { publish: guard_publish(&publish), subscribe: guard_read(&subscribe) }))
    }

    /// Decodes an invitation if the network that it names has signed it.
    pub(crate) fn verify(bytes: &[u8]) -> Option<Invitation> {
        verify_statement(INVITATION_PREFIX, bytes, |it: &Invitation| it.network)
    }
}

impl SignedInvitation {
    /// Decodes an invitation if the network that it names has signed it.
    pub(crate) fn verify(bytes: &[u8]) -> Option<SignedInvitation> {
        Some(SignedInvitation { invitation: Invitation::verify(bytes)?, bytes: Bytes::copy_from_slice(bytes) })
    }

    /// The text form, which [`read_invitation`] parses.
    pub(crate) fn to_line(&self) -> String {
        BASE64URL_NOPAD.encode(&self.bytes)
    }
}

impl From<(Invitation, Bytes)> for SignedInvitation {
    fn from((invitation, bytes): (Invitation, Bytes)) -> SignedInvitation {
        SignedInvitation { invitation, bytes }
    }
}

impl HubList {
    /// Signs the list, and returns it as one line of text for `enroute fleet apply`.
    ///
    /// # Errors
    /// The key cannot sign, or the list is empty or exceeds 2 KiB.
    pub fn sign(&self, key: &Keypair) -> Result<String, String> {
        let signed = sign_statement(key, HUBS_PREFIX, self)?;
        match signed.len() {
            _ if self.hubs.is_empty() => Err("the list of hubs is empty".into()),
            length if length > MAX_INVITATION_BYTES => {
                Err(format!("the list of hubs has {length} bytes, more than {MAX_INVITATION_BYTES}: name fewer hubs"))
            }
            _ => Ok(BASE64URL_NOPAD.encode(&signed)),
        }
    }

    /// Parses the text form of a list and verifies its signature. Also returns its binary form.
    pub fn read(text: &str) -> Option<(HubList, Bytes)> {
        let bytes =
            BASE64URL_NOPAD.decode(text.trim().as_bytes()).ok().filter(|it| it.len() <= MAX_INVITATION_BYTES)?;
        Some((HubList::verify(&bytes)?, bytes.into()))
    }

    /// Decodes a list if the network that it names has signed it.
    pub(crate) fn verify(bytes: &[u8]) -> Option<HubList> {
        verify_statement(HUBS_PREFIX, bytes, |it: &HubList| it.network).filter(|it| !it.hubs.is_empty())
    }
}

impl Revocation {
    /// Decodes a line of text if the network that it names has signed it.
    pub(crate) fn verify(line: &str) -> Option<Revocation> {
        let bytes = BASE64URL_NOPAD.decode(line.trim().as_bytes()).ok()?;
        verify_statement(REVOCATION_PREFIX, &bytes, |it: &Revocation| it.network)
    }
}

/// Revokes all invitations of a peer that were issued up to and including the second `now`.
///
/// Publish the returned line at any broker of the network, as the only attribute of an event. The attribute's name is
/// [`REVOCATION`]. To invite the peer again, issue an invitation with a later time.
///
/// # Errors
/// The key cannot sign.
pub fn revoke(key: &Keypair, peer: PeerId, now: u64) -> Result<String, String> {
    let revocation = Revocation { network: key.public().to_peer_id(), peer, at: now };
    sign_statement(key, REVOCATION_PREFIX, &revocation).map(|signed| BASE64URL_NOPAD.encode(&signed))
}

/// Parses the text form of an invitation and verifies its signature. Also returns its binary form.
///
/// # Errors
/// The text is not a complete, correctly signed invitation.
pub fn read_invitation(text: &str) -> Result<(Invitation, Bytes), String> {
    let bytes = BASE64URL_NOPAD.decode(text.trim().as_bytes()).ok().filter(|bytes| bytes.len() <= MAX_INVITATION_BYTES);
    let invitation = bytes.as_deref().and_then(Invitation::verify);
    match invitation.zip(bytes) {
        Some((invitation, bytes)) => Ok((invitation, bytes.into())),
        None => Err("the invitation is invalid or incomplete: copy the whole line that `enroute invite` prints".into()),
    }
}

/// Parses a line that [`revoke`] has returned, and verifies its signature. Only the `enroute` program uses it, and it
/// may change.
#[doc(hidden)]
pub fn read_revocation(line: &str) -> Option<RevocationInfo> {
    let Revocation { network, peer, at } = Revocation::verify(line)?;
    let mut info = RevocationInfo::default();
    info.peer = peer.to_string();
    info.network = network.to_string();
    info.revoked_at = at;
    Some(info)
}

fn sign_statement(key: &Keypair, purpose: &[u8], statement: &impl Serialize) -> Result<Vec<u8>, String> {
    let mut bytes = serde_json::to_vec(statement).map_err(|error| error.to_string())?;
    let signature = key.sign(&[purpose, &bytes].concat()).map_err(|error| error.to_string())?;
    bytes.extend(signature);
    Ok(bytes)
}

fn verify_statement<T: DeserializeOwned>(purpose: &[u8], bytes: &[u8], network: impl Fn(&T) -> PeerId) -> Option<T> {
    let (json, signature) = bytes.split_at_checked(bytes.len().checked_sub(SIGNATURE_BYTES)?)?;
    let statement: T = serde_json::from_slice(json).ok()?;
    let network = network(&statement);
    // Only the canonical form of a peer id that contains its key is accepted.
    let key =
        PublicKey::try_decode_protobuf(network.as_ref().digest()).ok().filter(|key| key.to_peer_id() == network)?;
    key.verify(&[purpose, json].concat(), signature).then_some(statement)
}

/// A warning for an invitation that is valid up to `until`, if that is past or near.
fn warning(until: u64, now: u64) -> Option<String> {
    match until.checked_sub(now) {
        None => Some(format!("the invitation expired {} ago", approximately(now - until))),
        Some(left) => (left < WARNING_PERIOD).then(|| format!("the invitation expires in {}", approximately(left))),
    }
}

fn approximately(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} minutes", seconds / 60),
        7_200..172_800 => format!("{} hours", seconds / 3_600),
        _ => format!("{} days", seconds / DAY),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_begin_two_weeks_before_the_expiry() {
        let until = 100 * DAY;
        assert_eq!(warning(until, until - 14 * DAY), None);
        assert_eq!(warning(until, until - 13 * DAY).unwrap(), "the invitation expires in 13 days");
        assert_eq!(warning(until, until).unwrap(), "the invitation expires in 0 s");
        assert_eq!(warning(until, until + DAY).unwrap(), "the invitation expired 24 hours ago");
    }
}
