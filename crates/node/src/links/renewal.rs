//! Delivers a renewed invitation from a parent to its leaf broker.
//!
//! 1. A parent that refuses a leaf appends the leaf's [renewal](crate::membership::renewals) to the refusal. The
//!    connection has authenticated the leaf's key, and the leaf receives nothing else. It then dials again.
//! 2. A parent sends the renewal of a linked leaf on the control stream.
//! 3. If the rights are the same, the leaf stores the renewal and sends it back. The link then lasts until the new expiry.
//! 4. Otherwise the leaf closes the link first, because both ends enforce the rights of the handshake.
//! 5. A renewed leaf sends its new invitation to its own leaves, which would otherwise leave it at the old expiry.
//!
//! The network's signature is all that a leaf relies on. It does not consult its clock, which may be wrong.

use crate::endpoints::link::Link;
use crate::invitation::{Invitation, SignedInvitation};
use crate::links::LinkContext;
use crate::membership::own_renewal::store_renewal;
use crate::membership::roster;
use bytes::Bytes;
use enroute_types::Role;
use enroute_wire::{Goodbye, Hello, LinkFrame, ShortText};
use futures::future::OptionFuture;
use libp2p::PeerId;
use std::convert::Infallible;
use tokio::sync::mpsc;

/// The most renewals that wait on a link. A neighbour sends one or two at a time, and any excess is dropped.
pub(super) const CAPACITY: usize = 4;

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
    peer: PeerId,
    received: mpsc::Receiver<Bytes>,
    presented: Option<Invitation>,
) -> Infallible {
    match link.neighbour.role {
        Role::Leaf => {
            let of_leaf = OptionFuture::from(presented.map(|it| send_to_leaf(context, link, it, received)));
            tokio::join!(of_leaf, send_own(context, link));
        }
        Role::Parent => receive_from_parent(context, link, peer, received).await,
        Role::Core => {}
    }
    std::future::pending().await
}

/// Applies rule 5.
async fn send_own(context: &LinkContext, link: &Link) {
    let mut own = context.local.invitation.subscribe();
    while let (Ok(()), Some(bytes)) = (own.changed().await, context.local.invitation.bytes()) {
        link.control.push_link_frame(&LinkFrame::Renewal(bytes));
    }
}

async fn send_to_leaf(
    context: &LinkContext,
    link: &Link,
    mut presented: Invitation,
    mut received: mpsc::Receiver<Bytes>,
) {
    let mut file = context.renewals.subscribe();
    let mut returned = None;
    let mut sent: Option<SignedInvitation> = None;
    loop {
        if let Some(stored) = sent.take_if(|sent| returned.as_ref() == Some(&sent.bytes))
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
            bytes = received.recv() => returned = bytes,
        }
    }
}

async fn receive_from_parent(context: &LinkContext, link: &Link, parent: PeerId, mut received: mpsc::Receiver<Bytes>) {
    while let Some(bytes) = received.recv().await {
        if let Some(renewal) = check(context, &bytes) {
            if context.local.invitation.get().is_some_and(|own| !own.has_same_rights(&renewal.invitation)) {
                link.close(goodbye());
            }
            if adopt(context, renewal).await {
                link.control.push_link_frame(&LinkFrame::Renewal(bytes));
            }
        } else {
            // If this is the parent's own renewal, admitting it moves the parent's expiry. Anything else has no effect.
            let _ = context.admission.admit_now(&parent, Some(&bytes), Role::Parent);
        }
    }
}

/// The goodbye of rule 4.
pub(super) fn goodbye() -> Goodbye {
    Goodbye::Other(ShortText::clip("it reconnects with the rights of its renewed invitation"))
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
    if context.local.invitation.get().is_some_and(|own| own.publish != renewal.invitation.publish) {
        tracing::warn!(
            "the renewed invitation has another publish filter, which also decides which of the earlier events can leave \
             this broker"
        );
    }
    context.local.invitation.replace(renewal.clone());
    if let Some(dir) = &context.local.config.data_dir {
        store_renewal(dir, &renewal).await;
    }
    tracing::info!(until = renewal.invitation.until, "the parent has renewed this broker's invitation");
    true
}
