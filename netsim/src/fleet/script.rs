//! Expands phases to the actions that simulated and real fleets both play.

use super::plan::Usage;
use super::{HUBS, Phase, Plan};
use crate::{Random, seeded};
use rand::RngExt;
use std::ops::Range;
use std::time::Duration;

/// The time after a phase's last delivery, so that its acknowledgements are counted with it.
const TRAILING_TIME: Duration = Duration::from_secs(3);
/// The time over which the messages are spread that test a fleet during and after a fault.
const TEST_INTERVAL: Duration = Duration::from_secs(1);

/// The wrong clocks that a site can start with.
const CLOCK_ERRORS: [ClockError; 5] = [
    ClockError::Unset,
    ClockError::Behind(Duration::from_hours(2)),
    ClockError::Behind(Duration::from_hours(72)),
    ClockError::Ahead(Duration::from_hours(2)),
    ClockError::Ahead(Duration::from_hours(72)),
];

/// The difference between a wall clock and the true time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockError {
    /// The clock starts in January 1970.
    Unset,
    Behind(Duration),
    Ahead(Duration),
}

/// One step of a fleet's run.
#[derive(Clone, Debug)]
pub enum Action {
    /// Starts brokers and connects their clients, which subscribe unless their session is present.
    Start(Range<usize>),
    /// Disconnects the clients of brokers, and stops those cleanly.
    Stop(Range<usize>),
    /// Kills a broker.
    Kill(usize),
    /// Sets the wall clock of a stopped site. `None` is the true time.
    SetClock { site: usize, error: Option<ClockError> },
    /// Freezes sites with their devices, and breaks their uplinks.
    Suspend(Range<usize>),
    /// Lets suspended sites continue.
    Resume(Range<usize>),
    /// Lets time pass in an instant. All clocks jump, and no timer fires meanwhile.
    Skip(Duration),
    /// Deletes all data of a stopped hub except for its key.
    Wipe(usize),
    /// Sets whether the leaves can connect to a hub that has none of them.
    Reach { hub: usize, is_reachable: bool },
    /// Publishes a reading if the client is the site's device, and otherwise a command for that site.
    Publish { client: usize, site: usize },
    /// Lets time pass.
    Wait(Duration),
    /// Waits until the [ledger](super::Ledger::is_drained) has nothing outstanding.
    Drain,
}

/// The name and the actions of each phase, beginning with the join.
pub fn script(plan: &Plan) -> Vec<(&'static str, Vec<Action>)> {
    let (random, wrong_clocks) = (seeded(plan.seed, "fleet faults"), plan.fleet.wrong_clocks);
    let mut script = Script { random, wrong_clocks, leaves: plan.leaves(), hub: 0, actions: Vec::new() };
    script.actions.extend([Action::Start(0..HUBS), Action::Drain]);
    script.without_standby(|script| {
        script.boot(plan.leaves());
        script.readings(TEST_INTERVAL);
    });
    let join = ("join", script.finish());
    std::iter::once(join).chain(plan.phases.iter().map(|&phase| (script.phase(phase), script.finish()))).collect()
}

/// One hour of everyday traffic, evenly spread.
pub(super) fn hour(plan: &Plan, usage: Usage) -> Vec<Action> {
    let (hour, mut timed) = (Duration::from_hours(1), Vec::new());
    for (rate, hub) in [(usage.readings_per_hour, None), (usage.commands_per_hour, Some(0))] {
        let count = u32::from(rate) * plan.leaves().len() as u32;
        for (number, site) in (0..count).zip(plan.leaves().cycle()) {
            timed.push((hour * number / count, Action::Publish { client: hub.unwrap_or(site), site }));
        }
    }
    timed.push((hour, Action::Drain));
    timed.sort_by_key(|(at, _)| *at);
    let mut now = Duration::ZERO;
    timed.into_iter().flat_map(|(at, action)| [Action::Wait(at - std::mem::replace(&mut now, at)), action]).collect()
}

struct Script {
    random: Random,
    wrong_clocks: f64,
    leaves: Range<usize>,
    /// The hub to which the leaves are attached.
    hub: usize,
    actions: Vec<Action>,
}

