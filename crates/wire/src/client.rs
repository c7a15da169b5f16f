//! The protocol between a client and its broker.
//!
//! The client numbers its requests, and each request gets exactly one reply, in any order. Publications with
//! consecutive request numbers and consecutive event sequences may share one frame of receipts. Deliveries are
//! interleaved with replies and are limited by the client's credit, so a reply never waits for deliveries that the
//! client does not read. The hellos and all frames with an event have a hand-written layout:
//!
//! | frame | layout |
//! | --- | --- |
//! | client hello | lowest and highest version, two bytes each; policy, one byte; software: length in two bytes, text; optional invitation: length in two bytes, text |
//! | server hello | version, two bytes; broker id, eight bytes; maximum outstanding requests, four bytes; number of limits, one byte; each limit, eight bytes, in the order of [`Limit::ALL`]; software |
//! | publish, trace | request number, eight bytes; the event |
//! | status request | request number, eight bytes |
//! | credit | number of further deliveries that the client accepts, four bytes |
//! | status | request number, eight bytes; the status as JSON |
//! | receipts | first request number, eight bytes; count, four bytes, at least 1; destinations, four bytes; complete, one byte: 0 or 1; id of the first event, 24 bytes |
//! | lost events | count, eight bytes |
//! | publish as | request number, eight bytes; purpose, one byte: 1 reliable, 2 durable, 3 durable and numbered, 4 request, 5 reply; for 3 and 4 the sequence number or token, eight bytes, and for 5 the id of the request, 24 bytes; the event |
//! | gap | the id of the event before the gap and of its last event, 24 bytes each |
//! | keep-alive | empty |
//! | delivery | event id, 24 bytes; number of names, varint; each name: length as varint, text; the event. It may [list handles](crate::HandleDelivery) instead |
//! | durable delivery | position to acknowledge, 16 bytes; whether the event is durable, one byte: 0 or 1; age in microseconds, eight bytes, which may be [marked](crate::mark_unknown_age); number of earlier deliveries, one byte; then as a delivery |
//! | answer | id of the request, 24 bytes; the event, or nothing if no more replies will follow |
//! | taken-over subscription, caught-up subscription | the subscription's name |

use crate::control::check_text;
use crate::event::{EVENT_ID_SIZE, check_event, put_event_id, read_event_bytes, read_event_id};
use crate::frame::{check_length, put_fields, put_frame};
use crate::hello::{VersionRange, put_invitation, read_invitation};
use crate::layout::{Reader, put_text, put_varint};
use crate::names::{Names, check_names};
use crate::{
    CLIENT_VERSIONS, Frame, Goodbye, HelloRefused, Kind, MAX_TEXT, ShortText, Traffic, WireError, codec, requests,
};
use bytes::{BufMut, Bytes, BytesMut};
use enroute_filter::{Filter, Limit, Limits};
use enroute_types::{
    BrokerId, Command, Delivery, EventId, Gap, Mode, Position, Purpose, Receipt, Refusal, Reply, RequestId,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The maximum length in bytes of a subscription's or advertisement's name.
pub const MAX_NAME_BYTES: usize = MAX_TEXT;
/// The maximum size in bytes of the names in one delivery, including their length prefixes.
pub const MAX_DELIVERY_NAMES: usize = 16 * 1024 * 1024;
/// The maximum size of a status in bytes.
pub const MAX_STATUS: usize = 16 * 1024 * 1024;

/// The purpose byte of a `PublishAs` frame.
const RELIABLE: u8 = 1;
const DURABLE: u8 = 2;
const NUMBERED: u8 = 3;
const REQUEST: u8 = 4;
const ANSWER: u8 = 5;

/// The content size of a receipts frame.
pub(crate) const RECEIPTS_SIZE: usize = 8 + 4 + 4 + 1 + EVENT_ID_SIZE;

/// The broker's policy for a client that reads more slowly than events arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SlowSubscriber {
    /// The oldest waiting delivery is dropped. As a broker's default, it postpones durable events instead.
    DropOldest,
    /// The new delivery is dropped.
    DropNewest,
    /// The client is disconnected.
    Disconnect,
    /// Publishers wait (backpressure).
    PushBack,
}

impl SlowSubscriber {
    const ALL: [SlowSubscriber; 4] =
        [SlowSubscriber::DropOldest, SlowSubscriber::DropNewest, SlowSubscriber::Disconnect, SlowSubscriber::PushBack];

