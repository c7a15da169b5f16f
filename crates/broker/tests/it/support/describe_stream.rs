//! The text of stream messages in transcripts. It reads their bytes without the broker's decoder, so a transcript also
//! notices a change of the encoding.

use bytes::{Buf, Bytes};
use enroute_broker::*;
use enroute_filter::{Event, Limits};
use enroute_types::*;

const PACKED: [u8; 2] = [128, 129];
const DURABLE_FLAG: u8 = 16;
const NAMED_FLAG: u8 = 32;
const BOOKMARK_BIT: u64 = 1 << 49;
const RELAY_BIT: u64 = 1 << 63;
const NOWHERE: Position = Position { incarnation: 0, number: 0 };

/// The unread part of a message.
struct Reader<'a> {
    rest: Bytes,
    is_packed: bool,
    name: &'a dyn Fn(BrokerId) -> String,
}

/// Describes a frame with a stream message. Returns `None` for other frames, and for the signals of pacing, the roster
/// and statements.
pub(super) fn describe_stream_frame(frame: &EventFrame, name: &dyn Fn(BrokerId) -> String) -> Option<String> {
    let mut rest = frame.event.clone().split_off(is_control(&frame.event).then_some(1)?);
    let is_packed = PACKED.contains(&rest[0]);
    rest.advance(usize::from(is_packed));
    let kind = rest.get_u8();
    let named = (kind & NAMED_FLAG != 0).then(|| BrokerId(rest.get_u64_le()));
    let text = Reader { rest, is_packed, name }.message(kind & !(DURABLE_FLAG | NAMED_FLAG), frame.id)?;
    let stream = if kind & DURABLE_FLAG == 0 { "reliable" } else { "durable" };
    Some(format!("[{stream}{}] {text}", named.map_or(String::new(), |id| format!(", {}", name(id)))))
}

pub(super) fn position(at: Position) -> String {
    format!("{}.{}", at.incarnation, at.number)
}

/// A position with its source, or a bookmark with its hub.
pub(super) fn place(source: BrokerId, at: Position, name: &dyn Fn(BrokerId) -> String) -> String {
    match at.incarnation ^ BOOKMARK_BIT {
        incarnation if incarnation < BOOKMARK_BIT => {
            format!("bookmark {}/{}", name(BrokerId(!source.0)), position(Position { incarnation, ..at }))
        }
        _ => format!("{}/{}", name(source), position(at)),
    }
}

pub(super) fn content(event: &Bytes) -> String {
    Event::from_bytes(event.clone(), &Limits::default())
        .map_or(String::new(), |event| format!(" with x = {}", super::int(&event, "x")))
}

