//! Narrows the filters of a confined leaf to its right to subscribe, before its parent passes them on.
//!
//! Other brokers then send nothing that the leaf may not get. A filter may always stay wider, because the parent checks
//! each event against the leaf's [`Bound`]. It does so if the result would exceed a limit.

use crate::AnnouncedFilter;
use crate::common::{Bound, cover};
use crate::envelope::reserved::attribute::ENROUTE_PREFIX;
use crate::envelope::{has_group_marker, is_for_revocations, with_marks};
use crate::overlay::interest::sync::receiver::{Changes, FilterSet, Step};
use enroute_covering::covers;
use enroute_filter::{Conjunction, Constraint, Filter, Limits, Test};
use enroute_types::attribute::ORIGINAL_PREFIX;
use std::collections::BTreeMap;

/// A larger right is widened, because each narrowed filter repeats it.
const MAX_RIGHT_BYTES: usize = 4 << 10;
/// The most bytes that the narrowed filters of one leaf take. Its further filters stay as they are.
const MAX_NARROWED_BYTES: usize = 1 << 20;

/// A leaf's right to subscribe, and the filters that its parent passes on.
#[derive(Debug)]
pub(super) struct Narrowing {
    right: Filter,
    pub(super) passed: FilterSet,
    /// For each of those, the number of the leaf's filters that it stands for.
    uses: BTreeMap<AnnouncedFilter, usize>,
    /// The leaf's filters that have been replaced, each with its parts within the right.
    replaced: BTreeMap<AnnouncedFilter, Vec<AnnouncedFilter>>,
    /// The size of all those parts.
    bytes: usize,
}

impl Narrowing {
    /// Returns `None` if the bound would narrow nothing.
    pub(super) fn of(bound: &Bound) -> Option<Narrowing> {
        let parts: Vec<_> = bound.subscribe.conjunctions().iter().map(|it| without_guards(&with_marks(it))).collect();
        let right = cover(&parts, MAX_RIGHT_BYTES);
        (right != Filter::always()).then(|| Narrowing {
            right,
            passed: FilterSet::default(),
            uses: BTreeMap::new(),
            replaced: BTreeMap::new(),
            bytes: 0,
        })
    }

    /// Applies a change of the leaf's filters, and returns that of the filters to pass on.
    pub(super) fn apply(&mut self, changes: &Changes, last_id: &mut u64) -> Changes {
        let mut step = Step::default();
        for (filter, _) in &changes.added {
            for part in self.replace(filter) {
                *self.uses.entry(part.clone()).or_default() += 1;
                step.added.push(part);
            }
        }
        for (filter, _) in &changes.removed {
            for part in self.release(filter) {
                let Some(uses) = self.uses.get_mut(&part) else { continue };
                *uses -= 1;
                if *uses == 0 {
                    self.uses.remove(&part);
                    step.removed.push(part);
                }
            }
        }
        self.passed.change(step, last_id)
    }

    /// The filters that stand for a new one.
    fn replace(&mut self, filter: &AnnouncedFilter) -> Vec<AnnouncedFilter> {
        // Groups narrow the filters of their members themselves.
        let plain = filter.conjunction().ok().filter(|_| !has_group_marker(filter));
        let Some(narrowed) = plain.and_then(|it| self.narrow(&it)) else { return vec![filter.clone()] };
        let parts: Vec<_> = narrowed.conjunctions().iter().map(AnnouncedFilter::of).collect();
        if self.bytes + size(&parts) > MAX_NARROWED_BYTES || parts.iter().any(|part| part.conjunction().is_err()) {
            return vec![filter.clone()];
        }
        self.bytes += size(&parts);
        self.replaced.insert(filter.clone(), parts.clone());
        parts
    }

    /// The filters that have stood for a removed one.
    fn release(&mut self, filter: &AnnouncedFilter) -> Vec<AnnouncedFilter> {
        let Some(parts) = self.replaced.remove(filter) else { return vec![filter.clone()] };
        self.bytes -= size(&parts);
        parts
    }

    /// Narrows the filter of a relay. Returns `None` if it has to stay as it is.
    pub(super) fn narrow_filter(&self, filter: &Filter) -> Option<Filter> {
        if filter.conjunctions().iter().any(is_for_revocations) {
            return None;
        }
        filter.and(&self.right, &Limits::default()).ok()
    }

    /// The part of a conjunction within the right, or `None` if it stays as it is.
    fn narrow(&self, conjunction: &Conjunction) -> Option<Filter> {
        if self.right.conjunctions().iter().any(|right| covers(right, conjunction)) {
            return None;
        }
        self.narrow_filter(&Filter::from(conjunction.clone()))
    }
}

