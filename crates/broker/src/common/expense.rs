//! The most expensive subscription of one matcher, for the status.

use enroute_filter::Filter;
use enroute_types::ExpensiveSubscription;

const MAX_FILTER_CHARS: usize = 200;

pub(crate) struct Expense<'a> {
    pub(crate) name: String,
    pub(crate) filter: &'a Filter,
    pub(crate) steps: u64,
}

impl Expense<'_> {
    pub(crate) fn into_status(self) -> ExpensiveSubscription {
        let mut status = ExpensiveSubscription::default();
        status.name = self.name;
        status.steps = self.steps;
        if let [first, others @ ..] = self.filter.conjunctions() {
            status.filter = format!("{first:.MAX_FILTER_CHARS$}{}", if others.is_empty() { "" } else { " OR …" });
        }
        status
    }
}