    /// On the wire, 0 selects the broker's default, and the policies are numbered from 1 in their declared order.
    fn to_byte(policy: Option<SlowSubscriber>) -> u8 {
        policy.map_or(0, |policy| policy as u8 + 1)
    }

    fn read(reader: &mut Reader) -> Result<Option<SlowSubscriber>, WireError> {
        let byte = reader.u8("policy")?;
        let policy = |index| SlowSubscriber::ALL.get(usize::from(index)).copied();
        let unknown = || reader.malformed(format!("unknown policy {byte}"));
        byte.checked_sub(1).map(|index| policy(index).ok_or_else(unknown)).transpose()
    }
}

/// A client's first frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientHello {
    /// The versions of the client protocol it speaks.
    pub versions: VersionRange,
    /// The policy for when the client is slow, or `None` for the broker's default.
    pub slow_subscriber: Option<SlowSubscriber>,
    /// The name and version of the software, for display.
    pub software: ShortText,
    /// The text of the invitation that identifies the client's team to the access rules, of at most
    /// [`MAX_INVITATION`](enroute_types::MAX_INVITATION) bytes.
    pub invitation: Option<Bytes>,
}

impl ClientHello {
    fn put(&self, out: &mut BytesMut) {
        self.versions.put(out);
        out.put_u8(SlowSubscriber::to_byte(self.slow_subscriber));
        put_text(out, &self.software);
        put_invitation(out, self.invitation.as_ref());
    }

    fn read(reader: &mut Reader) -> Result<ClientHello, WireError> {
        Ok(ClientHello {
            versions: VersionRange::read(reader, CLIENT_VERSIONS)?,
            slow_subscriber: SlowSubscriber::read(reader)?,
            software: reader.text("software")?,
            invitation: read_invitation(reader)?,
        })
    }
}

/// The broker's first frame to a client that it accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerHello {
    /// The negotiated version: the highest that both sides speak.
    pub version: u16,
    /// The broker's id.
    pub broker: BrokerId,
    /// The maximum number of outstanding requests. At this limit the broker stops reading.
    pub max_requests: u32,
    /// The broker's limits on filters and events.
    pub limits: Limits,
    /// The name and version of the software, for display.
    pub software: ShortText,
}

impl ServerHello {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u16_le(self.version);
        out.put_u64_le(self.broker.0);
        out.put_u32_le(self.max_requests);
        out.put_u8(u8::try_from(Limit::ALL.len()).expect("there are few limits"));
        for limit in Limit::ALL {
            out.put_u64_le(self.limits.maximum(limit) as u64);
        }
        put_text(out, &self.software);
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<ServerHello, WireError> {
        let version = reader.u16("version")?;
        let chosen = VersionRange { min: version, max: version };
        CLIENT_VERSIONS.highest_common(chosen)?;
        let broker = BrokerId(reader.u64("broker id")?);
        let max_requests = reader.u32("number of requests")?;
        let mut limits = Limits::default();
        // A newer broker may have limits that are not known here.
        for index in 0..reader.u8("number of limits")? {
            let maximum = usize::try_from(reader.u64("limits")?).unwrap_or(usize::MAX);
            if let Some(limit) = Limit::ALL.get(usize::from(index)) {
                limits = limits.lowered(*limit, maximum);
            }
        }
        Ok(ServerHello { version, broker, max_requests, limits, software: reader.text("software")? })
    }
}

/// A frame from a client to its broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientFrame {
    /// The first frame.
    Hello(ClientHello),
    /// A command, such as a subscription. The response is a [`ServerFrame::Reply`].
    Request {
        /// The number of the request.
        request: RequestId,
        /// The command.
        command: Command,
    },
    /// A command that this release cannot read, probably from a newer client. The broker refuses it and keeps the
    /// connection. It cannot be encoded.
    Unsupported {
        /// The number of the request.
        request: RequestId,
        /// The part that is unknown.
        reason: ShortText,
    },
    /// Sets the heartbeat interval of both directions. It has no reply.
    HeartbeatInterval(Duration),
    /// A best-effort publication. The response is a [`ServerFrame::Reply`].
    Publish {
        /// The number of the request.
        request: RequestId,
        /// The encoded event, not yet validated.
        event: Bytes,
    },
    /// Like [`ClientFrame::Publish`], with a delivery guarantee or for request-reply.
    PublishAs {
        /// The number of the request.
        request: RequestId,
        /// The kind of publication.
        purpose: Purpose,
        /// The encoded event, not yet validated.
        event: Bytes,
    },
    /// Asks for the broker's status. The response is a [`ServerFrame::Status`].
    StatusRequest {
        /// The number of the request.
        request: RequestId,
    },
    /// Asks how an event would be routed. The response is a [`ServerFrame::Status`] with a
    /// [`Trace`](enroute_types::Trace).
    Trace {
        /// The number of the request.
        request: RequestId,
        /// The encoded event, not yet validated.
        event: Bytes,
    },
    /// Grants credit for more deliveries. A connection starts without credit.
    Credit {
        /// The number of further deliveries.
        deliveries: u32,
    },
    /// A heartbeat.
    KeepAlive,
    /// The last frame.
    Goodbye(Goodbye),
}

