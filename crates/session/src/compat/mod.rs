//! The subscription types of earlier releases, as adapters over [`Consumer`](crate::consumer::Consumer). They are
//! hidden from the documentation.
//!
//! Their consumers ignore losses, so the only error is the end, which these types report as `None`.

pub(crate) mod durable;
pub(crate) mod group;
pub(crate) mod replay;
pub(crate) mod shared;
pub(crate) mod subscription;

use crate::Delivery;
use crate::consumer::{AckHandle, ConsumerError, Message};

type Next = Option<Result<Message, ConsumerError>>;

/// The event of a plain subscription or a replay.
#[inline]
fn delivery(next: Next) -> Option<Delivery> {
    Some(next?.ok()?.split().0)
}

/// The event of a durable subscription or a group, which always has a handle.
fn parts(next: Next) -> Option<(Delivery, AckHandle)> {
    let (delivery, handle) = next?.ok()?.split();
    Some((delivery, handle?))
}
