//! Requests to the broker, and the waiters for their replies.

use crate::ClientError;
use enroute_protocol::{Reply, ReplyExt};
use enroute_wire::{ServerFrame, decode_reply_ext};

/// The broker's answer to [`Client::command_ext`](crate::Client::command_ext).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Response {
    /// An answer without data, such as `Stored`. It is never a refusal.
    Reply(Reply),
    /// An answer with data.
    Data(ReplyExt),
}

impl Response {
    pub(crate) fn read(frame: ServerFrame) -> Result<Response, ClientError> {
        match frame {
            ServerFrame::Reply { reply: Reply::Refused(refusal), .. } => Err(refusal.into()),
            ServerFrame::Reply { reply, .. } => Ok(Response::Reply(reply)),
            ServerFrame::Status { json, .. } => {
                decode_reply_ext(&json).map(Response::Data).map_err(ClientError::protocol)
            }
            _ => Err(ClientError::protocol("unexpected kind of reply")),
        }
    }
}
