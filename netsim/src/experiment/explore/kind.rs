//! The kinds of schedules.

use super::calls::add_calls;
use super::hand_overs::hand_over_schedule;
use super::ordinary::ordinary_schedule;
use super::recovery::recovery_schedule;
use super::replays::replay_schedule;
use super::schedule::{
    archive_schedule, backlog_schedule, hub_schedule, mqtt_schedule, schedule, set_schedule, slow_client_schedule,
};
use super::slow_links::slow_link_schedule;
use super::strains::strain_schedule;
use crate::{Scenario, ScenarioError, Step};
use std::fmt;
use std::str::FromStr;

/// A generator of random schedules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ScheduleKind {
    /// All features together, with only the faults that leave every log intact.
    Ordinary,
    /// Every kind of fault, on a network of the full size.
    General,
    /// Catch-ups and faults on slow links.
    SlowLinks,
    /// Stored sessions, retained messages and idempotency keys.
    Mqtt,
    /// Filter sets.
    Sets,
    /// Leaves whose core brokers keep archives.
    Archives,
    /// Many readers behind a limited link, which recover from a fault while publishing continues.
    Recovery,
    /// Four to eight hubs with archives, in regions.
    Hubs,
    /// Many replays, feeds and relays behind a limited link, which fall behind while publishing continues.
    Replays,
    /// Small logs, out of whose segments retention carries the waiting events.
    Backlogs,
    /// Clients that stall, and get their durable events from the log.
    SlowClients,
    /// A fleet with a hung disk, pages that reconnect, and sites that stop.
    Strains,
    /// A fleet that removes a hub, whose events wait for absent sites.
    HandOvers,
}

impl ScheduleKind {
    const ALL: [Self; 13] = [
        Self::Ordinary,
        Self::General,
        Self::SlowLinks,
        Self::Mqtt,
        Self::Sets,
        Self::Archives,
        Self::Recovery,
        Self::Hubs,
        Self::Replays,
        Self::Backlogs,
        Self::SlowClients,
        Self::Strains,
        Self::HandOvers,
    ];

    /// The kinds that a seed runs by default, in order.
    pub(super) fn of_seed(seed: u64) -> impl Iterator<Item = ScheduleKind> {
        Self::ALL.into_iter().filter(move |kind| match kind {
            Self::Mqtt => seed % 2 == 1,
            Self::Sets => seed % 4 == 2,
            Self::Recovery => seed.is_multiple_of(16),
            Self::Hubs => seed % 16 == 8,
            Self::Replays => seed % 16 == 12,
            Self::Backlogs => seed % 8 == 4,
            Self::SlowClients => seed % 8 == 6,
            Self::Strains => seed % 8 == 2,
            Self::HandOvers => seed % 4 == 1,
            Self::Ordinary | Self::General | Self::SlowLinks | Self::Archives => true,
        })
    }

    /// Generates the schedule of a seed. Every kind ends with the same check.
    pub(super) fn generate(self, seed: u64, brokers: usize) -> Result<Scenario, ScenarioError> {
        let mut scenario = self.draw(seed, brokers)?;
        if matches!(self, Self::Ordinary | Self::General | Self::SlowLinks | Self::Archives | Self::Hubs) {
            add_calls(&mut scenario);
        }
        scenario.steps.push(Step::CheckDelivery {});
        Ok(scenario)
    }

    fn draw(self, seed: u64, brokers: usize) -> Result<Scenario, ScenarioError> {
        match self {
            Self::Ordinary => Ok(ordinary_schedule(seed, brokers)),
            Self::General => schedule(seed, brokers),
            Self::SlowLinks => slow_link_schedule(seed, brokers),
            Self::Mqtt => mqtt_schedule(seed, brokers),
            Self::Sets => set_schedule(seed, brokers),
            Self::Archives => archive_schedule(seed, brokers),
            Self::Recovery => Ok(recovery_schedule(seed)),
            Self::Hubs => hub_schedule(seed),
            Self::Replays => Ok(replay_schedule(seed)),
            Self::Backlogs => backlog_schedule(seed, brokers),
            Self::SlowClients => slow_client_schedule(seed, brokers),
            Self::Strains => Ok(strain_schedule(seed)),
            Self::HandOvers => Ok(hand_over_schedule(seed)),
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ordinary => "ordinary",
            Self::General => "general",
            Self::SlowLinks => "slow-links",
            Self::Mqtt => "mqtt",
            Self::Sets => "sets",
            Self::Archives => "archives",
            Self::Recovery => "recovery",
            Self::Hubs => "hubs",
            Self::Replays => "replays",
            Self::Backlogs => "backlogs",
            Self::SlowClients => "slow-clients",
            Self::Strains => "strains",
            Self::HandOvers => "hand-overs",
        }
    }
}

impl fmt::Display for ScheduleKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for ScheduleKind {
    type Err = ScenarioError;

    fn from_str(name: &str) -> Result<ScheduleKind, ScenarioError> {
        let unknown = || ScenarioError::value(format!("the kinds are {}", Self::ALL.map(Self::name).join(", ")));
        Self::ALL.into_iter().find(|kind| kind.name() == name).ok_or_else(unknown)
    }
}
