//! The names of the steps, and which of `run`, `later`, `real` and `do` accept each.

use crate::ScenarioError;
use crate::scenario::Step;
use Runner::{Do, Later, Real, Run};
use serde::de::value::MapDeserializer;
use serde::{Deserialize, de};
use std::fmt;
use std::sync::LazyLock;

/// Something that carries out steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Runner {
    /// The simulator.
    Run,
    /// The step `later`. With real brokers, `Real` must accept the scheduled step too.
    Later,
    /// `netsim real`.
    Real,
    /// `netsim do`.
    Do,
}

/// The runners of each step. Only `run` accepts the variants of [`Step`] that are not listed. The steps without `Run`
/// are the faults of the package `enroute-real`, which defines their fields.
const TABLE: [(&[Runner], &[&str]); 7] = [
    (
        &[Run, Later, Real, Do],
        &["cut", "heal", "heal-all", "partition", "slow", "stall", "crash", "stop", "restart", "restart-all"],
    ),
    (&[Run, Later, Real], &["flap"]),
    (&[Run, Later], &["dial-again", "fill-disk", "fail-disk", "lie", "suspend", "fail-over", "set-clock"]),
    (&[Run, Real, Do], &["settle"]),
    (
        &[Run, Real],
        &[
            "wait",
            "later",
            "subscribe",
            "unsubscribe",
            "unsubscribe-all",
            "advertise",
            "unadvertise",
            "disconnect",
            "connect",
            "connect-all",
            "publish",
            "replay",
            "traffic",
            "expect",
            "configure",
            "choose-links",
            "set-archive",
            "set-retention",
            "subscribe-durably",
            "acknowledge",
        ],
    ),
    (&[Real, Do], &["freeze", "thaw"]),
    (&[Real], &["silence", "silence-clients", "log", "disk", "clock", "random-faults"]),
];

/// The most edits between an unknown name and the step that its error suggests.
const MAX_TYPOS: usize = 2;

impl Runner {
    /// The runners that accept a step. An unknown name has none.
    pub fn of_step(name: &str) -> &'static [Runner] {
        match TABLE.iter().find(|(_, names)| names.contains(&name)) {
            Some((runners, _)) => runners,
            None if VARIANTS.contains(&name) => &[Run],
            None => &[],
        }
    }

    /// Whether it accepts the step of this name.
    pub fn accepts(self, name: &str) -> bool {
        Runner::of_step(name).contains(&self)
    }

    /// The names of the steps that it accepts, in alphabetical order.
    pub fn steps(self) -> Vec<&'static str> {
        let mut names: Vec<&str> = all_names().filter(|name| self.accepts(name)).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Checks that it accepts the step of this name.
    ///
    /// # Errors
    /// One line with the runners that do accept the step, or with a similar name if there is no such step.
    pub fn check(self, name: &str) -> Result<(), ScenarioError> {
        let runners = Runner::of_step(name);
        if runners.contains(&self) {
            return Ok(());
        }
        if self == Later && runners.contains(&Run) {
            let reason = "which is not a fault or repair that can begin while other steps run";
            return Err(ScenarioError::value(format!("{self} does not accept the step `{name}`, {reason}")));
        }
        let others: Vec<String> = runners.iter().map(Runner::to_string).collect();
        let others = match &others[..] {
            [] => return Err(unknown(name)),
            [only] => only.clone(),
            [first @ .., last] => format!("{} and {last}", first.join(", ")),
        };
        Err(ScenarioError::value(format!("{self} does not accept the step `{name}`, which works only with {others}")))
    }
}

impl fmt::Display for Runner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Run => "`run`",
            Later => "`later`",
            Real => "`real`",
            Do => "`do`",
        })
    }
}

fn unknown(name: &str) -> ScenarioError {
    let distances = all_names().map(|known| (strsim::damerau_levenshtein(known, name), known));
    let hint = match distances.min().filter(|(distance, _)| *distance <= MAX_TYPOS) {
        Some((_, similar)) => format!("did you mean `{similar}`?"),
        None => "netsim's README lists the steps".to_owned(),
    };
    ScenarioError::value(format!("there is no step `{}`; {hint}", name.escape_debug()))
}

/// The name of each step, at least once.
fn all_names() -> impl Iterator<Item = &'static str> {
    TABLE.iter().flat_map(|(_, names)| *names).chain(*VARIANTS).copied()
}

/// The names of the variants of [`Step`].
static VARIANTS: LazyLock<&[&str]> = LazyLock::new(variant_names::<Step>);

/// The names that an enum accepts in the field `do`. Serde reveals them only to the error for an unknown one.
pub fn variant_names<T: for<'de> Deserialize<'de>>() -> &'static [&'static str] {
    let nameless = MapDeserializer::<_, Expected>::new([("do", "")].into_iter());
    T::deserialize(nameless).err().map_or(&[], |Expected(names)| names)
}

/// An error that keeps only the expected variants.
#[derive(Debug, thiserror::Error)]
#[error("expected one of {0:?}")]
struct Expected(&'static [&'static str]);

impl de::Error for Expected {
    fn custom<T: fmt::Display>(_: T) -> Expected {
        Expected(&[])
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Expected {
        Expected(expected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_accepts_exactly_the_variants_of_a_step() {
        let mut variants = VARIANTS.to_vec();
        variants.sort_unstable();
        assert_eq!(Run.steps(), variants);
        assert!(Run.accepts("expect-tombstones"));
    }

    #[test]
    fn the_reference_has_the_table() {
        let mut table = String::from("| Steps | `run` | `later` | `real` | `do` |\n| --- | --- | --- | --- | --- |\n");
        for (runners, names) in TABLE {
            let cells = [Run, Later, Real, Do].map(|runner| if runners.contains(&runner) { "yes" } else { "no" });
            table += &format!("| `{}` | {} |\n", names.join("`, `"), cells.join(" | "));
        }
        table += "| all others | yes | no | no | no |\n\n";
        let reference = include_str!("../../README.md").replace("\r\n", "\n");
        assert_eq!(reference.matches(&table).count(), 1, "README.md must have this table:\n{table}");
    }

    #[test]
    fn a_refusal_names_the_runners_of_the_step() {
        let refusal = |runner: Runner, name| runner.check(name).unwrap_err().to_string();
        assert_eq!(refusal(Do, "chaos"), "`do` does not accept the step `chaos`, which works only with `run`");
        assert!(refusal(Do, "flap").ends_with("which works only with `run`, `later` and `real`"));
        assert!(refusal(Later, "sleep").ends_with("is not a fault or repair that can begin while other steps run"));
        assert_eq!(refusal(Run, "carsh"), "there is no step `carsh`; did you mean `crash`?");
        assert_eq!(refusal(Real, "a\nbcdef"), "there is no step `a\\nbcdef`; netsim's README lists the steps");
    }
}
