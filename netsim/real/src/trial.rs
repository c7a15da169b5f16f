//! A scenario with faults that only real brokers support.
//!
//! These faults are written among the scenario's steps. The simulator does not accept them.

use crate::log::Reader;
use crate::random::RandomFaults;
use enroute_netsim::{Scenario, ScenarioError, Step, parse_with_faults, read_text};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// A fault of a real process or connection. Like all faults, it has no effect where it does not apply.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Fault {
    /// Stops a broker's process.
    Freeze {
        /// The broker's name.
        broker: String,
    },
    /// Resumes a broker's process.
    Thaw {
        /// The broker's name.
        broker: String,
    },
    /// Silently drops the traffic of a link's current connections. New connections work.
    Silence {
        /// The brokers at its ends.
        link: [String; 2],
    },
    /// Silently drops the traffic of a broker's client connections.
    SilenceClients {
        /// The broker's name.
        broker: String,
    },
    /// Changes the reader of a broker's log until the broker restarts.
    Log {
        /// The broker's name.
        broker: String,
        /// The reader's behaviour.
        reader: Reader,
    },
    /// Makes a broker's disk full, or frees it.
    Disk {
        /// The broker's name.
        broker: String,
        /// Whether the disk is full.
        full: bool,
    },
    /// Sets a broker's wall clock.
    Clock {
        /// The broker's name.
        broker: String,
        /// The offset from the true time in seconds. The clock goes back at most to January 1970.
        ahead_s: i64,
    },
    /// Injects random faults for a while.
    RandomFaults(RandomFaults),
}

/// A step or a fault.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub(crate) enum Act {
    Step(Step),
    Fault(Fault),
}

impl Act {
    pub(crate) fn step(&self) -> Option<&Step> {
        match self {
            Act::Step(step) => Some(step),
            Act::Fault(_) => None,
        }
    }

    /// Its name, and all its fields as JSON.
    pub(crate) fn describe(&self) -> (String, String) {
        let json = serde_json::to_string(self).unwrap_or_default();
        let fields: serde_json::Value = serde_json::from_str(&json).unwrap_or_default();
        (fields["do"].as_str().unwrap_or_default().to_owned(), json)
    }
}

/// The input of [`run`](crate::run): a [`Scenario`] that may also contain [`Fault`]s.
#[derive(Clone, Debug)]
pub struct Trial {
    /// The scenario without its steps, which are in `acts`.
    pub(crate) scenario: Scenario,
    pub(crate) acts: Vec<Act>,
}

impl From<Scenario> for Trial {
    fn from(mut scenario: Scenario) -> Trial {
        let acts = scenario.steps.drain(..).map(Act::Step).collect();
        Trial { scenario, acts }
    }
}

impl Trial {
    /// Reads a scenario from a file.
    ///
    /// # Errors
    /// [`ScenarioError::Read`] and [`ScenarioError::Syntax`]. Names are checked when the scenario runs.
    pub fn read(path: &Path) -> Result<Trial, ScenarioError> {
        let mut trial = Trial::parse(&read_text(path)?)?;
        trial.scenario.folder = path.parent().map(Path::to_owned).unwrap_or_default();
        if trial.scenario.name.is_empty() {
            trial.scenario.name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        }
        Ok(trial)
    }

    /// Reads a scenario from text.
    ///
    /// # Errors
    /// [`ScenarioError::Syntax`], or [`ScenarioError::At`] with the line of a wrong step.
    pub fn parse(text: &str) -> Result<Trial, ScenarioError> {
        let (scenario, faults) = parse_with_faults(text)?;
        let mut trial = Trial::from(scenario);
        for (place, fault) in faults {
            trial.acts.insert(place, Act::Fault(fault));
        }
        Ok(trial)
    }

    /// The scenario with the steps that the simulator also knows.
    pub(crate) fn without_faults(&self) -> Scenario {
        let steps = self.acts.iter().filter_map(Act::step).cloned().collect();
        Scenario { steps, ..self.scenario.clone() }
    }

    /// The scenario's random seed.
    pub fn seed(&self) -> u64 {
        self.scenario.seed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_netsim::{Runner, Script, variant_names};

    #[test]
    fn the_faults_are_the_steps_that_the_simulator_lacks() {
        let mut faults = variant_names::<Fault>().to_vec();
        faults.sort_unstable();
        let mut steps = Runner::Real.steps();
        steps.retain(|name| !Runner::Run.accepts(name));
        assert_eq!(faults, steps);
    }

    /// `netsim up` skips these steps, so they must not be errors of the file.
    #[test]
    fn the_steps_of_the_simulator_are_read_among_faults() {
        let text = "topology = { brokers = 1 }
            step = [
                { do = 'thaw', broker = 'b00' },
                { do = 'set-archive', broker = 'nobody', enabled = true },
                { do = 'freeze', broker = 'b00' },
                { do = 'later', after_ms = 1, step = { do = 'settle' } },
            ]";
        let trial = Trial::parse(text).expect("a scenario");
        let names: Vec<String> = trial.acts.iter().map(|act| act.describe().0).collect();
        assert_eq!(names, ["thaw", "set-archive", "freeze", "later"]);
        let error = Script::new(&trial.without_faults(), 1).expect_err("no such broker");
        assert_eq!(error.to_string(), "line 4: there is no broker 'nobody'");
    }

    #[test]
    fn the_scenarios_for_real_brokers_are_read() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/real");
        for entry in std::fs::read_dir(folder).expect("the folder") {
            let path = entry.expect("an entry").path();
            Trial::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        }
    }

    #[test]
    fn faults_are_parsed_among_steps() {
        let text = "seed = 3\ntopology = { shape = 'line', brokers = 2 }\n[[step]]\ndo = 'settle'\n[[step]]\ndo = 'log'\nbroker = 'b0'\nreader = 'goes'\n";
        let trial = Trial::parse(text).expect("a scenario");
        let fault = Fault::Log { broker: "b0".into(), reader: Reader::Goes };
        assert_eq!(trial.acts, [Act::Step(Step::Settle { within_ms: None }), Act::Fault(fault)]);
        assert_eq!(trial.seed(), 3);
        let wrong = Trial::parse(&text.replace("reader", "writer")).expect_err("no such field").to_string();
        assert!(wrong.contains("line 8") && wrong.contains("writer"), "{wrong}");
        let line = Trial::parse("topology = { brokers = 3 }\n[[step]]\ndo = 'dance'").expect_err("a step").to_string();
        assert!(line.contains("line 3") && line.contains("dance"), "{line}");
    }
}
