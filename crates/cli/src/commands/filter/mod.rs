//! `enroute filter`: explain, evaluate, compare and convert filters without any broker.
//!
//! `eval` and `covers` print one line per input line, in order, and flush before they block on input. A program can
//! therefore drive them interactively through pipes.

mod convert;
mod covers;
mod eval;
mod explain;
mod line_protocol;

use crate::event_text::EventOptions;
use crate::failure::Failure;
use crate::filter_text::Parameters;
use clap::{Args, Subcommand};

#[derive(Subcommand)]
pub(crate) enum FilterCommand {
    /// Show a filter's canonical form, the attributes it requires, and likely mistakes
    Explain(ExplainOptions),
    /// Match filters against events, read as JSON lines {"filter":"…","event":{…}} from standard input
    ///
    /// Prints one line per input line: `{"match":true|false}` or `{"error":{"kind":…,"message":…,"span":[from,to]}}`.
    /// The span is a byte range in the filter, or null if the error is elsewhere. An invalid line does not affect the
    /// others. Events are read as `pub` reads them.
    Eval(EvalOptions),
    /// Compare pairs of filters, read as JSON lines {"f":"…","g":"…"} from standard input
    ///
    /// Prints one line per input line: `{"relation":"equal|covers|covered|overlaps|disjoint","exact":true|false}`, or
    /// an error in the format of `eval`, where "in" names the invalid filter. If the relation cannot be decided, the
    /// result is "overlaps" with "exact":false.
    Covers,
    /// Convert an AWS EventBridge event pattern to a filter
    ///
    /// As in EventBridge, a field of the pattern matches a value or any element of an array. If you know which fields
    /// are arrays, name them with --arrays: the filter is then shorter and faster. A pattern with more than about
    /// six fields needs that option.
    Convert(ConvertOptions),
}

/// See [`FilterCommand::Explain`].
#[derive(Args)]
pub(crate) struct ExplainOptions {
    /// The filter, or - to read it from standard input
    #[arg(value_name = "FILTER", allow_hyphen_values = true)]
    filter: String,
    #[command(flatten)]
    parameters: Parameters,
    /// Check the filter against a sample event: a JSON object, a file, or - for standard input
    ///
    /// Shows whether the event matches, and gives a hint for each condition that does not fit its arrays and objects.
    #[arg(long, value_name = "EVENT")]
    event: Option<String>,
    #[command(flatten)]
    reading: Option<EventOptions>,
    /// Read the event as a whole document, as `pub --document` does
    #[arg(long, requires = "event")]
    document: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// See [`FilterCommand::Eval`].
#[derive(Args)]
pub(crate) struct EvalOptions {
    #[command(flatten)]
    reading: EventOptions,
    /// Read each event as a whole document, as `pub --document` does
    #[arg(long)]
    document: bool,
}

/// See [`FilterCommand::Convert`].
#[derive(Args)]
pub(crate) struct ConvertOptions {
    /// The pattern as a JSON object, a file that contains it, or - for standard input
    #[arg(value_name = "PATTERN", default_value = "-")]
    pattern: String,
    /// Expect arrays only at these dotted paths, such as resources,detail.items, or nowhere with ''; repeatable
    #[arg(long, value_name = "PATHS", value_delimiter = ',')]
    arrays: Option<Vec<String>>,
}

pub(crate) fn run(command: FilterCommand) -> Result<(), Failure> {
    match command {
        FilterCommand::Explain(options) => explain::run(&options),
        FilterCommand::Eval(options) => eval::run(&options),
        FilterCommand::Covers => covers::run(),
        FilterCommand::Convert(options) => convert::run(&options),
    }
}
