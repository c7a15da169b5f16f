//! Errors in a scenario, worded for its author.

use std::path::PathBuf;

/// An error in a scenario.
#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    /// The file cannot be read.
    #[error("{0}")]
    Read(std::io::Error),
    /// The file is not a valid scenario.
    #[error("{}", with_suggestion(.0))]
    Syntax(#[from] toml::de::Error),
    /// There are no core brokers, or too many.
    #[error("the number of core brokers must be between 1 and {limit}, but is {brokers}")]
    Brokers {
        /// The requested number.
        brokers: usize,
        /// The maximum.
        limit: usize,
    },
    /// The number of names differs from the number of brokers.
    #[error("the topology lists {names} names for {brokers} brokers")]
    Names {
        /// The number of names.
        names: usize,
        /// The number of brokers.
        brokers: usize,
    },
    /// A name occurs twice.
    #[error("the name '{name}' is used twice")]
    NameTwice {
        /// The name.
        name: String,
    },
    /// No broker has this name.
    #[error("there is no broker '{name}'")]
    UnknownBroker {
        /// The name.
        name: String,
    },
    /// No client has this name.
    #[error("there is no client '{name}'")]
    UnknownClient {
        /// The name.
        name: String,
    },
    /// A step publishes, but the scenario has no clients.
    #[error("there is no client to publish")]
    NoClients,
    /// There is no link between two brokers.
    #[error("there is no link between '{from}' and '{to}'")]
    UnknownLink {
        /// One end.
        from: String,
        /// The other end.
        to: String,
    },
    /// A link connects a broker to itself. Use `links.self_dials` to make brokers dial themselves.
    #[error("a link cannot connect '{name}' to itself")]
    LinkToItself {
        /// The broker.
        name: String,
    },
    /// A link has two conflicting definitions.
    #[error("the link between '{from}' and '{to}' is defined twice with different properties")]
    LinkTwice {
        /// One end.
        from: String,
        /// The other end.
        to: String,
    },
    /// A value is invalid.
    #[error("{what}")]
    Value {
        /// The value, and the valid alternatives.
        what: String,
    },
    /// Another error, with its line in the file.
    #[error("line {line}: {error}")]
    At {
        /// The line, from 1.
        line: usize,
        /// The error.
        error: Box<ScenarioError>,
    },
    /// A filter is invalid.
    #[error("{0}")]
    Filter(String),
    /// An event is invalid.
    #[error("{0}")]
    Event(String),
    /// A file of events cannot be read.
    #[error("{}: {}{reason}", path.display(), if *line == 0 { String::new() } else { format!("line {line}: ") })]
    Events {
        /// The file.
        path: PathBuf,
        /// The line, or 0 if the file cannot be opened.
        line: usize,
        /// The cause.
        reason: String,
    },
}

impl ScenarioError {
    pub(crate) fn value(what: impl Into<String>) -> ScenarioError {
        ScenarioError::Value { what: what.into() }
    }

    /// The error for a text that its reader has not seen.
    pub(crate) fn without_line(self) -> ScenarioError {
        match self {
            ScenarioError::At { error, .. } => *error,
            error => error,
        }
    }
}

/// The least Jaro-Winkler similarity of a suggested name.
const MIN_SIMILARITY: f64 = 0.85;

/// The text of an error. For an unknown field, a similar name replaces the list of all.
fn with_suggestion(error: &toml::de::Error) -> String {
    let text = error.to_string();
    let unknown = error.message().strip_prefix("unknown field `").and_then(|rest| rest.rsplit_once("`, expected "));
    let Some((name, listed)) = unknown else { return text };
    let scored = listed.split('`').skip(1).step_by(2).map(|it| (strsim::jaro_winkler(it, &name.to_lowercase()), it));
    match scored.max_by(|a, b| a.0.total_cmp(&b.0)) {
        Some((similarity, known)) if similarity >= MIN_SIMILARITY => {
            text.replace(error.message(), &format!("unknown field `{name}`; did you mean `{known}`?"))
        }
        _ => text,
    }
}

/// Returns [`ScenarioError::Value`] with a message unless a condition holds.
pub(crate) fn ensure(is_valid: bool, what: impl Into<String>) -> Result<(), ScenarioError> {
    if is_valid { Ok(()) } else { Err(ScenarioError::value(what)) }
}
