//! The two forms in which commands and replies travel. Only this module knows which variant has which.
//!
//! | frame | kind | content |
//! | --- | --- | --- |
//! | a compact command | request | bincode of the request number and the command |
//! | any other command | request | `0xff`, which starts no bincode integer; the request number, eight bytes; JSON |
//! | the heartbeat interval | request | `0xff`; request number 0, which no request has; milliseconds, four bytes |
//! | a compact reply | reply | bincode of the request number and the reply |
//! | any other reply | status | the request number, eight bytes; JSON |
//! | a notification | status | request number 0; JSON |
//!
//! Clients skip the notifications that they do not know, so a later broker may send more.
//!
//! The event and the long values in a change of a stored session may not fit into a request. Each precedes its command
//! as an **attachment**: a numbered publication with request number 0, which gets no reply. Number 0 is the event, and
//! number n the value of the nth entry that the change puts.

use crate::codec::{self, malformed};
use crate::control::check_text;
use crate::frame::put_frame;
use crate::layout::Reader;
use crate::{ClientFrame, Kind, ShortText, WireError};
use bytes::{BufMut, Bytes, BytesMut};
use enroute_filter::Filter;
use enroute_types::{
    BrokerId, Command, ConsumerLimits, EventId, Home, MemberOptions, Position, Purpose, Receipt, Refusal, Reply,
    RequestId,
};
use enroute_types::{SessionChange, SessionCommand};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const JSON_MARKER: u8 = 0xff;

/// The request number of a frame that the broker sends unasked.
pub const NOTIFICATION: RequestId = RequestId(0);

/// A longer value of a stored session travels as an attachment.
const MAX_INLINE_VALUE_BYTES: usize = 1 << 10;

/// The commands that travel as bincode, which numbers them by their places here.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Command")]
#[non_exhaustive]
enum CompactCommand {
    Subscribe { name: Arc<str>, filter: Filter },
    Unsubscribe { name: Arc<str> },
    Advertise { name: Arc<str>, filter: Filter },
    Unadvertise { name: Arc<str> },
    SubscribeDurably { name: Arc<str>, filter: Filter, shared: Option<ConsumerLimits> },
    Acknowledge { name: Arc<str>, upto: Position },
    Forget { name: Arc<str> },
    Publisher { name: Arc<str> },
    Join { name: Arc<str>, filter: Filter, sharing: MemberOptions },
    Replay { name: Arc<str>, filter: Filter, since: Duration, after: Vec<EventId> },
    ReloadAccess,
    Refuse { name: Arc<str>, at: Position, reason: Arc<str> },
    FindDurable { name: Arc<str> },
}

/// The size that [`command_size`] assumes for an acknowledgement or a grant of credit.
const SHORT_COMMAND_BYTES: usize = 64;

fn is_compact_command(command: &Command) -> bool {
    matches!(
        command,
        Command::Subscribe { .. }
            | Command::Unsubscribe { .. }
            | Command::Advertise { .. }
            | Command::Unadvertise { .. }
            | Command::SubscribeDurably { .. }
            | Command::Acknowledge { .. }
            | Command::Forget { .. }
            | Command::Publisher { .. }
            | Command::Join { .. }
            | Command::Replay { .. }
            | Command::ReloadAccess
            | Command::Refuse { .. }
            | Command::FindDurable { .. }
    )
}

/// The replies that travel as bincode.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Reply")]
#[non_exhaustive]
enum CompactReply {
    InForce { brokers: u32 },
    Partial { missing: Vec<BrokerId> },
    Withdrawn,
    Published(Receipt),
    Refused(Refusal),
    Stored,
    Publisher { last: u64 },
    Reloaded { rules: u32 },
    Home(Option<Home>),
}

fn is_compact_reply(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::InForce { .. }
            | Reply::Partial { .. }
            | Reply::Withdrawn
            | Reply::Published(_)
            | Reply::Refused(_)
            | Reply::Stored
            | Reply::Publisher { .. }
            | Reply::Reloaded { .. }
            | Reply::Home(_)
    )
}

