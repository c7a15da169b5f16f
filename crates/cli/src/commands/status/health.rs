//! The first lines of `status` and `top`.

use super::names::Names;
use crate::table::printable;
use enroute_client::Health;

/// Returns the broker's state, followed by two lines for each problem.
pub(crate) fn health(health: &Health, names: &Names<'_>) -> String {
    let mut text = format!("{} is {}", names.own(), health.state);
    for problem in &health.problems {
        let [kind, cause, remedy] = [&problem.kind, &problem.cause, &problem.remedy].map(|text| printable(text));
        text += &format!("\n  {kind}: {cause}\n    remedy: {remedy}");
    }
    text
}
