//! Reads events ahead on a separate thread, because reading a file or standard input blocks.

use super::numbers::Decimal;
use super::records::{Format, Record, Records};
use crate::failure::{Context, Failure};
use crate::input::Source;
use enroute_filter::{Event, JsonError, JsonEvents, JsonReader, Limits};
use std::thread;
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// A batch is sent when it reaches either limit, or when reading would block.
const TOGETHER: usize = 64;
const BYTES_TOGETHER: usize = 256 << 10;
/// The number of batches that are read ahead.
const AHEAD: usize = 16;

/// The characters of context shown on each side of an error.
const AROUND: usize = 30;

/// The output of the reader thread.
pub(super) enum Item {
    /// An event, its first line, and the numbers of dropped arrays and other dropped values.
    Event { line: u64, event: Event, arrays: u64, left_out: u64 },
    /// A value was dropped or altered. A warning without a line applies to the whole input.
    Odd { line: Option<u64>, message: String },
    /// A record that is not a valid event.
    Bad { line: u64, message: String },
    /// The input has no records. Carries the explanation.
    Nothing(String),
    /// A fatal error, which ends the input.
    Failed(Failure),
}

/// The options that control how records become events.
pub(super) struct Manner {
    pub(super) format: Option<Format>,
    pub(super) decimal: Option<Decimal>,
    pub(super) reader: JsonReader,
    /// Whether the text of an event becomes its payload.
    pub(super) payload: bool,
}

/// The items of a file or of standard input, in order.
pub(super) struct Feed {
    items: Receiver<Vec<Item>>,
    /// The rest of the current batch.
    here: std::vec::IntoIter<Item>,
}

impl Feed {
    /// Starts reading.
    pub(super) fn start(source: Source, manner: Manner) -> Result<Feed, Failure> {
        let (sender, items) = channel(AHEAD);
        // The thread is not joined, because it may be blocked on input for ever.
        let spawned = thread::Builder::new().name("input".to_owned()).spawn(move || {
            let mut batch = Batch { items: Vec::new(), bytes: 0, sender };
            if let Err(failure) = read(source, manner, &mut batch) {
                batch.items.push(Item::Failed(failure));
            }
            batch.hand_over();
        });
        spawned.context("cannot start a thread")?;
        Ok(Feed { items, here: Vec::new().into_iter() })
    }

    /// Returns the next item, or `None` at the end of the input. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Item> {
        if self.here.len() == 0 {
            self.here = self.items.recv().await?.into_iter();
        }
        self.here.next()
    }

    /// Returns the next item of the current batch.
    pub(super) fn next_here(&mut self) -> Option<Item> {
        self.here.next()
    }
}

/// Items that are sent through the channel together.
struct Batch {
    items: Vec<Item>,
    bytes: usize,
    sender: Sender<Vec<Item>>,
}

impl Batch {
    fn hand_over(&mut self) {
        if !self.items.is_empty() {
            self.bytes = 0;
            // Sending fails only if the command has ended.
            let _ = self.sender.blocking_send(std::mem::take(&mut self.items));
        }
    }
}

/// Reads the whole input, and flushes the batch before blocking.
fn read(mut source: Source, manner: Manner, batch: &mut Batch) -> Result<(), Failure> {
    let mut records = Records::begin(&mut source, manner.format, manner.decimal)?;
    let mut events = JsonEvents::new(manner.reader);
    let mut is_empty = true;
    while !batch.sender.is_closed() {
        let record = records.next(&mut || batch.hand_over()).context("cannot read the rest of the input")?;
        let Some(record) = record else { break };
        is_empty = false;
        let item = event_of(record, &mut events, manner.payload, batch);
        batch.items.push(item.unwrap_or_else(|(line, message)| Item::Bad { line, message }));
        if batch.items.len() >= TOGETHER || batch.bytes >= BYTES_TOGETHER {
            batch.hand_over();
        }
    }
    if is_empty {
        batch.items.push(Item::Nothing(records.why_empty()));
        return Ok(());
    }
    let unread = events.unread_times();
    batch.items.extend(unread.iter().map(|warning| Item::Odd { line: None, message: warning.to_string() }));
    Ok(())
}

/// Converts a record to an event, and adds its warnings to the batch. An error has a line number and a message.
fn event_of(
    record: Record<'_>,
    events: &mut JsonEvents,
    payload: bool,
    batch: &mut Batch,
) -> Result<Item, (u64, String)> {
    let line = record.line;
    let odd = |(line, message)| Item::Odd { line: Some(line), message };
    batch.items.extend(record.warnings.iter().cloned().map(odd));
    let json = record.json.clone().map_err(|error| (line, error))?;
    let read = events.read(json).map_err(|error| complaint(&error, &record))?;
    batch.items.extend(read.warnings.iter().map(|warning| odd((line, warning.to_string()))));
    let event = match payload {
        true => {
            read.event.with_payload(record.original, &Limits::default()).map_err(|error| (line, error.to_string()))?
        }
        false => read.event,
    };
    batch.bytes += event.as_bytes().len();
    Ok(Item::Event { line, event, arrays: read.arrays as u64, left_out: read.left_out as u64 })
}

/// Returns the line number and the message for an invalid record, with an excerpt. The position in `error` is relative
/// to the start of the record.
fn complaint(error: &JsonError, record: &Record<'_>) -> (u64, String) {
    let message = error.to_string();
    let JsonError::Syntax(syntax) = error else { return (record.line, message) };
    let (line, column) = (syntax.line(), syntax.column());
    let Some(what) = message.strip_suffix(&format!(" at line {line} column {column}")) else {
        // The user never sees the JSON form of a table row, so do not mention it.
        let is_row = record.json.as_ref().is_ok_and(|json| json.trim().as_bytes() != record.original.trim_ascii());
        return (record.line, if is_row { syntax.to_string() } else { message });
    };
    let text = record.json.as_ref().ok().and_then(|json| json.lines().nth(line.saturating_sub(1)));
    let place = text.map_or(String::new(), |text| place(text, column));
    let line = record.line + (line as u64).saturating_sub(1);
    match column {
        // Column 0 means the end of the previous line.
        0 if line > record.line => (line - 1, what.to_owned()),
        _ if line == record.line => (line, format!("{what} at column {}{place}", record.column + column)),
        _ => (line, format!("{what} at column {column}{place}")),
    }
}

/// Returns the text around a column (in bytes, from 1), and a second line with a caret.
fn place(line: &str, column: usize) -> String {
    let (before, behind) = line.split_at(line.floor_char_boundary(column.saturating_sub(1)));
    let start = before.char_indices().rev().nth(AROUND - 1).map_or(0, |(at, _)| at);
    let end = behind.char_indices().nth(AROUND).map_or(behind.len(), |(at, _)| at);
    let blanks: String = before[start..].chars().map(|shown| if shown == '\t' { '\t' } else { ' ' }).collect();
    format!("\n  {}{}\n  {blanks}^", &before[start..], &behind[..end])
}
