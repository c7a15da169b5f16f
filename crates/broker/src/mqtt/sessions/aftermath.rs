//! The **aftermath** of a transfer is the time in which events from before it can still reach the superseded session.
//!
//! Such an event can look new, because an age omits the time in transit and a live event has none. The session therefore
//! passes new events on as well. It ends after two **rounds**, in each of which every expected broker has been
//! present and has sent all that it had. The pause lets this broker learn of the sources behind a returning one.

use crate::Time;
use crate::envelope::session::SessionDelivery;
use crate::journal::RETIREMENT_TIME;
use crate::overlay::interest::Network;
use crate::stream_dispatch::Streams;
use std::time::Duration;

const PAUSE: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) struct Aftermath {
    /// The winner gets the events that are published from this time on.
    accepted: Time,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    FirstRound,
    PausedUntil(Time),
    SecondRound,
    Over,
}

impl Aftermath {
    pub(super) fn begin(accepted: Time, net: &mut Network) -> Aftermath {
        Streams::await_network(net);
        Aftermath { accepted, stage: Stage::FirstRound }
    }

    /// Takes the next step. All transfers share their rounds, and `is_supplied` says whether the last one has ended.
    pub(super) fn advance(&mut self, is_supplied: bool, net: &mut Network) {
        let has_round_ended = is_supplied || net.cx.now.since(self.accepted) >= RETIREMENT_TIME;
        self.stage = match self.stage {
            Stage::FirstRound if has_round_ended => Stage::PausedUntil(net.cx.now + PAUSE),
            Stage::PausedUntil(end) if end <= net.cx.now => {
                Streams::await_network(net);
                Stage::SecondRound
            }
            Stage::SecondRound if has_round_ended => Stage::Over,
            unchanged => unchanged,
        };
    }

    pub(super) fn is_over(&self) -> bool {
        self.stage == Stage::Over
    }

    /// Whether an event has to be passed on, although it has arrived after its source seemed to be read.
    pub(super) fn owes(&self, event: &SessionDelivery, net: &Network) -> bool {
        let source = event.id.origin;
        let elapsed = net.cx.now.since(self.accepted);
        // An event that has crossed no uplink cannot have been in transit for long.
        let may_have_waited = source != net.cx.identity.id && net.router.topology().link_state(source).is_none();
        may_have_waited || elapsed < event.age.saturating_add(PAUSE)
    }
}
