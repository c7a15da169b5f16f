//! Reads the `merge-inexactly` step.

use super::error::ensure;
use crate::scenario::Step;
use crate::{Scenario, ScenarioError};
use enroute_broker::Budget;

/// The default of a broker's `merge_false_interest`.
const DEFAULT_FALSE_INTEREST: f64 = 0.01;

/// The brokers' budget for inexact merging, if the scenario has that step.
pub(super) fn budget(scenario: &Scenario) -> Result<Option<Budget>, ScenarioError> {
    let mut budget = None;
    for (number, step) in scenario.steps.iter().enumerate() {
        let Step::MergeInexactly { filters, false_interest } = step else { continue };
        let check = |is_valid, what: &str| ensure(is_valid, what).map_err(|it| scenario.lines.name_step(number, it));
        let false_interest = false_interest.unwrap_or(DEFAULT_FALSE_INTEREST);
        check((0.0..=1.0).contains(&false_interest), "false_interest must be from 0 to 1")?;
        check(budget.is_none(), "`merge-inexactly` applies to the whole scenario, so it may appear only once")?;
        // The merged filters depend on the events that a broker has seen.
        let checks_fresh = scenario.steps.contains(&Step::CheckFresh);
        check(!checks_fresh, "`merge-inexactly` cannot be combined with `check-fresh`")?;
        budget = Some(Budget { filters: filters.get(), false_interest });
    }
    Ok(budget)
}
