//! The scope of the reliable events that an audit has found, so that the leaf can spare its other subscriptions the gap.

use crate::envelope::{MAX_RUN_SCOPE_BYTES, Missed, Origin, PositionKind, RunScope, Stream};
use crate::overlay::interest::Network;
use crate::overlay::routing::{ScopeView, is_internal};
use crate::streams::base::Base;
use crate::{BrokerId, Position};
use enroute_filter::{Filter, Limits};

/// The scope of a finding, if it is known and the leaf may learn it. The leaf checks that it covers the range.
pub(super) fn of_finding(
    leaf: BrokerId,
    origin: Origin,
    missed: Missed,
    base: &Base,
    net: &Network,
) -> Option<RunScope> {
    let leaves = &net.interest.leaves;
    if origin.1 == Stream::Durable || !leaves.may_read_all(leaves.link_to_source(leaf)?) {
        return None;
    }
    let scope = if origin.0 == net.cx.identity.id {
        base.journal.run_scope(base.sources.head(origin))?
    } else if let Some(first) = missed.first {
        return of_retained_events(origin, first, base, net);
    } else {
        RunScope::clone(&*base.sources.run_scopes.get(origin)?)
    };
    // A finding has no start if the leaf has no position, or if this broker has had a gap itself.
    let own_gap = base.readers.cursors().get(&origin).and_then(|cursor| cursor.last_gap());
    let is_only_loss = scope.follows_clean_stop && own_gap.is_none_or(|gap| scope.covers(gap));
    Some(if is_only_loss && missed.after.is_unset() { RunScope { first_run: 0, ..scope } } else { scope })
}

/// The current scope of a directly attached leaf, which does not narrow while that leaf retains events.
fn of_retained_events(origin: Origin, first: Position, base: &Base, net: &Network) -> Option<RunScope> {
    let leaves = &net.interest.leaves;
    let is_direct = base.sources.serves(origin) && leaves.link_to(origin.0) == leaves.link_to_source(origin.0);
    let ScopeView::Filters(parts) = leaves.scope_of_source(origin.0).filter(|_| is_direct)? else { return None };
    // Enroute's own clients publish no reliable events.
    let filter = Filter::any_of(parts.iter().filter(|it| !is_internal(it)).cloned(), &Limits::default()).ok()?;
    let until = base.sources.head(origin);
    let run = first.incarnation;
    (until.incarnation == run && filter.to_bytes().len() <= MAX_RUN_SCOPE_BYTES).then_some(RunScope {
        first_run: run,
        follows_clean_stop: false,
        last_run: run,
        until,
        filter,
    })
}
