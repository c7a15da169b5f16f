//! This broker's own invitation, which a renewal replaces.

use crate::invitation::{Invitation, SignedInvitation};
use bytes::Bytes;
use enroute_broker::Bound;
use enroute_filter::Event;
use std::sync::Arc;
use tokio::sync::watch;

/// The invitation that this broker presents, if it has one.
#[derive(Debug, Default)]
pub(crate) struct OwnInvitation(watch::Sender<Option<Current>>);

#[derive(Debug)]
struct Current {
    signed: SignedInvitation,
    /// The filters that other brokers enforce.
    bound: Option<Arc<Bound>>,
}

impl OwnInvitation {
    pub(crate) fn new(signed: Option<SignedInvitation>) -> OwnInvitation {
        let own = OwnInvitation::default();
        if let Some(signed) = signed {
            own.replace(signed);
        }
        own
    }

    pub(crate) fn get(&self) -> Option<Invitation> {
        Some(self.0.borrow().as_ref()?.signed.invitation.clone())
    }

    /// The binary form, for a hello or a link state.
    pub(crate) fn bytes(&self) -> Option<Bytes> {
        Some(self.0.borrow().as_ref()?.signed.bytes.clone())
    }

    /// The filters that other brokers enforce, or `None` if the broker is unrestricted.
    pub(crate) fn bound(&self) -> Option<Arc<Bound>> {
        self.0.borrow().as_ref()?.bound.clone()
    }

    /// Whether other brokers reject an event of this broker.
    pub(crate) fn forbids(&self, event: &Event) -> bool {
        self.0.borrow().as_ref().and_then(|it| it.bound.as_ref()).is_some_and(|bound| !bound.may_publish(event))
    }

    pub(crate) fn replace(&self, signed: SignedInvitation) {
        self.0.send_replace(Some(Current { bound: signed.invitation.bound(), signed }));
    }

    /// Returns a receiver that is notified of each renewal.
    pub(crate) fn subscribe(&self) -> watch::Receiver<impl Sized + use<>> {
        self.0.subscribe()
    }
}
