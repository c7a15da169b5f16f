//! The extensible counterparts of [`ClientFrame`](crate::ClientFrame) and [`ServerFrame`].
//!
//! [`Kind`] is exhaustive, so extensions reuse two released kinds with content that those cannot otherwise have:
//!
//! | frame | kind | content |
//! | --- | --- | --- |
//! | [`ClientFrameExt::Command`] | request | `0xff`, which starts no bincode integer; the request number, eight bytes; JSON |
//! | [`ClientFrameExt::KeepAlive`] | request | `0xff`; request number 0, which no request has; milliseconds, four bytes |
//! | [`ServerFrameExt::Reply`] | status | the request number, eight bytes; JSON |
//! | a notification | status | request number 0, which no request has; JSON |
//!
//! A notification is a [`ReplyExt`]. Clients skip those that they do not know, so a later broker may send more.
//!
//! The event and the long values in a change of a stored session may not fit into a request. Each precedes its command
//! as an **attachment**: a numbered publication with request number 0, which gets no reply. Number 0 is the event, and
//! number n the value of the nth entry that the change puts.

use crate::codec::malformed;
use crate::control::check_text;
use crate::frame::put_frame;
use crate::layout::Reader;
use crate::{Frame, Kind, ServerFrame, ShortText, WireError};
use bytes::{BufMut, BytesMut};
use enroute_protocol::{CommandExt, Purpose, ReplyExt, RequestId};
use std::time::Duration;

const EXTENSION_MARKER: u8 = 0xff;

/// The request number of a frame that the broker sends unasked.
pub const NOTIFICATION: RequestId = RequestId(0);

/// A longer value of a stored session travels as an attachment.
const MAX_INLINE_VALUE_BYTES: usize = 1 << 10;

/// A client's frame that [`ClientFrame`](crate::ClientFrame) cannot express.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientFrameExt {
    /// A request.
    Command {
        /// The request number.
        request: RequestId,
        /// The request.
        command: CommandExt,
    },
    /// Sets the heartbeat interval of both directions. It has no reply.
    KeepAlive {
        /// The interval.
        interval: Duration,
    },
    /// A request that this release cannot read, probably from a newer client. The broker refuses it and keeps the
    /// connection.
    Unsupported {
        /// The request number.
        request: RequestId,
        /// The part that is unknown.
        reason: ShortText,
    },
}

impl ClientFrameExt {
    /// Reads a frame, or returns `None` if it is for [`ClientFrame::decode`](crate::ClientFrame::decode).
    ///
    /// # Errors
    /// The frame ends within its request number, or a name is too long.
    pub fn decode(frame: &Frame) -> Result<Option<ClientFrameExt>, WireError> {
        if frame.kind != Kind::Request || frame.content.first() != Some(&EXTENSION_MARKER) {
            return Ok(None);
        }
        let mut reader = Reader::new(frame.kind, frame.content.slice(1..));
        let request = RequestId(reader.u64("request number")?);
        if request == NOTIFICATION && reader.peek().len() == size_of::<u32>() {
            let interval = Duration::from_millis(reader.u32("heartbeat interval")?.into());
            return Ok(Some(ClientFrameExt::KeepAlive { interval }));
        }
        Ok(Some(match serde_json::from_slice::<CommandExt>(reader.peek()) {
            Ok(command) => {
                check_text(frame.kind, "name", command.name())?;
                ClientFrameExt::Command { request, command }
            }
            Err(error) => ClientFrameExt::Unsupported { request, reason: ShortText::clip(error.to_string()) },
        }))
    }
}

/// Appends the frame of an extension command.
///
/// # Errors
/// A name or filter exceeds the limits. `out` is unchanged then.
pub fn encode_command_ext(request: RequestId, command: &CommandExt, out: &mut BytesMut) -> Result<(), WireError> {
    let start = out.len();
    let mut command = command.clone();
    put_attachments(&mut command, out)
        .and_then(|()| put_command(request, &command, out))
        .inspect_err(|_| out.truncate(start))
}

/// Appends the attachments of a command, and removes them from it.
fn put_attachments(command: &mut CommandExt, out: &mut BytesMut) -> Result<(), WireError> {
    if let Some(event) = command.event_mut().and_then(Option::take) {
        crate::event::check_event(Kind::PublishAs, event.as_bytes())?;
        return crate::encode_publish_as(NOTIFICATION, Purpose::Numbered(0), event.as_bytes(), out);
    }
    let CommandExt::Session { command, .. } = command else { return Ok(()) };
    let Some(change) = command.change_mut() else { return Ok(()) };
    let event = change.publish.take().map(|event| (0, event.as_bytes().clone()));
    let long = (1..).zip(&mut change.put).filter(|(_, (_, entry))| entry.value.len() > MAX_INLINE_VALUE_BYTES);
    for (number, bytes) in
        event.into_iter().chain(long.map(|(number, (_, it))| (number, std::mem::take(&mut it.value))))
    {
        crate::event::check_event(Kind::PublishAs, &bytes)?;
        crate::encode_publish_as(NOTIFICATION, Purpose::Numbered(number), &bytes, out)?;
    }
    Ok(())
}

