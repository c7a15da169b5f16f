//! Delivers a renewed invitation from a parent to its leaf broker.
//!
//! 1. A parent that refuses a leaf appends the leaf's [renewal](crate::membership::renewals) to the refusal. The
//!    connection has authenticated the leaf's key, and the leaf receives nothing else. It then dials again.
//! 2. A parent sends the renewal of a linked leaf on the control stream, if the leaf has announced that feature.
//! 3. If the rights are the same, the leaf stores the renewal and sends it back. The link then lasts until the new expiry.
//! 4. Otherwise the leaf closes the link first, because both ends enforce the rights of the handshake.
//!
//! The network's signature is all that a leaf relies on. It does not consult its clock, which may be wrong.

use crate::endpoints::link::Link;
use crate::invitation::{Invitation, SignedInvitation};
use crate::links::LinkContext;
use crate::membership::own_invitation::store_renewal;
use crate::membership::roster;
use bytes::Bytes;
use enroute_broker::Role;
use enroute_wire::{Goodbye, Hello, LinkFeatures, LinkFrame, ShortText};
use libp2p::PeerId;
use std::convert::Infallible;

/// Applies rule 1 at the parent.
pub(super) async fn for_refused(context: &LinkContext, peer: PeerId, hello: &Hello) -> Option<Bytes> {
    let presented =
        context.admission.verified(&peer, hello.invitation.as_ref()).filter(|_| hello.role == Role::Leaf)?;
    // Without its renewal, a metered leaf would stay away for minutes.
    context.renewals.refresh().await;
    context.renewals.of(&presented).map(|renewal| renewal.bytes)
}

/// Applies rule 1 at the leaf. Returns whether the leaf now has a later invitation.
pub(super) async fn take_from_refusal(context: &LinkContext, renewal: &[u8]) -> bool {
    match check(context, renewal) {
        Some(renewal) => adopt(context, renewal).await,
        None => false,
    }
}

/// Applies the other rules for as long as a link lasts. `presented` is the neighbour's invitation.
pub(super) async fn serve(
    context: &LinkContext,
    link: &Link,
    features: LinkFeatures,
    presented: Option<Invitation>,
) -> Infallible {
    match (link.neighbour.role, presented) {
        (Role::Leaf, Some(presented)) if features.contains(LinkFeatures::RENEWALS) => {
            send_to_leaf(context, link, presented).await
        }
        (Role::Parent, _) => receive_from_parent(context, link).await,
        (Role::Leaf | Role::Core, _) => std::future::pending().await,
    }
}

async fn send_to_leaf(context: &LinkContext, link: &Link, mut presented: Invitation) -> Infallible {
    let (mut file, mut received) = (context.renewals.subscribe(), link.renewal.subscribe());
    let mut sent: Option<SignedInvitation> = None;
    loop {
        if let Some(stored) = sent.take_if(|sent| *received.borrow() == sent.bytes)
            && stored.invitation.has_same_rights(&presented)
            && context.admission.admit_now(&presented.peer, Some(&stored.bytes), Role::Leaf).is_ok()
        {
            tracing::info!(peer = %presented.peer, "the leaf has stored its renewed invitation");
            presented = stored.invitation;
            roster::admitted(&context.core, link.id, Some(&presented)).await;
        }
        if let Some(renewal) = context.renewals.of(&presented).filter(|it| sent.as_ref() != Some(it)) {
            link.control.push_link_frame(&LinkFrame::Renewal(renewal.bytes.clone()));
            sent = Some(renewal);
        }
        // Both senders outlive this loop.
        tokio::select! {
            _ = file.changed() => {}
            _ = received.changed(), if sent.is_some() => {}
        }
    }
}

async fn receive_from_parent(context: &LinkContext, link: &Link) -> Infallible {
    let mut received = link.renewal.subscribe();
    loop {
        let bytes = received.borrow_and_update().clone();
        if let Some(renewal) = check(context, &bytes) {
            if context.local.invitation.get().is_some_and(|own| !own.has_same_rights(&renewal.invitation)) {
                link.close(Goodbye::Other(ShortText::clip("it reconnects with the rights of its renewed invitation")));
            }
            if adopt(context, renewal).await {
                link.control.push_link_frame(&LinkFrame::Renewal(bytes));
            }
        }
        // The sender belongs to the link.
        let _ = received.changed().await;
    }
}

/// Decodes a renewal, if it renews this leaf's invitation and its filters can be enforced.
fn check(context: &LinkContext, renewal: &[u8]) -> Option<SignedInvitation> {
    let own = context.local.invitation.get().filter(|_| context.local.is_leaf())?;
    let renewal = SignedInvitation::verify(renewal).filter(|it| it.invitation.renews(&own))?;
    let checked = context.access.check_invitation(&renewal.invitation);
    checked.inspect_err(|error| tracing::warn!(error, "ignoring a renewed invitation")).ok().map(|()| renewal)
}

/// Uses a renewal from now on, and stores it. Returns false if the access rules cannot be combined with it.
async fn adopt(context: &LinkContext, renewal: SignedInvitation) -> bool {
    if context.access.set_invitation(&renewal.invitation).is_err() {
        return false;
    }
    context.local.invitation.replace(renewal.clone());
    if let Some(dir) = &context.local.config.data_dir {
        store_renewal(dir, &renewal).await;
    }
    tracing::info!(until = renewal.invitation.until, "the parent has renewed this broker's invitation");
    true
}