impl Reader<'_> {
    fn number(&mut self) -> u64 {
        if !self.is_packed {
            return self.rest.get_u64_le();
        }
        let length = 1 + self.rest.iter().position(|byte| *byte < 0x80).expect("a whole number");
        self.rest.split_to(length).iter().rfold(0, |number, byte| number << 7 | u64::from(byte & 0x7f))
    }

    fn position(&mut self) -> Position {
        Position { incarnation: self.number(), number: self.number() }
    }

    fn text(&mut self) -> String {
        position(self.position())
    }

    /// The id of a prompt, without the bits that count a leaf's offers.
    fn prompt(prompt: Position) -> String {
        position(Position { number: prompt.number % (1 << 16), ..prompt })
    }

    fn feed(&mut self) -> String {
        let Position { number, .. } = self.position();
        format!("{} {}", if number & RELAY_BIT == 0 { "feed" } else { "relay" }, number as u32)
    }

    fn message(&mut self, kind: u8, id: EventId) -> Option<String> {
        let subject = place(id.origin, id.into(), self.name);
        Some(match kind {
            0 => match self.position() {
                NOWHERE => self.signal()?,
                prompt => format!("prompt {}", Reader::prompt(prompt)),
            },
            1 => {
                let prompt = Reader::prompt(self.position());
                format!("fetch {} after {}, for prompt {prompt}", self.text(), self.text())
            }
            2 => match self.position() {
                NOWHERE => format!("copy of {subject}{}", content(&self.rest)),
                previous => format!("live {subject} after {}{}", position(previous), content(&self.rest)),
            },
            3..7 => format!("response {}", self.response(kind - 3)),
            7 => format!("ack {}", self.text()),
            8 => match (self.text(), self.position()) {
                (fetch, Position { incarnation: u64::MAX, .. }) => format!("barrier {fetch}"),
                (fetch, after) => format!("filtered fetch {fetch} after {}", position(after)),
            },
            9..13 => format!("filtered response {}", self.response(kind - 9)),
            13 => format!("offer of {} up to {}", (self.name)(id.origin), [self.text(), self.text()][1]),
            14 => "proxy ended".into(),
            72 | 75 => format!("request for {} after [{}]", self.feed(), self.positions()),
            73 | 78 => {
                let (feed, number, micros) = (self.feed(), self.number(), self.number());
                let item = match (Position::from(id), content(&self.rest)) {
                    (NOWHERE, _) => format!("mark of {}", (self.name)(id.origin)),
                    (_, event) if !event.is_empty() => format!("event {subject}{event}"),
                    _ if micros == 1 => format!("dispensable position {subject}"),
                    _ => format!("position {subject}"),
                };
                format!("{feed}, message {number}: {item}{}", if kind == 78 { ", also the copy" } else { "" })
            }
            74 => {
                let (feed, after) = (self.feed(), self.text());
                format!("{feed}, message {}: gap after {after} until {subject}", self.number())
            }
            76 => format!("ack of {} up to message {}", self.feed(), self.number()),
            77 => {
                let (feed, number) = (self.feed(), self.number());
                format!("{feed}, message {number}: {}", if self.number() == 0 { "started" } else { "caught up" })
            }
            _ => return None,
        })
    }

    /// The positions of a request for a feed, a relay or an audit.
    fn positions(&mut self) -> String {
        let (_since, count) = (self.number(), self.number() as u32);
        let all = (0..count).map(|_| place(BrokerId(self.number()), self.position(), self.name));
        all.collect::<Vec<_>>().join(", ")
    }

    fn response(&mut self, status: u8) -> String {
        let (fetch, previous, mut at, _age) = (self.text(), self.position(), self.position(), self.number());
        if self.is_packed {
            at.incarnation = at.incarnation.wrapping_add(previous.incarnation);
            at.number = at.number.wrapping_add(previous.number);
        }
        let step = format!("{} to {}", position(previous), position(at));
        match status {
            _ if previous.incarnation == u64::MAX => format!("{fetch}: the barrier is passed"),
            0 if fetch == "0.0" => format!("{fetch}: the events up to {} have waited", position(at)),
            0 if at == NOWHERE => format!("{fetch}: downtime"),
            0 => format!("{fetch}: {step}{}", content(&self.rest)),
            1 => format!("{fetch}: {step}{}, has more", content(&self.rest)),
            2 => format!("{fetch}: {step}{}, caught up", content(&self.rest)),
            _ => format!("{fetch}: {step}, gap"),
        }
    }

    fn signal(&mut self) -> Option<String> {
        Some(match self.number() {
            kind @ 3..=6 => {
                let verb = ["query", "end", "cancellation", "credit"][kind as usize - 3];
                let request = ["fetch", "filtered fetch", "relay"][self.number() as usize];
                format!("{verb} of {request} {}", self.text())
            }
            8 => format!("audit {} after [{}]", self.text(), self.positions()),
            9 | 18 => {
                let source = (self.name)(BrokerId(self.number()));
                format!("missed events of {source} after {} until {}", self.text(), self.text())
            }
            10 => format!("end of audit {}", self.text()),
            11 => "standby".into(),
            12 => {
                let (_reader, length, _prompt, at) = (self.number(), self.number(), self.position(), self.text());
                let trail: Vec<String> = (0..length).map(|_| self.text()).collect();
                format!("trail [{}] at {at}", trail.join(", "))
            }
            13 => match (self.number(), self.position(), self.text(), self.position()) {
                (.., at, NOWHERE) => format!("verdict: {at} is valid"),
                (.., at, resume) => format!("verdict: leave {at}, and continue after {}", position(resume)),
            },
            19 => {
                let _offer = self.position();
                format!("question whether {} is stored", self.text())
            }
            20 => {
                let _offer = self.position();
                format!("stored up to {}", self.text())
            }
            40 => format!("inquiry about {}", (self.name)(BrokerId(self.number()))),
            41 => format!("outcome for {}", (self.name)(BrokerId(self.number()))),
            _ => return None,
        })
    }
}