impl ClientFrame {
    /// Decodes a frame. An event shares the frame's memory and is not validated.
    ///
    /// # Errors
    /// The content violates its layout or limits, or clients may not send this kind of frame.
    pub fn decode(frame: Frame) -> Result<ClientFrame, WireError> {
        let kind = frame.kind;
        let mut reader = Reader::new(kind, frame.content);
        match kind {
            Kind::ClientHello => Ok(ClientFrame::Hello(ClientHello::read(&mut reader)?)),
            Kind::Request => requests::read_request(reader),
            Kind::Publish => {
                let request = read_request_id(&mut reader)?;
                Ok(ClientFrame::Publish { request, event: read_event_bytes(kind, reader)? })
            }
            Kind::PublishAs => {
                let request = read_request_id(&mut reader)?;
                let purpose = match reader.u8("promise")? {
                    RELIABLE => Purpose::Event(Mode::Reliable),
                    DURABLE => Purpose::Event(Mode::Durable),
                    NUMBERED => Purpose::Numbered(reader.u64("number")?),
                    REQUEST => Purpose::Request(reader.u64("token")?),
                    ANSWER => Purpose::Answer(read_event_id(&mut reader)?),
                    other => return Err(reader.malformed(format!("unknown promise {other}"))),
                };
                Ok(ClientFrame::PublishAs { request, purpose, event: read_event_bytes(kind, reader)? })
            }
            Kind::StatusRequest => {
                let request = read_request_id(&mut reader)?;
                reader.finish().map(|()| ClientFrame::StatusRequest { request })
            }
            Kind::Trace => {
                let request = read_request_id(&mut reader)?;
                Ok(ClientFrame::Trace { request, event: read_event_bytes(kind, reader)? })
            }
            Kind::Credit => {
                let deliveries = reader.u32("deliveries")?;
                reader.finish().map(|()| ClientFrame::Credit { deliveries })
            }
            Kind::KeepAlive => reader.finish().map(|()| ClientFrame::KeepAlive),
            Kind::Goodbye => Ok(ClientFrame::Goodbye(Goodbye::read(reader.peek())?)),
            _ => Err(WireError::Misplaced { kind, traffic: Traffic::FromClient }),
        }
    }

    /// Appends the frame.
    ///
    /// # Errors
    /// A name, filter or event exceeds the limits. `out` is unchanged then.
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), WireError> {
        match self {
            ClientFrame::Hello(hello) => put_fields(out, Kind::ClientHello, |out| hello.put(out)),
            ClientFrame::Request { request, command } => requests::encode_command(*request, command, out),
            ClientFrame::HeartbeatInterval(interval) => requests::put_heartbeat_interval(*interval, out),
            ClientFrame::Unsupported { reason, .. } => Err(codec::malformed(Kind::Request, reason)),
            ClientFrame::Publish { request, event } => encode_publish(*request, event, out),
            ClientFrame::PublishAs { request, purpose, event } => encode_publish_as(*request, *purpose, event, out),
            ClientFrame::StatusRequest { request } => {
                put_fields(out, Kind::StatusRequest, |out| out.put_u64_le(request.0))
            }
            ClientFrame::Trace { request, event } => put_fields(out, Kind::Trace, |out| {
                out.put_u64_le(request.0);
                out.put_slice(event);
            }),
            ClientFrame::Credit { deliveries } => put_fields(out, Kind::Credit, |out| out.put_u32_le(*deliveries)),
            ClientFrame::KeepAlive => put_frame(out, Kind::KeepAlive, |_| Ok(())),
            ClientFrame::Goodbye(goodbye) => goodbye.put_frame(out),
        }
    }
}