/// Widens a part of a right by its guards for dead letters and tables. Those would double every filter, even one that is
/// within the right as it was written.
fn without_guards(right: &Conjunction) -> Conjunction {
    let is_guard = |it: &&Constraint| {
        it.attribute().starts_with(ORIGINAL_PREFIX)
            || it.attribute().starts_with(ENROUTE_PREFIX) && *it.test() == Test::Absent
    };
    let written = right.constraints().iter().filter(|it| !is_guard(it)).cloned();
    Conjunction::new(written).unwrap_or_else(Conjunction::always)
}

fn size(filters: &[AnnouncedFilter]) -> usize {
    filters.iter().map(|filter| filter.0.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::restore_tests;
    use enroute_matcher::SubscriptionId;
    use enroute_types::rights::guard_read;

    fn parse(text: &str) -> Filter {
        Filter::parse(text).expect("a filter")
    }

    fn narrowing(right: &str) -> Narrowing {
        Narrowing::of(&Bound { publish: Filter::never(), subscribe: guard_read(&parse(right)) }).expect("a limit")
    }

    fn announced(text: &str) -> Vec<(AnnouncedFilter, SubscriptionId)> {
        parse(text).conjunctions().iter().map(|it| (AnnouncedFilter::of(&with_marks(it)), SubscriptionId(0))).collect()
    }

    fn add(narrowing: &mut Narrowing, text: &str) -> Changes {
        narrowing.apply(&Changes { added: announced(text), removed: Vec::new() }, &mut 0)
    }

    fn remove(narrowing: &mut Narrowing, text: &str) -> Changes {
        narrowing.apply(&Changes { added: Vec::new(), removed: announced(text) }, &mut 0)
    }

    #[test]
    fn a_filter_is_narrowed_to_the_right_as_it_was_written() {
        for (right, filter, expected) in [
            ("site = 7", "dose > 3", "dose > 3 AND site = 7"),
            ("site = 7", "dose > 3 AND site = 7", "dose > 3 AND site = 7"),
            ("site = 7", "site = 8", "FALSE"),
            ("site = 7 OR all = TRUE", "n = 1", "n = 1 AND (site = 7 OR all = TRUE)"),
            ("site = 7", "enroute.failed = 'jobs'", "enroute.failed = 'jobs' AND site = 7"),
            ("enroute.failed = 'jobs'", "failed.n = 1", "enroute.failed = 'jobs' AND failed.n = 1"),
            ("site = 7", "enroute.revocations_for = 'a'", "enroute.revocations_for = 'a'"),
            ("FALSE", "enroute.revocation IS NOT NULL OR n = 1", "enroute.revocation IS NOT NULL"),
            ("LOWER(site) = 'a'", "a > b", "LOWER(site) = 'a' AND a > b"),
        ] {
            let passed = add(&mut narrowing(right), filter).added;
            let passed = passed.iter().map(|(it, _)| restore_tests(&it.or_always()));
            assert_eq!(Filter::any_of(passed, &Limits::default()), Ok(parse(expected)), "{filter} within {right}");
        }
    }

    #[test]
    fn a_part_stays_while_any_filter_needs_it() {
        let mut narrowing = narrowing("site = 7");
        assert_eq!(add(&mut narrowing, "n = 1").added.len(), 1);
        assert_eq!(add(&mut narrowing, "n = 1 AND site = 7"), Changes::default());
        assert_eq!(remove(&mut narrowing, "n = 1"), Changes::default());
        assert_eq!(remove(&mut narrowing, "n = 1 AND site = 7").removed.len(), 1);
        assert_eq!((narrowing.bytes, narrowing.passed.len(), narrowing.uses.len()), (0, 0, 0));
    }

    #[test]
    fn filters_beyond_the_limit_stay_as_they_are() {
        let mut narrowing = narrowing(&format!("site = '{}'", "s".repeat(2_000)));
        let filters: Vec<_> = (0..1_000).map(|n| format!("n = {n}")).collect();
        let passed: Vec<_> = filters.iter().map(|filter| add(&mut narrowing, filter).added.remove(0).0).collect();
        assert_ne!(passed[0], announced(&filters[0])[0].0);
        assert_eq!(passed[999], announced(&filters[999])[0].0);
        assert!(filters.iter().all(|filter| remove(&mut narrowing, filter).removed.len() == 1));
        assert_eq!(narrowing.bytes, 0);
    }
}
