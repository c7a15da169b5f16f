//! Errors and the log.

use enroute_client::{ClientError, Refusal, RejectionKind, Timestamp};
use std::error::Error;
use std::fmt::{self, Display};
use std::io::Write;
use std::time::SystemTime;

/// An error, with the remedy if one is known.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    message: String,
    hint: Option<&'static str>,
    /// Whether an operator has to act. Other failures may end by themselves.
    pub(crate) is_permanent: bool,
}

impl Failure {
    pub(crate) fn temporary(message: impl Display) -> Failure {
        Failure { message: message.to_string(), hint: None, is_permanent: false }
    }

    pub(crate) fn permanent(message: impl Display) -> Failure {
        Failure::temporary(message).permanent_if(true)
    }

    pub(crate) fn permanent_if(self, is_permanent: bool) -> Failure {
        Failure { is_permanent, ..self }
    }

    pub(crate) fn hint(self, hint: &'static str) -> Failure {
        Failure { hint: Some(hint), ..self }
    }

    /// Appends an error and its sources to the message.
    pub(crate) fn because(mut self, error: &dyn Error) -> Failure {
        for cause in std::iter::successors(Some(error), |error| (*error).source()).map(ToString::to_string) {
            // Many errors repeat their source in their own text.
            if !self.message.contains(&cause) {
                self.message = format!("{}: {cause}", self.message);
            }
        }
        self
    }

    /// Names the bridge or file that the failure concerns.
    pub(crate) fn at(self, place: impl Display) -> Failure {
        Failure { message: format!("{place}: {}", self.message), ..self }
    }

    /// Prints the failure that ends the program.
    pub(crate) fn report(&self) {
        let hint = self.hint.map(|hint| format!("\n  hint: {hint}")).unwrap_or_default();
        let _ = writeln!(std::io::stderr(), "error: {}{hint}", self.message.trim_end());
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.hint.map_or(Ok(()), |hint| write!(f, " (hint: {hint})"))
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        let is_temporary = match &error {
            ClientError::Unreachable { .. } | ClientError::Disconnected { .. } => true,
            ClientError::Refused(Refusal::ShuttingDown | Refusal::StorageFailed { .. }) => true,
            ClientError::Refused(refusal @ Refusal::Limit { .. }) => refusal.rejection().is_none_or(|rejection| {
                matches!(
                    rejection.kind,
                    RejectionKind::LogFull
                        | RejectionKind::HomeUnreachable
                        | RejectionKind::InUse
                        | RejectionKind::NotRecorded
                )
            }),
            _ => false,
        };
        let hint = error.hint().filter(|_| !matches!(error, ClientError::Disconnected { .. }));
        Failure { message: error.to_string(), hint, is_permanent: !is_temporary }
    }
}

/// Converts the error of a `Result` to a temporary [`Failure`].
pub(crate) trait Context<T> {
    fn context(self, what: impl Display) -> Result<T, Failure>;
}

impl<T, E: Error> Context<T> for Result<T, E> {
    fn context(self, what: impl Display) -> Result<T, Failure> {
        self.map_err(|error| Failure::temporary(what).because(&error))
    }
}

/// Writes one line to standard error. Control characters are escaped, because the text may come from another system.
pub(crate) fn log(place: impl Display, text: impl Display) {
    let mut line = format!("{} {place}: ", Timestamp::from(SystemTime::now()));
    for character in text.to_string().chars() {
        if character.is_control() { line.extend(character.escape_default()) } else { line.push(character) }
    }
    line.push('\n');
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Counts the messages that deserve the same warning.
#[derive(Default)]
pub(crate) struct Occurrences(u64);

impl Occurrences {
    /// Returns the warning with its count for the 1st, the 10th, the 100th message and so on.
    pub(crate) fn add(&mut self, warning: impl Display) -> Option<String> {
        self.0 += 1;
        (self.0 == 10_u64.pow(self.0.ilog10())).then(|| format!("{warning} ({} so far)", self.0))
    }
}