/// Appends the frame of a publication.
///
/// # Errors
/// The event exceeds the limits. `out` is unchanged then.
#[inline]
pub fn encode_publish(request: RequestId, event: &[u8], out: &mut BytesMut) -> Result<(), WireError> {
    put_fields(out, Kind::Publish, |out| {
        out.put_u64_le(request.0);
        out.put_slice(event);
    })
}

/// Appends the frame of a publication with a purpose. A best-effort event gets the frame of [`encode_publish`].
///
/// # Errors
/// The event exceeds the limits. `out` is unchanged then.
pub fn encode_publish_as(
    request: RequestId,
    purpose: Purpose,
    event: &[u8],
    out: &mut BytesMut,
) -> Result<(), WireError> {
    let tag = match purpose {
        Purpose::Event(Mode::Reliable) => RELIABLE,
        Purpose::Event(Mode::Durable) => DURABLE,
        Purpose::Event(_) => return encode_publish(request, event, out),
        Purpose::Numbered(_) => NUMBERED,
        Purpose::Request(_) => REQUEST,
        Purpose::Answer(_) => ANSWER,
    };
    put_fields(out, Kind::PublishAs, |out| {
        out.put_u64_le(request.0);
        out.put_u8(tag);
        match purpose {
            Purpose::Numbered(number) | Purpose::Request(number) => out.put_u64_le(number),
            Purpose::Answer(to) => put_event_id(out, to),
            Purpose::Event(_) => {}
        }
        out.put_slice(event);
    })
}

fn read_request_id(reader: &mut Reader) -> Result<RequestId, WireError> {
    Ok(RequestId(reader.u64("number of the request")?))
}

/// A frame from a broker to its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerFrame {
    /// The first frame to an accepted client.
    Hello(ServerHello),
    /// The only frame to a refused client.
    HelloRefused(HelloRefused),
    /// The reply to a request, or a notification. One that travels as JSON is decoded as a [`ServerFrame::Status`].
    Reply {
        /// The number of the request.
        request: RequestId,
        /// The reply.
        reply: Reply,
    },
    /// The receipts of publications with consecutive request numbers. Their events have consecutive sequence numbers,
    /// and the receipts are otherwise equal.
    Receipts {
        /// The number of the first request.
        first: RequestId,
        /// The number of receipts, at least one.
        count: u32,
        /// The first receipt.
        receipt: Receipt,
    },
    /// The response to [`ClientFrame::StatusRequest`] or [`ClientFrame::Trace`], or a text for
    /// [`decode_reply`](crate::decode_reply).
    Status {
        /// The number of the request.
        request: RequestId,
        /// The status as a JSON object.
        json: String,
    },
    /// An event. This crate does not validate it again.
    Delivery(Delivery),
    /// Reports events that were dropped because the client was too slow.
    Lost {
        /// The number of events since the previous report.
        events: u64,
    },
    /// Reliable events that the client may have missed.
    Gap(Gap),
    /// An event of a durable subscription. It needs no credit.
    DurableDelivery {
        /// The position to acknowledge.
        at: Position,
        /// The event, and the name of the durable subscription.
        delivery: Delivery,
        /// Whether the event is durable, so that a [replay](Command::Replay) can resume after it.
        durable: bool,
        /// How long ago it was published, as far as the broker knows.
        age: Duration,
        /// The number of earlier deliveries to any consumer of the subscription.
        tries: u8,
    },
    /// A subscriber's reply to one of the client's requests.
    Answer {
        /// The request.
        to: EventId,
        /// The encoded event, not yet validated. Empty if no more replies will follow.
        event: Bytes,
    },
    /// Another client has taken over or deleted this durable subscription.
    TakenOver(Arc<str>),
    /// This [replay](Command::Replay) has delivered all events from the past.
    CaughtUp(Arc<str>),
    /// The broker's access rules have narrowed or ended a subscription.
    Judged {
        /// Its name.
        name: Arc<str>,
        /// The filter that replaces the requested one, or the reason why the subscription has ended.
        left: Result<Filter, Refusal>,
        /// Whether the subscription already existed and the rules have changed.
        again: bool,
    },
    /// A heartbeat.
    KeepAlive,
    /// The last frame.
    Goodbye(Goodbye),
}

impl ServerFrame {
    /// Decodes a frame. An event shares the frame's memory and is not validated.
    ///
    /// # Errors
    /// The content violates its layout or limits, or brokers may not send this kind of frame to a client.
    pub fn decode(frame: Frame) -> Result<ServerFrame, WireError> {
        ServerFrame::decode_sharing(frame, &mut Names::default())
    }

