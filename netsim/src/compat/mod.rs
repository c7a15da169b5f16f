//! The released [`Step`], and the places where it enters and leaves the simulator.
//!
//! `Step` and [`Scenario`] are exhaustive, so they cannot grow. All other modules use [`StepExt`], which has every
//! step, and import it as `scenario::Step`.

mod carrier;
pub(crate) mod step;

use crate::scenario::parse::{name_of, read_step};
use crate::{Actions, Lines, Scenario, ScenarioError, Script, Step, StepExt};
use serde::{Deserialize, Deserializer, Serializer};
use toml::de::DeTable;

impl Scenario {
    /// The steps, in order.
    #[doc(hidden)]
    pub fn each_step(&self) -> impl Iterator<Item = StepExt> {
        self.steps.iter().cloned().map(StepExt::from)
    }

    /// Replaces the steps.
    #[doc(hidden)]
    pub fn with_steps(self, steps: impl IntoIterator<Item = StepExt>) -> Scenario {
        Scenario { steps: steps.into_iter().map(Step::from).collect(), ..self }
    }

    /// Changes the list of steps.
    pub(crate) fn edit_steps(&mut self, edit: impl FnOnce(&mut Vec<StepExt>)) {
        let mut steps = self.steps.drain(..).map(StepExt::from).collect();
        edit(&mut steps);
        self.steps.extend(steps.into_iter().map(Step::from));
    }
}

impl Script {
    /// The actions of one step.
    ///
    /// # Errors
    /// If the step is invalid. [`Script::new`] has already validated the scenario's own steps.
    pub fn read(&mut self, number: usize, step: Step) -> Result<Actions<'_>, ScenarioError> {
        self.expand(number, step.into())
    }
}

/// The error of the first invalid step, with its line. `is_one` selects by name the steps that must parse as `T`.
pub fn wrong_step<T: for<'de> Deserialize<'de>>(text: &str, is_one: impl Fn(&str) -> bool) -> Option<ScenarioError> {
    let document = DeTable::parse(text).ok()?;
    let lines = Lines::of(text, document.get_ref());
    let steps = document.get_ref().get("step")?.get_ref().as_array()?.iter().enumerate();
    let mut selected = steps.filter(|(_, step)| step.get_ref().is_table() && is_one(name_of(step).unwrap_or_default()));
    selected.find_map(|(place, step)| read_step::<T>(step, place, &lines).err())
}

/// Writes [`Scenario::steps`].
pub(crate) fn serialize<S: Serializer>(steps: &[Step], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(steps.iter().cloned().map(StepExt::from))
}

/// Reads [`Scenario::steps`].
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Step>, D::Error> {
    Ok(Vec::<StepExt>::deserialize(deserializer)?.into_iter().map(Step::from).collect())
}
