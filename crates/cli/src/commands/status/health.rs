//! The first lines of `status` and `top`.

use super::names::Names;
use crate::table::printable;
use enroute_client::Health;
use enroute_types::Problem;

/// Returns the broker's state, followed by two lines for each problem.
pub(crate) fn health(health: &Health, names: &Names<'_>) -> String {
    format!("{} is {}{}", printable(&names.own()), health.state, problems(&health.problems))
}

/// Returns two lines for each problem, each with a line break before it.
pub(crate) fn problems(problems: &[Problem]) -> String {
    let mut text = String::new();
    for problem in problems {
        let kind = printable(&problem.kind);
        let cause = printable(&problem.cause);
        let remedy = printable(&problem.remedy);
        text += &format!("\n  {kind}: {cause}\n    remedy: {remedy}");
    }
    text
}
