//! A **roll call** is a replay without events. Its [barriers](crate::envelope::barrier) show that each leaf has
//! uploaded its earlier events, which a cursor cannot show: it has caught up as soon as it has all that the proxy has.

use super::{AsksLeaves, Key, Namespace, ReplayOptions, Replays, Selection, Target};
use crate::envelope::Stream;
use crate::overlay::interest::Network;
use crate::streams::base::Base;
use crate::{BrokerId, Position, Time};
use enroute_filter::Filter;
use std::time::Duration;

fn key(only: Option<BrokerId>) -> Key {
    (Namespace::ROLL_CALL, only.map(|leaf| leaf.to_string()).unwrap_or_default().into())
}

impl Replays {
    /// Whether all reachable sources, or `only` that leaf, have answered a roll call that began at `since` or later. Starts
    /// one if necessary.
    pub(crate) fn call_roll(
        &mut self,
        only: Option<BrokerId>,
        since: Time,
        base: &mut Base,
        net: &mut Network,
    ) -> bool {
        let key = key(only);
        if let Some(call) = self.replays.get(&key) {
            let mut unanswered = call.sources.iter().filter(|(_, progress)| !progress.is_live);
            if unanswered.any(|(source, _)| base.readers.is_reachable(*source, base.sources, net)) {
                return self.roll_calls.get(&only) >= Some(&since);
            }
            self.roll_calls.insert(only, call.created);
            self.end_replay(&key, base, net);
            if let Some(leaf) = only {
                // The prompt to fetch the last events may not have reached the cursor yet.
                base.readers.confirm_proxy((leaf, Stream::Durable), base.pacer, base.journal, net);
            }
        }
        let is_answered = self.roll_calls.get(&only) >= Some(&since);
        if !is_answered {
            let after = only.map(|leaf| (leaf, Position::default())).into_iter().collect();
            let nothing = Selection { filter: Filter::never(), since: Duration::ZERO, after };
            let options = ReplayOptions { asks_leaves: AsksLeaves::UntilCaughtUp, ..ReplayOptions::MINIMAL };
            self.begin_replay(&key, Target::RollCall(only), nothing, options, base, net);
            self.resume_replay(&key, base, net);
            net.cx.check_delays_soon();
        }
        is_answered
    }

    /// Ends the roll calls that `is_needed` does not select, and forgets the answers of their leaves.
    pub(crate) fn end_roll_calls(
        &mut self,
        is_needed: impl Fn(Option<BrokerId>) -> bool,
        base: &mut Base,
        net: &mut Network,
    ) {
        self.roll_calls.retain(|only, _| only.is_none() || is_needed(*only));
        let targets = self.replays_of(Namespace::ROLL_CALL).map(|key| self.replays[key].target);
        for target in targets.collect::<Vec<_>>() {
            if let Target::RollCall(only) = target
                && !is_needed(only)
            {
                self.end_replay(&key(only), base, net);
            }
        }
    }
}
