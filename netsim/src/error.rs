//! What can be wrong with a scenario, in words for whoever wrote it.

use std::path::PathBuf;

/// What is wrong with a scenario.
#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    /// The file cannot be read.
    #[error("{0}")]
    Read(std::io::Error),
    /// The file is no scenario.
    #[error("{0}")]
    Syntax(#[from] toml::de::Error),
    /// No brokers, or too many.
    #[error("the number of brokers must be between 1 and {limit}, but is {brokers}")]
    Brokers {
        /// How many were asked for.
        brokers: usize,
        /// How many there may be.
        limit: usize,
    },
    /// Numbers that do not fit.
    #[error("the topology lists {names} names for {brokers} brokers")]
    Names {
        /// How many names.
        names: usize,
        /// How many brokers.
        brokers: usize,
    },
    /// A name occurs twice.
    #[error("the name '{name}' is used twice")]
    NameTwice {
        /// The name.
        name: String,
    },
    /// No broker is called so.
    #[error("there is no broker '{name}'")]
    UnknownBroker {
        /// The name.
        name: String,
    },
    /// No client is called so.
    #[error("there is no client '{name}'")]
    UnknownClient {
        /// The name.
        name: String,
    },
    /// Nobody can publish.
    #[error("there is no client to publish")]
    NoClients,
    /// No link joins the two.
    #[error("there is no link between '{from}' and '{to}'")]
    UnknownLink {
        /// One end.
        from: String,
        /// The other.
        to: String,
    },
    /// A link to itself; `links.self_dials` makes brokers dial themselves.
    #[error("a link cannot connect '{name}' to itself")]
    LinkToItself {
        /// The broker.
        name: String,
    },
    /// A link has two descriptions that differ.
    #[error("the link between '{from}' and '{to}' is defined twice with different properties")]
    LinkTwice {
        /// One end.
        from: String,
        /// The other.
        to: String,
    },
    /// A value that cannot be.
    #[error("{what}")]
    Value {
        /// Which, and what would do.
        what: String,
    },
    /// Something is wrong, and the file says where.
    #[error("line {line}: {error}")]
    At {
        /// The line, from 1.
        line: usize,
        /// What is wrong.
        error: Box<ScenarioError>,
    },
    /// A filter is wrong.
    #[error("{0}")]
    Filter(String),
    /// An event is wrong.
    #[error("{0}")]
    Event(String),
    /// A file of events cannot be read.
    #[error("{}: line {line}: {reason}", path.display())]
    Events {
        /// The file.
        path: PathBuf,
        /// The line; 0 if it cannot be opened.
        line: usize,
        /// Why.
        reason: String,
    },
}

impl ScenarioError {
    pub(crate) fn value(what: impl Into<String>) -> ScenarioError {
        ScenarioError::Value { what: what.into() }
    }
}