    /// Like [`ServerFrame::decode`], but a delivery shares its list of names with earlier ones on the same connection.
    ///
    /// # Errors
    /// As [`ServerFrame::decode`].
    pub fn decode_sharing(frame: Frame, names: &mut Names) -> Result<ServerFrame, WireError> {
        let kind = frame.kind;
        let mut reader = Reader::new(kind, frame.content);
        match kind {
            Kind::ServerHello => Ok(ServerFrame::Hello(ServerHello::read(&mut reader)?)),
            Kind::HelloRefused => Ok(ServerFrame::HelloRefused(HelloRefused::read(&mut reader)?)),
            Kind::Reply => {
                let (request, reply) = requests::read_reply(reader.peek())?;
                Ok(ServerFrame::Reply { request, reply })
            }
            Kind::Receipts => read_receipts(reader),
            Kind::Status => {
                let request = read_request_id(&mut reader)?;
                let json = String::from_utf8(reader.rest().into())
                    .map_err(|_| WireError::Malformed { kind, what: "the status is not UTF-8".into() })?;
                Ok(ServerFrame::Status { request, json })
            }
            Kind::Delivery => Ok(ServerFrame::Delivery(read_delivery(kind, reader, names)?)),
            Kind::Lost => {
                let events = reader.u64("events")?;
                reader.finish().map(|()| ServerFrame::Lost { events })
            }
            Kind::Gap => {
                let gap = Gap { after: read_event_id(&mut reader)?, until: read_event_id(&mut reader)? };
                reader.finish().map(|()| ServerFrame::Gap(gap))
            }
            Kind::DurableDelivery => {
                let at = Position { incarnation: reader.u64("incarnation")?, number: reader.u64("number")? };
                let durable = match reader.u8("durable")? {
                    byte @ (0 | 1) => byte == 1,
                    other => return Err(reader.malformed(format!("neither durable nor not: {other}"))),
                };
                let age = Duration::from_micros(reader.u64("age")?);
                let tries = reader.u8("tries")?;
                let delivery = read_delivery(kind, reader, names)?;
                Ok(ServerFrame::DurableDelivery { at, delivery, durable, age, tries })
            }
            Kind::Answer => {
                let to = read_event_id(&mut reader)?;
                let event = if reader.is_empty() { Bytes::new() } else { read_event_bytes(kind, reader)? };
                Ok(ServerFrame::Answer { to, event })
            }
            Kind::TakenOver => Ok(ServerFrame::TakenOver(read_name(kind, reader)?)),
            Kind::CaughtUp => Ok(ServerFrame::CaughtUp(read_name(kind, reader)?)),
            Kind::Judged => {
                let (name, left, again) = codec::read(kind, reader.peek())?;
                Ok(ServerFrame::Judged { name, left, again })
            }
            Kind::KeepAlive => reader.finish().map(|()| ServerFrame::KeepAlive),
            Kind::Goodbye => Ok(ServerFrame::Goodbye(Goodbye::read(reader.peek())?)),
            _ => Err(WireError::Misplaced { kind, traffic: Traffic::ToClient }),
        }
    }