fn put_command(request: RequestId, command: &CommandExt, out: &mut BytesMut) -> Result<(), WireError> {
    put_frame(out, Kind::Request, |out| {
        check_text(Kind::Request, "name", command.name())?;
        out.put_u8(EXTENSION_MARKER);
        out.put_u64_le(request.0);
        out.put_slice(&serde_json::to_vec(command).map_err(|error| malformed(Kind::Request, &error))?);
        Ok(())
    })
}

/// Appends the frame of [`ClientFrameExt::KeepAlive`].
///
/// # Errors
/// As for any frame; this one is always within the limits.
pub fn encode_keep_alive(interval: Duration, out: &mut BytesMut) -> Result<(), WireError> {
    put_frame(out, Kind::Request, |out| {
        out.put_u8(EXTENSION_MARKER);
        out.put_u64_le(NOTIFICATION.0);
        out.put_u32_le(u32::try_from(interval.as_millis()).unwrap_or(u32::MAX));
        Ok(())
    })
}

/// A broker's frame that [`ServerFrame`] has no variant for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServerFrameExt {
    /// The answer to a [`ClientFrameExt::Command`] that returns data.
    Reply {
        /// The request number.
        request: RequestId,
        /// The answer.
        reply: ReplyExt,
    },
}

impl From<ServerFrameExt> for ServerFrame {
    fn from(frame: ServerFrameExt) -> ServerFrame {
        let ServerFrameExt::Reply { request, reply } = frame;
        ServerFrame::Status { request, json: serde_json::to_string(&reply).expect("a reply has only string keys") }
    }
}

/// Reads the text of a [`ServerFrame::Status`] that answers an extension command.
///
/// # Errors
/// The text is not a reply that this release knows.
pub fn decode_reply_ext(json: &str) -> Result<ReplyExt, WireError> {
    serde_json::from_str(json).map_err(|error| malformed(Kind::Status, &error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClientFrame, FrameReader, Traffic};
    use enroute_protocol::{Command, DurableCommand, SessionCommand};

    fn read(bytes: &[u8]) -> Frame {
        let mut frames = FrameReader::new(Traffic::FromClient);
        frames.push(bytes);
        frames.next_frame().unwrap().unwrap()
    }

    fn with_json(json: &str) -> Frame {
        Frame { kind: Kind::Request, content: [&[0xff, 7, 0, 0, 0, 0, 0, 0, 0], json.as_bytes()].concat().into() }
    }

    #[test]
    fn a_command_has_the_documented_bytes() {
        let command = CommandExt::Durable { name: "orders".into(), command: DurableCommand::Peek { limit: 3 } };
        let mut out = BytesMut::new();
        encode_command_ext(RequestId(7), &command, &mut out).unwrap();
        assert_eq!(read(&out), with_json(r#"{"durable":{"name":"orders","command":{"peek":{"limit":3}}}}"#));
        let request = RequestId(7);
        assert_eq!(ClientFrameExt::decode(&read(&out)), Ok(Some(ClientFrameExt::Command { request, command })));
    }

    #[test]
    fn a_session_change_tells_a_cleared_alarm_from_an_unchanged_one() {
        for alarm in [None, Some(None), Some(Some(std::time::Duration::ZERO))] {
            let mut change = enroute_protocol::SessionChange::default();
            change.alarm = alarm;
            let command = CommandExt::Session { handle: 1, command: Box::new(SessionCommand::Update(change)) };
            let (request, mut out) = (RequestId(7), BytesMut::new());
            encode_command_ext(request, &command, &mut out).unwrap();
            assert_eq!(ClientFrameExt::decode(&read(&out)), Ok(Some(ClientFrameExt::Command { request, command })));
        }
    }

    #[test]
    fn a_heartbeat_interval_has_the_documented_bytes() {
        let (interval, mut out) = (Duration::from_secs(60), BytesMut::new());
        encode_keep_alive(interval, &mut out).unwrap();
        assert_eq!(read(&out).content[..], [0xff, 0, 0, 0, 0, 0, 0, 0, 0, 0x60, 0xea, 0, 0]);
        assert_eq!(ClientFrameExt::decode(&read(&out)), Ok(Some(ClientFrameExt::KeepAlive { interval })));
    }

    #[test]
    fn no_released_request_is_taken_for_an_extension() {
        for number in [0, 250, 251, 255, 0xffff, u64::MAX] {
            let mut out = BytesMut::new();
            ClientFrame::Request { request: RequestId(number), command: Command::ReloadAccess }
                .encode(&mut out)
                .unwrap();
            assert_eq!(ClientFrameExt::decode(&read(&out)), Ok(None), "{number}");
        }
    }

    #[test]
    fn an_unknown_command_or_option_is_unsupported() {
        for json in [r#""compact""#, r#"{"durable":{"name":"a","command":{"attach":{"priority":1}}}}"#, "", "[[[["] {
            let decoded = ClientFrameExt::decode(&with_json(json));
            assert!(matches!(decoded, Ok(Some(ClientFrameExt::Unsupported { request: RequestId(7), .. }))), "{json}");
        }
    }
}
