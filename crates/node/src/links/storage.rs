//! Moves a leaf away from a hub whose archive cannot store.
//!
//! The hub only tells its leaves, and keeps their links, because all other hubs may have the same fault. A leaf then
//! [tries its other addresses](crate::neighbours::refuge). It leaves its hub only when a handshake has shown that another
//! one can store.

use super::LinkContext;
use super::handshake::Established;
use crate::channels::event_loop::ControlInput;
use crate::channels::swarm::SwarmCommand;
use crate::endpoints::link::Link;
use crate::neighbours::id_of;
use enroute_types::Role;
use enroute_wire::{LinkFeatures, LinkFrame};
use libp2p::PeerId;
use std::convert::Infallible;

const MOVING_REASON: &str = "the archive of this hub cannot store, and that of another one can";
pub(super) const STAYING_REASON: &str =
    "the leaf needs a hub whose archive can store, so it stays with its present one";

/// Passes the state of the hub's archive on: over the link at the hub, and to the swarm task at the leaf.
pub(super) async fn serve(context: &LinkContext, link: &Link, peer: PeerId, features: LinkFeatures) -> Infallible {
    match link.neighbour.role {
        Role::Leaf if features.contains(LinkFeatures::STORAGE) => {
            let mut states = context.local.can_archive.subscribe();
            let mut can_store = true;
            while states.wait_for(|it| *it == Some(!can_store)).await.is_ok() {
                can_store = !can_store;
                link.control.push_link_frame(&LinkFrame::Storage { can_store });
            }
        }
        Role::Parent => {
            let mut states = link.can_hub_store.subscribe();
            let mut can_store = true;
            while states.wait_for(|it| *it != can_store).await.is_ok() {
                can_store = !can_store;
                let _ = context.swarm.send(SwarmCommand::HubStorage { hub: peer, can_store }).await;
            }
        }
        Role::Leaf | Role::Core => {}
    }
    std::future::pending().await
}

/// Ends the link to a hub that cannot store, if the broker of a new handshake can. Otherwise it ends that handshake.
pub(super) async fn replace_hub(context: &LinkContext, hub: PeerId, other: Established) -> Option<Established> {
    if !other.features.contains(LinkFeatures::STORAGE) {
        other.decline(STAYING_REASON).await;
        return None;
    }
    let _ = context.core.control.send(ControlInput::DropLink { neighbour: id_of(&hub), reason: MOVING_REASON }).await;
    Some(other)
}