/// A request number and its command or reply, in the compact form.
#[derive(Serialize)]
struct CommandToWrite<'a>(RequestId, #[serde(with = "CompactCommand")] &'a Command);
#[derive(Deserialize)]
struct CommandRead(RequestId, #[serde(with = "CompactCommand")] Command);
#[derive(Serialize)]
struct ReplyToWrite<'a>(RequestId, #[serde(with = "CompactReply")] &'a Reply);
#[derive(Deserialize)]
struct ReplyRead(RequestId, #[serde(with = "CompactReply")] Reply);

/// Appends the frames of a command.
///
/// # Errors
/// A name or filter exceeds the limits. `out` is unchanged then.
pub fn encode_command(request: RequestId, command: &Command, out: &mut BytesMut) -> Result<(), WireError> {
    check_text(Kind::Request, "name", command.name())?;
    if is_compact_command(command) {
        return put_frame(out, Kind::Request, |out| codec::put(out, Kind::Request, &CommandToWrite(request, command)));
    }
    let start = out.len();
    let mut command = command.clone();
    take_attachments(&mut command, |number, bytes| {
        crate::encode_publish_as(NOTIFICATION, Purpose::Numbered(number), bytes, out)
    })
    .and_then(|()| put_json_command(request, &command, out))
    .inspect_err(|_| out.truncate(start))
}

/// The approximate size of a command's frame without its attachments, for a connection that does not encode it.
///
/// # Errors
/// As [`encode_command`].
pub fn command_size(command: &Command) -> Result<usize, WireError> {
    check_text(Kind::Request, "name", command.name())?;
    if is_always_short(command) {
        return Ok(SHORT_COMMAND_BYTES);
    }
    let mut out = BytesMut::new();
    if is_compact_command(command) {
        encode_command(NOTIFICATION, command, &mut out)?;
    } else {
        let mut command = command.clone();
        take_attachments(&mut command, |_, _| Ok(()))?;
        put_json_command(NOTIFICATION, &command, &mut out)?;
    }
    Ok(out.len())
}

/// Recognises the commands that accompany each message, whose size is not worth measuring.
fn is_always_short(command: &Command) -> bool {
    match command {
        Command::Acknowledge { .. } => true,
        Command::Session { command, .. } => match &**command {
            SessionCommand::Credit(_) => true,
            SessionCommand::Update(SessionChange { put, remove, ack, adopt, .. }) => {
                put.is_empty() && remove.is_empty() && adopt.is_empty() && ack.len() <= SessionCommand::WINDOW as usize
            }
            _ => false,
        },
        _ => false,
    }
}

/// Removes the attachments of a command, checks them, and passes each on with its number.
fn take_attachments(
    command: &mut Command,
    mut put: impl FnMut(u64, &Bytes) -> Result<(), WireError>,
) -> Result<(), WireError> {
    if let Some(event) = command.event_mut().and_then(Option::take) {
        crate::event::check_event(Kind::PublishAs, event.as_bytes())?;
        return put(0, event.as_bytes());
    }
    let Command::Session { command, .. } = command else { return Ok(()) };
    let Some(change) = command.change_mut() else { return Ok(()) };
    let event = change.publish.take().map(|event| (0, event.as_bytes().clone()));
    let long = (1..).zip(&mut change.put).filter(|(_, (_, entry))| entry.value.len() > MAX_INLINE_VALUE_BYTES);
    for (number, bytes) in
        event.into_iter().chain(long.map(|(number, (_, it))| (number, std::mem::take(&mut it.value))))
    {
        crate::event::check_event(Kind::PublishAs, &bytes)?;
        put(number, &bytes)?;
    }
    Ok(())
}

fn put_json_command(request: RequestId, command: &Command, out: &mut BytesMut) -> Result<(), WireError> {
    put_frame(out, Kind::Request, |out| {
        out.put_u8(JSON_MARKER);
        out.put_u64_le(request.0);
        serde_json::to_writer(out.writer(), command).map_err(|error| malformed(Kind::Request, &error))
    })
}

pub(crate) fn put_heartbeat_interval(interval: Duration, out: &mut BytesMut) -> Result<(), WireError> {
    put_frame(out, Kind::Request, |out| {
        out.put_u8(JSON_MARKER);
        out.put_u64_le(NOTIFICATION.0);
        out.put_u32_le(u32::try_from(interval.as_millis()).unwrap_or(u32::MAX));
        Ok(())
    })
}

/// Reads the content of a frame of the kind [`Kind::Request`].
pub(crate) fn read_request(mut reader: Reader) -> Result<ClientFrame, WireError> {
    if reader.peek().first() != Some(&JSON_MARKER) {
        let CommandRead(request, command) = codec::read(Kind::Request, reader.peek())?;
        return checked_request(request, command);
    }
    reader.u8("marker")?;
    let request = RequestId(reader.u64("request number")?);
    if request == NOTIFICATION && reader.peek().len() == size_of::<u32>() {
        return Ok(ClientFrame::HeartbeatInterval(Duration::from_millis(reader.u32("heartbeat interval")?.into())));
    }
    let reason = match serde_json::from_slice(reader.peek()) {
        Ok(command) if is_compact_command(&command) => "this command has no form in JSON".to_owned(),
        Ok(command) => return checked_request(request, command),
        Err(error) => error.to_string(),
    };
    Ok(ClientFrame::Unsupported { request, reason: ShortText::clip(reason) })
}

fn checked_request(request: RequestId, command: Command) -> Result<ClientFrame, WireError> {
    check_text(Kind::Request, "name", command.name())?;
    Ok(ClientFrame::Request { request, command })
}

pub(crate) fn put_reply(request: RequestId, reply: &Reply, out: &mut BytesMut) -> Result<(), WireError> {
    if is_compact_reply(reply) {
        return put_frame(out, Kind::Reply, |out| codec::put(out, Kind::Reply, &ReplyToWrite(request, reply)));
    }
    put_frame(out, Kind::Status, |out| {
        out.put_u64_le(request.0);
        serde_json::to_writer(out.writer(), reply).map_err(|error| malformed(Kind::Status, &error))
    })
}

/// Reads the content of a frame of the kind [`Kind::Reply`].
pub(crate) fn read_reply(content: &[u8]) -> Result<(RequestId, Reply), WireError> {
    codec::read(Kind::Reply, content).map(|ReplyRead(request, reply)| (request, reply))
}

/// Reads the text of a [`ServerFrame::Status`](crate::ServerFrame::Status) that answers a command, or that is a
/// notification. The frame alone does not show whether it is one of those.
///
/// # Errors
/// The text is not a reply that this release knows.
pub fn decode_reply(json: &str) -> Result<Reply, WireError> {
    serde_json::from_str(json).map_err(|error| malformed(Kind::Status, &error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Frame, FrameReader, ServerFrame, Traffic};
    use enroute_types::DurableCommand;

    const REQUEST: RequestId = RequestId(7);

    fn only_frame(traffic: Traffic, bytes: &[u8]) -> Frame {
        let mut frames = FrameReader::new(traffic);
        frames.push(bytes);
        frames.next_frame().unwrap().unwrap()
    }

    /// Encodes a frame, and checks that it is read back.
    fn encoded(frame: ClientFrame) -> Frame {
        let mut out = BytesMut::new();
        frame.encode(&mut out).unwrap();
        assert_eq!(ClientFrame::decode(only_frame(Traffic::FromClient, &out)), Ok(frame));
        only_frame(Traffic::FromClient, &out)
    }

    fn with_json(json: &str) -> Frame {
        Frame { kind: Kind::Request, content: [&[0xff, 7, 0, 0, 0, 0, 0, 0, 0], json.as_bytes()].concat().into() }
    }

    #[test]
    fn a_command_in_json_has_the_documented_bytes() {
        let command = Command::Durable { name: "orders".into(), command: DurableCommand::Peek { limit: 3 } };
        let expected = with_json(r#"{"durable":{"name":"orders","command":{"peek":{"limit":3}}}}"#);
        assert_eq!(encoded(ClientFrame::Request { request: REQUEST, command }), expected);
    }

    #[test]
    fn a_reply_in_json_has_the_documented_bytes() {
        let mut out = BytesMut::new();
        ServerFrame::Reply { request: REQUEST, reply: Reply::Count(3) }.encode(&mut out).unwrap();
        let json = r#"{"count":3}"#;
        let frame = ServerFrame::decode(only_frame(Traffic::ToClient, &out));
        assert_eq!(frame, Ok(ServerFrame::Status { request: REQUEST, json: json.into() }));
        assert_eq!(decode_reply(json), Ok(Reply::Count(3)));
    }

    #[test]
    fn a_session_change_tells_a_cleared_alarm_from_an_unchanged_one() {
        let frames = [None, Some(None), Some(Some(Duration::ZERO))].map(|alarm| {
            let mut change = SessionChange::default();
            change.alarm = alarm;
            let command = Command::Session { handle: 1, command: Box::new(SessionCommand::Update(change)) };
            encoded(ClientFrame::Request { request: REQUEST, command })
        });
        assert_ne!(frames[0], frames[1]);
    }

    #[test]
    fn a_heartbeat_interval_has_the_documented_bytes() {
        let frame = encoded(ClientFrame::HeartbeatInterval(Duration::from_secs(60)));
        assert_eq!(frame.content[..], [0xff, 0, 0, 0, 0, 0, 0, 0, 0, 0x60, 0xea, 0, 0]);
    }

    #[test]
    fn no_compact_command_is_taken_for_json() {
        for number in [0, 250, 251, 255, 0xffff, u64::MAX] {
            let frame = encoded(ClientFrame::Request { request: RequestId(number), command: Command::ReloadAccess });
            assert_ne!(frame.content[0], JSON_MARKER, "{number}");
        }
    }

    #[test]
    fn an_unknown_command_or_option_is_unsupported() {
        let option = r#"{"durable":{"name":"a","command":{"attach":{"priority":1}}}}"#;
        for json in [r#""compact""#, r#""reload_access""#, option, "", "[[[["] {
            let decoded = ClientFrame::decode(with_json(json));
            assert!(matches!(decoded, Ok(ClientFrame::Unsupported { request: REQUEST, .. })), "{json}");
        }
    }
}
