//! Reads events ahead on a separate thread, because reading a file or standard input blocks.

use super::messages::{Messages, Topic};
use crate::failure::{Context, Failure};
use crate::input::Lines;
use enroute_client::conversion::payload::Converted;
use enroute_client::conversion::topics::{NO_LEVELS, lacks_levels};
use enroute_filter::{Event, JsonError, JsonEvents, JsonReader, Limit};
use enroute_input::files::{EACH_HINT, Record, RecordOptions, Records, Source};
use std::thread;
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// A batch is sent when it reaches either limit, or when reading may block. Each batch costs a thread wake-up.
const BATCH_ITEMS: usize = 512;
const BATCH_BYTES: usize = 256 << 10;
/// The number of batches that are read ahead.
const READ_AHEAD_BATCHES: usize = 4;

/// The characters of context shown on each side of an error.
const EXCERPT_CHARS: usize = 30;

/// The output of the reader thread.
pub(super) enum Item {
    /// An event and its first line.
    Event { line: u64, event: Event },
    /// A guess, or a value that filters do not see as written. A warning without a line applies to the whole input.
    Warning { line: Option<u64>, message: String },
    /// A record that is not a valid event.
    Invalid { line: u64, message: String },
    /// The input has no records. Carries the explanation.
    Empty(String),
    /// A fatal error, which ends the input.
    Failed(Failure),
}

/// The options that control how records become events.
pub(super) struct ReadOptions {
    pub(super) records: RecordOptions,
    pub(super) reader: JsonReader,
    /// Whether the text of an event becomes its payload.
    pub(super) payload: bool,
    pub(super) document: bool,
    pub(super) topic: Option<Topic>,
}

/// The items of a file or of standard input, in order.
pub(super) struct Feed {
    items: Receiver<Vec<Item>>,
    /// The rest of the current batch.
    batch: std::vec::IntoIter<Item>,
}

impl Feed {
    /// Starts reading.
    pub(super) fn start(source: Source, read_options: ReadOptions) -> Result<Feed, Failure> {
        let (sender, items) = channel(READ_AHEAD_BATCHES);
        // The thread is not joined, because it may be blocked on input for ever.
        let spawned = thread::Builder::new().name("input".to_owned()).spawn(move || {
            let mut batch = Batch { items: Vec::new(), bytes: 0, sender };
            if let Err(failure) = read(source, read_options, &mut batch) {
                batch.items.push(Item::Failed(failure));
            }
            batch.flush();
        });
        spawned.context("cannot start a thread")?;
        Ok(Feed { items, batch: Vec::new().into_iter() })
    }

    /// Returns the next item, or `None` at the end of the input. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Item> {
        if self.batch.len() == 0 {
            self.batch = self.items.recv().await?.into_iter();
        }
        self.batch.next()
    }

    /// Returns the next item of the current batch.
    pub(super) fn try_next(&mut self) -> Option<Item> {
        self.batch.next()
    }
}

/// Items that are sent through the channel together.
struct Batch {
    items: Vec<Item>,
    bytes: usize,
    sender: Sender<Vec<Item>>,
}

impl Batch {
    fn push(&mut self, item: Result<Item, (u64, String)>) {
        self.items.push(item.unwrap_or_else(|(line, message)| Item::Invalid { line, message }));
        if self.items.len() >= BATCH_ITEMS || self.bytes >= BATCH_BYTES {
            self.flush();
        }
    }

    fn flush(&mut self) {
        if !self.items.is_empty() {
            self.bytes = 0;
            let next = Vec::with_capacity(self.items.len());
            // Sending fails only if the command has ended.
            let _ = self.sender.blocking_send(std::mem::replace(&mut self.items, next));
        }
    }
}

/// Reads the whole input, and flushes the batch before it waits for a pipe.
fn read(mut source: Source, read_options: ReadOptions, batch: &mut Batch) -> Result<(), Failure> {
    if let Some(topic) = read_options.topic.as_ref().filter(|topic| topic.reads_lines) {
        return read_messages(source, topic, read_options.reader.strict, batch);
    }
    let mut records = Records::begin(&mut source, &read_options.records)?;
    let mut events = JsonEvents::new(read_options.reader.clone());
    let mut is_empty = true;
    let mut has_topic_warning = false;
    let is_file = source.is_file();
    while !batch.sender.is_closed() {
        let mut before_wait = || {
            if !is_file {
                batch.flush();
            }
        };
        let record = records.next(&mut before_wait).context("cannot read the rest of the input")?;
        let Some(record) = record else { break };
        is_empty = false;
        let item = to_event(record, &mut events, &read_options, batch);
        if let Ok(Item::Event { line, event }) = &item
            && !has_topic_warning
            && lacks_levels(event)
        {
            has_topic_warning = true;
            let message = format!("line {line}: {NO_LEVELS}; use --topic, which sets both");
            batch.items.push(Item::Warning { line: None, message });
        }
        batch.push(item);
    }
    if is_empty {
        batch.items.push(Item::Empty(records.empty_reason()));
        return Ok(());
    }
    let unread = events.unread_times();
    batch.items.extend(unread.iter().map(|warning| Item::Warning { line: None, message: warning.to_string() }));
    Ok(())
}

