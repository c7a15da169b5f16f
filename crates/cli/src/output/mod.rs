//! Standard output for results, and standard error for messages.

mod blocking;
mod escape;
mod event;
mod messages;
mod printer;
mod progress;
mod queue;

pub(crate) use crate::platform::reader_gone;
pub(crate) use event::{EventFormat, EventLine};
pub(crate) use messages::{finish, tell};
pub(crate) use printer::Printer;
pub(crate) use progress::Progress;

use crate::failure::Failure;
use crate::table::printable;
use blocking::BlockingWriter;
use escape::escape_controls;
use serde::Serialize;
use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal, Write};

/// Buffered standard output whose errors are [`Failure`]s. A closed pipe leads to exit code 0.
pub(crate) struct Output {
    writer: BufWriter<BlockingWriter<io::Stdout>>,
    terminal: bool,
}

impl Output {
    pub(crate) fn new() -> Output {
        let writer = BufWriter::with_capacity(64 << 10, BlockingWriter(io::stdout()));
        Output { writer, terminal: io::stdout().is_terminal() }
    }

    /// Writes a line; it may stay in the buffer.
    pub(crate) fn line(&mut self, line: impl Display) -> Result<(), Failure> {
        let written = if self.terminal {
            writeln!(self.writer, "{}", escape_controls(&line.to_string()))
        } else {
            writeln!(self.writer, "{line}")
        };
        written.map_err(|error| Failure::output(&error))
    }

    /// Writes one line of a report. Unlike data, it has its control characters escaped in a pipe too.
    pub(crate) fn text(&mut self, line: impl Display) -> Result<(), Failure> {
        self.line(printable(&line.to_string()))
    }

    /// Writes a value as one line of JSON; it may stay in the buffer.
    pub(crate) fn json(&mut self, value: &impl Serialize) -> Result<(), Failure> {
        if self.terminal {
            return self.line(serde_json::to_string(value).map_err(|error| Failure::output(&error.into()))?);
        }
        match serde_json::to_writer(&mut self.writer, value) {
            Ok(()) => self.line(""),
            Err(error) => Err(Failure::output(&error.into())),
        }
    }

    pub(crate) fn is_terminal(&self) -> bool {
        self.terminal
    }

    /// Replaces the terminal's contents with `text`.
    pub(crate) fn redraw(&mut self, text: &str) -> Result<(), Failure> {
        let lines = escape_controls(text).replace('\n', "\x1b[K\n");
        write!(self.writer, "\x1b[H{lines}\x1b[K\n\x1b[J").map_err(|error| Failure::output(&error))?;
        self.flush()
    }

    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        self.writer.flush().map_err(|error| Failure::output(&error))
    }
}

/// Prints one line to standard output and flushes it.
pub(crate) fn print(line: impl Display) -> Result<(), Failure> {
    let mut output = Output::new();
    output.line(line)?;
    output.flush()
}

/// The log's writer for standard error; see [`messages`].
pub(crate) struct Log;

impl Write for Log {
    /// Takes one whole log line. Line breaks in it are escaped, so that remote text cannot forge further lines.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = text.trim_end_matches('\n').replace('\n', "\\n");
        // On a terminal, the line contains colour codes, and the formatter has escaped the rest.
        messages::log(&if messages::is_terminal() { text } else { escape_controls(&text).into_owned() });
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Prints the message of a failure to standard error.
pub(crate) fn report(failure: &Failure) {
    if let Some(message) = failure.message() {
        tell(message);
    }
}