impl Script {
    /// Adds the actions of a phase, and returns its name.
    fn phase(&mut self, phase: Phase) -> &'static str {
        let hub = self.hub;
        match phase {
            Phase::Idle { seconds } => {
                self.actions.push(Action::Wait(Duration::from_secs(seconds.into())));
                "idle"
            }
            Phase::Readings { count, interval_ms } => {
                (0..count).for_each(|_| self.readings(Duration::from_millis(interval_ms.into())));
                "readings"
            }
            Phase::Commands { count, interval_ms } => {
                (0..count).for_each(|_| self.commands(Duration::from_millis(interval_ms.into())));
                "commands"
            }
            Phase::Sleep {} => {
                self.without_standby(|script| {
                    script.actions.push(Action::Stop(script.leaves.clone()));
                    script.commands(TEST_INTERVAL);
                    script.actions.push(Action::Drain);
                    script.boot(script.leaves.clone());
                    script.readings(TEST_INTERVAL);
                });
                "sleep"
            }
            Phase::Suspend { .. } => {
                self.without_standby(|script| {
                    let sites = script.draw_half();
                    script.actions.push(Action::Suspend(sites.clone()));
                    script.absence(phase.skipped());
                    script.actions.extend([Action::Resume(sites), Action::Drain]);
                    script.readings(TEST_INTERVAL);
                });
                "suspend"
            }
            Phase::LongSleep { .. } => {
                self.without_standby(|script| {
                    let sites = script.draw_half();
                    let first_unpowered = sites.start + sites.len() / 2;
                    script.actions.push(Action::Stop(sites.start..first_unpowered));
                    script.actions.extend((first_unpowered..sites.end).map(Action::Kill));
                    script.absence(phase.skipped());
                    script.boot(sites);
                    script.readings(TEST_INTERVAL);
                });
                "long-sleep"
            }
            Phase::Restart {} => {
                self.outage(&[Action::Stop(hub..hub + 1)]);
                "restart"
            }
            Phase::DiskLoss {} => {
                self.outage(&[Action::Kill(hub), Action::Wipe(hub)]);
                "disk-loss"
            }
            Phase::Failover {} => {
                self.actions.push(Action::Kill(hub));
                self.hub = 1 - hub;
                self.readings(TEST_INTERVAL);
                self.commands(TEST_INTERVAL);
                self.actions.extend([Action::Drain, Action::Start(hub..hub + 1)]);
                "failover"
            }
        }
    }

    /// Starts sites, each with a newly drawn clock.
    fn boot(&mut self, sites: Range<usize>) {
        for site in sites.clone().filter(|_| self.wrong_clocks > 0.0) {
            let is_wrong = self.random.random_bool(self.wrong_clocks);
            let error = is_wrong.then(|| CLOCK_ERRORS[self.random.random_range(0..CLOCK_ERRORS.len())]);
            self.actions.push(Action::SetClock { site, error });
        }
        self.actions.extend([Action::Start(sites), Action::Drain]);
    }

    /// Draws half of the sites, but at least one.
    fn draw_half(&mut self) -> Range<usize> {
        let count = (self.leaves.len() / 2).max(1);
        let first = self.random.random_range(self.leaves.start..=self.leaves.end - count);
        first..first + count
    }

    /// Sends each site a command before and after a long time. The sites that are awake must notice nothing of it.
    fn absence(&mut self, span: Duration) {
        self.commands(TEST_INTERVAL);
        self.actions.extend([Action::Drain, Action::Skip(span), Action::Wait(TRAILING_TIME)]);
        self.commands(TEST_INTERVAL);
        self.actions.push(Action::Drain);
    }

    /// Takes the leaves' hub down and starts it again, with readings meanwhile and messages in both directions after.
    fn outage(&mut self, fault: &[Action]) {
        self.without_standby(|script| {
            script.actions.extend_from_slice(fault);
            script.readings(TEST_INTERVAL);
            script.actions.extend([Action::Start(script.hub..script.hub + 1), Action::Drain]);
            script.commands(TEST_INTERVAL);
            script.readings(TEST_INTERVAL);
        });
    }

    /// Keeps the leaves from moving, so that one hub carries the whole fleet.
    fn without_standby(&mut self, add: impl FnOnce(&mut Script)) {
        let hub = 1 - self.hub;
        self.actions.push(Action::Reach { hub, is_reachable: false });
        add(self);
        self.actions.extend([Action::Drain, Action::Reach { hub, is_reachable: true }]);
    }

    fn readings(&mut self, interval: Duration) {
        self.round(None, interval);
    }

    fn commands(&mut self, interval: Duration) {
        self.round(Some(self.hub), interval);
    }

    fn round(&mut self, hub: Option<usize>, interval: Duration) {
        let pause = interval / self.leaves.len() as u32;
        for site in self.leaves.clone() {
            self.actions.extend([Action::Publish { client: hub.unwrap_or(site), site }, Action::Wait(pause)]);
        }
    }

    fn finish(&mut self) -> Vec<Action> {
        self.actions.extend([Action::Drain, Action::Wait(TRAILING_TIME)]);
        std::mem::take(&mut self.actions)
    }
}