/// As [`read`], for an input whose lines are the payloads of a topic.
fn read_messages(mut source: Source, topic: &Topic, strict: bool, batch: &mut Batch) -> Result<(), Failure> {
    let mut lines = Lines::of(source.text()?);
    let mut messages = Messages::default();
    let mut is_empty = true;
    while !batch.sender.is_closed() {
        if !lines.is_ready() {
            batch.flush();
        }
        let Some(line) = lines.next().context("cannot read the rest of the input")? else { break };
        for (line, text) in messages.push(line.number, line.text) {
            is_empty = false;
            let item = text.and_then(|text| to_message(line, text, topic, strict, batch));
            batch.push(item.map_err(|error| (line, error)));
        }
    }
    match messages.take_unfinished() {
        Some(error) => batch.push(Err(error)),
        None if is_empty => batch.items.push(Item::Empty("the input is empty".to_owned())),
        None => {}
    }
    Ok(())
}

/// Converts a payload to a message, and adds its warning to the batch.
fn to_message(line: u64, text: String, topic: &Topic, strict: bool, batch: &mut Batch) -> Result<Item, String> {
    let Converted { event, warning } = topic.message(text)?;
    match warning {
        Some(message) if strict => return Err(message),
        Some(message) => batch.items.push(Item::Warning { line: Some(line), message }),
        None => {}
    }
    batch.bytes += event.as_bytes().len();
    Ok(Item::Event { line, event })
}

/// Converts a record to an event, and adds its warnings to the batch. An error has a line number and a message.
fn to_event(
    record: Record<'_>,
    events: &mut JsonEvents,
    read_options: &ReadOptions,
    batch: &mut Batch,
) -> Result<Item, (u64, String)> {
    let line = record.line;
    let to_warning = |(line, message)| Item::Warning { line: Some(line), message };
    batch.items.extend(record.warnings.iter().cloned().map(to_warning));
    let json = record.json.clone().map_err(|error| (line, error))?;
    if let Some(topic) = &read_options.topic {
        let strict = read_options.reader.strict;
        return to_message(line, json.trim().to_owned(), topic, strict, batch).map_err(|error| (line, error));
    }
    let read = events.read_as(json, read_options.document, read_options.payload.then_some(record.original));
    let read = read.map_err(|error| describe_error(&error, &record))?;
    batch.items.extend(read.warnings.iter().map(|warning| to_warning((line, warning.to_string()))));
    batch.bytes += read.event.as_bytes().len();
    Ok(Item::Event { line, event: read.event })
}

/// Returns the line number and the message for an invalid record, with an excerpt. The position in `error` is relative
/// to the start of the record.
fn describe_error(error: &JsonError, record: &Record<'_>) -> (u64, String) {
    let message = error.to_string();
    let syntax = match error {
        JsonError::Syntax(syntax) => syntax,
        JsonError::Limit(excess) if excess.limit == Limit::Payload => {
            return (record.line, format!("the document is too large: {message}; {EACH_HINT}"));
        }
        _ => return (record.line, message),
    };
    let (line, column) = (syntax.line(), syntax.column());
    let Some(what) = message.strip_suffix(&format!(" at line {line} column {column}")) else {
        // The user never sees the JSON form of a table row, so do not mention it.
        let is_row = record.json.as_ref().is_ok_and(|json| json.trim().as_bytes() != record.original.trim_ascii());
        return (record.line, if is_row { syntax.to_string() } else { message });
    };
    let text = record.json.as_ref().ok().and_then(|json| json.lines().nth(line.saturating_sub(1)));
    let excerpt = text.map_or(String::new(), |text| excerpt(text, column));
    let line = record.line + (line as u64).saturating_sub(1);
    match column {
        // Column 0 means the end of the previous line.
        0 if line > record.line => (line - 1, what.to_owned()),
        _ if line == record.line => (line, format!("{what} at column {}{excerpt}", record.column + column)),
        _ => (line, format!("{what} at column {column}{excerpt}")),
    }
}

/// Returns the text around a column (in bytes, from 1), and a second line with a caret.
fn excerpt(line: &str, column: usize) -> String {
    let (before, behind) = line.split_at(line.floor_char_boundary(column.saturating_sub(1)));
    let start = before.char_indices().rev().nth(EXCERPT_CHARS - 1).map_or(0, |(at, _)| at);
    let end = behind.char_indices().nth(EXCERPT_CHARS).map_or(behind.len(), |(at, _)| at);
    let blanks: String = before[start..].chars().map(|shown| if shown == '\t' { '\t' } else { ' ' }).collect();
    format!("\n  {}{}\n  {blanks}^", &before[start..], &behind[..end])
}