    /// Appends the frame.
    ///
    /// # Errors
    /// A reply, a status, an event or its list of names exceeds the limits. `out` is unchanged then.
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), WireError> {
        match self {
            ServerFrame::Hello(hello) => put_fields(out, Kind::ServerHello, |out| hello.put(out)),
            ServerFrame::HelloRefused(refused) => put_fields(out, Kind::HelloRefused, |out| refused.put(out)),
            ServerFrame::Reply { request, reply } => requests::put_reply(*request, reply, out),
            ServerFrame::Status { request, json } => put_fields(out, Kind::Status, |out| {
                out.put_u64_le(request.0);
                out.put_slice(json.as_bytes());
            }),
            ServerFrame::Receipts { first, count, receipt } => put_fields(out, Kind::Receipts, |out| {
                out.put_u64_le(first.0);
                out.put_u32_le(*count);
                out.put_u32_le(receipt.destinations);
                out.put_u8(receipt.complete.into());
                put_event_id(out, receipt.id);
            }),
            ServerFrame::Delivery(delivery) => encode_delivery(delivery, out),
            ServerFrame::Lost { events } => put_fields(out, Kind::Lost, |out| out.put_u64_le(*events)),
            ServerFrame::Gap(gap) => put_fields(out, Kind::Gap, |out| {
                put_event_id(out, gap.after);
                put_event_id(out, gap.until);
            }),
            ServerFrame::DurableDelivery { at, delivery, durable, age, tries } => {
                put_frame(out, Kind::DurableDelivery, |out| {
                    out.put_u64_le(at.incarnation);
                    out.put_u64_le(at.number);
                    out.put_u8((*durable).into());
                    out.put_u64_le(u64::try_from(age.as_micros()).unwrap_or(u64::MAX));
                    out.put_u8(*tries);
                    put_delivery(delivery.id, &delivery.event, &delivery.subscriptions, out)
                })
            }
            ServerFrame::Answer { to, event } => put_fields(out, Kind::Answer, |out| {
                put_event_id(out, *to);
                out.put_slice(event);
            }),
            ServerFrame::TakenOver(name) => put_name(Kind::TakenOver, name, out),
            ServerFrame::CaughtUp(name) => put_name(Kind::CaughtUp, name, out),
            ServerFrame::Judged { name, left, again } => {
                put_frame(out, Kind::Judged, |out| codec::put(out, Kind::Judged, &(name, left, again)))
            }
            ServerFrame::KeepAlive => put_frame(out, Kind::KeepAlive, |_| Ok(())),
            ServerFrame::Goodbye(goodbye) => goodbye.put_frame(out),
        }
    }
}

/// Appends a frame that contains only the name of a subscription.
fn put_name(kind: Kind, name: &str, out: &mut BytesMut) -> Result<(), WireError> {
    put_frame(out, kind, |out| {
        check_text(kind, "name", name)?;
        out.put_slice(name.as_bytes());
        Ok(())
    })
}

fn read_name(kind: Kind, reader: Reader) -> Result<Arc<str>, WireError> {
    check_length(kind, reader.peek().len())?;
    std::str::from_utf8(reader.peek()).map(Arc::from).map_err(|_| reader.malformed("the name is not UTF-8"))
}

fn read_receipts(mut reader: Reader) -> Result<ServerFrame, WireError> {
    let first = RequestId(reader.u64("number of the first request")?);
    let count = reader.u32("number of receipts")?;
    let destinations = reader.u32("destinations")?;
    let complete = reader.u8("complete")?;
    if count == 0 || complete > 1 {
        return Err(reader.malformed("no receipt, or neither complete nor not"));
    }
    let id = read_event_id(&mut reader)?;
    let last = u64::from(count - 1);
    if first.0.checked_add(last).is_none() || id.sequence.checked_add(last).is_none() {
        return Err(reader.malformed("more receipts than there are numbers"));
    }
    reader.finish()?;
    Ok(ServerFrame::Receipts { first, count, receipt: Receipt { id, destinations, complete: complete == 1 } })
}

/// Appends a delivery as a frame.
///
/// # Errors
/// The event or its list of names exceeds the limits. `out` is unchanged then.
pub fn encode_delivery(delivery: &Delivery, out: &mut BytesMut) -> Result<(), WireError> {
    encode_named_delivery(delivery.id, &delivery.event, &delivery.subscriptions, out)
}

/// As [`encode_delivery`], from borrowed parts.
///
/// # Errors
/// As [`encode_delivery`].
pub fn encode_named_delivery(
    id: EventId,
    event: &[u8],
    names: &[Arc<str>],
    out: &mut BytesMut,
) -> Result<(), WireError> {
    put_frame(out, Kind::Delivery, |out| put_delivery(id, event, names, out))
}

#[inline(always)]
fn put_delivery(id: EventId, event: &[u8], names: &[Arc<str>], out: &mut BytesMut) -> Result<(), WireError> {
    let kind = Kind::Delivery;
    put_event_id(out, id);
    let start = out.len();
    put_varint(out, names.len() as u64);
    for name in names {
        check_text(kind, "name", name)?;
        put_varint(out, name.len() as u64);
        out.put_slice(name.as_bytes());
    }
    check_names(out.len() - start)?;
    check_event(kind, event)?;
    out.put_slice(event);
    Ok(())
}

fn read_delivery(kind: Kind, mut reader: Reader, names: &mut Names) -> Result<Delivery, WireError> {
    let id = read_event_id(&mut reader)?;
    let subscriptions = names.read(&mut reader)?;
    Ok(Delivery { id, event: read_event_bytes(kind, reader)?, subscriptions })
}
