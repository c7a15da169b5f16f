//! A **roll call** is a replay without events. Its [barriers](crate::envelope::barrier) show that each leaf has
//! uploaded its earlier events, which a cursor cannot show: it has caught up as soon as it has all that the proxy has.

use super::{AsksLeaves, Key, Namespace, ReplayOptions, Replays, Selection, Target};
use crate::Time;
use crate::interest::Network;
use crate::streams::base::Base;
use enroute_filter::Filter;
use std::time::Duration;

fn key() -> Key {
    (Namespace::ROLL_CALL, "".into())
}

impl Replays {
    /// Whether all reachable sources have answered a roll call that began at `since` or later. Starts one if necessary.
    pub(crate) fn call_roll(&mut self, since: Time, base: &mut Base, net: &mut Network) -> bool {
        if let Some(call) = self.replays.get(&key()) {
            let mut unanswered = call.sources.iter().filter(|(_, progress)| !progress.is_live);
            if unanswered.any(|(source, _)| base.readers.is_reachable(*source, base.sources, net)) {
                return self.last_roll_call >= Some(since);
            }
            self.last_roll_call = Some(call.created);
            self.end_roll_call(base, net);
        }
        let is_answered = self.last_roll_call >= Some(since);
        if !is_answered {
            let nothing = Selection { filter: Filter::never(), since: Duration::ZERO, after: Vec::new() };
            let options = ReplayOptions { asks_leaves: AsksLeaves::UntilCaughtUp, ..ReplayOptions::MINIMAL };
            self.begin_replay(&key(), Target::RollCall, nothing, options, base, net);
            self.resume_replay(&key(), base, net);
            net.cx.check_delays_soon();
        }
        is_answered
    }

    pub(crate) fn end_roll_call(&mut self, base: &mut Base, net: &mut Network) {
        self.end_replay(&key(), base, net);
    }
}
