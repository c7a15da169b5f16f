//! Command errors, their messages and their exit codes.

use std::error::Error;
use std::fmt::Write as _;
use std::io;
use std::process::ExitCode;

const FAILED: u8 = 1;
const USAGE: u8 = 2;
const NO_RESPONDERS: u8 = 3;
/// The code that a shell reports for a process killed by SIGINT.
const INTERRUPTED: u8 = 130;

/// The reason why a command did not complete.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The reader of the output has exited, as `head` does. This counts as success.
    BrokenPipe,
    /// A signal arrived before the work was done.
    Interrupted,
    /// No subscription matches the request.
    NoResponders,
    /// The error has already been printed.
    Reported,
    /// An error to print.
    Problem(Box<Problem>),
}

/// The parts of an error message.
#[derive(Debug, Default)]
pub(crate) struct Problem {
    /// A one-line summary.
    what: String,
    /// Lines that are shown verbatim, such as a source line and a caret.
    excerpt: String,
    /// The chain of causes, outermost first.
    causes: Vec<String>,
    hint: Option<String>,
    /// Whether this is a usage error.
    usage: bool,
}

impl Failure {
    /// Creates a failure with a one-line message.
    pub(crate) fn new(what: impl Into<String>) -> Failure {
        Failure::Problem(Box::new(Problem { what: what.into(), ..Problem::default() }))
    }

    /// Creates a usage error.
    pub(crate) fn usage(what: impl Into<String>) -> Failure {
        Failure::Problem(Box::new(Problem { what: what.into(), usage: true, ..Problem::default() }))
    }

    /// Adds an error and its sources as the causes.
    #[must_use]
    pub(crate) fn because(mut self, error: &dyn Error) -> Failure {
        if let Failure::Problem(problem) = &mut self {
            let mut next = Some(error);
            while let Some(error) = next {
                let text = error.to_string();
                // Many errors repeat their source in their own text.
                if !problem.causes.last().is_some_and(|last| last.contains(&text)) {
                    problem.causes.push(text);
                }
                next = error.source();
            }
        }
        self
    }

    /// Adds lines to show verbatim.
    #[must_use]
    pub(crate) fn showing(mut self, excerpt: impl Into<String>) -> Failure {
        if let Failure::Problem(problem) = &mut self {
            problem.excerpt = excerpt.into();
        }
        self
    }

    /// Adds a suggested remedy.
    #[must_use]
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Failure {
        if let Failure::Problem(problem) = &mut self {
            problem.hint = Some(hint.into());
        }
        self
    }

    /// Returns the message, for a log.
    pub(crate) fn text(&self) -> String {
        match self {
            Failure::Problem(problem) => problem.render().trim_end().to_owned(),
            other => format!("{other:?}"),
        }
    }

    /// A failure to write to standard output.
    pub(crate) fn output(error: &io::Error) -> Failure {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Failure::BrokenPipe,
            _ => Failure::new("cannot write to standard output").because(error),
        }
    }

    /// Returns the message for standard error, if there is one.
    pub(crate) fn message(&self) -> Option<String> {
        match self {
            Failure::BrokenPipe | Failure::Interrupted | Failure::Reported => None,
            Failure::NoResponders => Some("no responders: no subscription matches this request".to_owned()),
            Failure::Problem(_) => Some(self.text()),
        }
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            Failure::BrokenPipe => ExitCode::SUCCESS,
            Failure::Interrupted => ExitCode::from(INTERRUPTED),
            Failure::NoResponders => ExitCode::from(NO_RESPONDERS),
            Failure::Problem(problem) if problem.usage => ExitCode::from(USAGE),
            Failure::Problem(_) | Failure::Reported => ExitCode::from(FAILED),
        }
    }
}

/// Converts the error of a `Result` to a [`Failure`].
pub(crate) trait Context<T> {
    /// Uses `what` as the message, and the error as its cause.
    fn context(self, what: impl Into<String>) -> Result<T, Failure>;
}

impl<T, E: Error> Context<T> for Result<T, E> {
    fn context(self, what: impl Into<String>) -> Result<T, Failure> {
        self.map_err(|error| Failure::new(what).because(&error))
    }
}

impl Problem {
    fn render(&self) -> String {
        let mut text = format!("error: {}\n", self.what);
        for line in self.excerpt.lines() {
            let _ = writeln!(text, "{line}");
        }
        for cause in &self.causes {
            let _ = writeln!(text, "  cause: {cause}");
        }
        if let Some(hint) = &self.hint {
            let _ = writeln!(text, "  hint: {hint}");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_names_its_causes_once_and_then_the_hint() {
        let error = io::Error::other(io::Error::new(io::ErrorKind::NotFound, "no such file"));
        let Failure::Problem(problem) = Failure::new("cannot read x").because(&error).hint("create it") else {
            panic!()
        };
        assert_eq!(problem.render(), "error: cannot read x\n  cause: no such file\n  hint: create it\n");
    }
}
