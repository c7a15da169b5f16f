//! The events that the sites of an imported fleet publish, and the outages meanwhile.

use super::directory::{Fleet, Member};
use super::{FleetOptions, Outages};
use crate::report::logs::time;
use crate::scenario::error::ensure;
use crate::scenario::playback::{Playback, lacks, text_of};
use crate::scenario::recording::Recording;
use crate::{ScenarioError, read_filter};
use enroute_types::Mode;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

const DEFAULT_INTERVAL: Duration = Duration::from_mins(1);
/// Fewer readings of a site, or fewer periods with an outage, are too small a sample for a month.
const MIN_READINGS: u64 = 30;
const MIN_PERIODS: u64 = 10;
/// The most readings that are generated for all sites together.
const MAX_READINGS: u64 = 500_000;
/// The longest workload, which keeps all times far from the limits of their types.
const MAX_LENGTH: Duration = Duration::from_hours(24 * 365);

pub(super) struct Workload {
    pub(super) events: Events,
    pub(super) flapping: Option<Flapping>,
}

pub(super) enum Events {
    /// `rest` is the time that belongs to the last events of a file with times.
    Recorded { playback: Playback, rest: Duration },
    /// The sites publish one small reading in turn.
    Repeated { rounds: u64, gap_us: u64 },
}

/// The fields of the step `flap`.
#[derive(Clone, Copy)]
pub(super) struct Flapping {
    pub(super) times: u64,
    pub(super) down_ms: u128,
    pub(super) up_ms: u128,
}

impl Workload {
    pub(super) fn of(
        fleet: &Fleet,
        options: &FleetOptions,
        notes: &mut Vec<String>,
    ) -> Result<Workload, ScenarioError> {
        let sites = BTreeMap::from_iter(fleet.sites.iter().filter(|it| !it.is_backend()).map(|it| (&*it.name, it)));
        let interval = options.interval.unwrap_or(DEFAULT_INTERVAL);
        let is_valid = (Duration::from_millis(1)..=Duration::from_hours(24)).contains(&interval);
        ensure(is_valid, "--interval must be from 1ms to 1d")?;
        let (events, length) = match &options.events {
            Some(file) => recorded(file, &sites, options, interval, notes)?,
            None => repeated(sites.len(), options.offline, interval, notes)?,
        };
        let limit = "the events span more than a year; check --time or --interval";
        ensure(length <= MAX_LENGTH, limit)?;
        if options.interval.is_none() && options.time.is_none() {
            notes.push("each site is assumed to publish once a minute; set --interval, or --time for a file".into());
        }
        let flapping = options.offline.map(|outages| flapping(outages, length, notes)).transpose()?;
        Ok(Workload { events, flapping })
    }
}

/// The user's events, and the time that they take.
fn recorded(
    file: &Path,
    sites: &BTreeMap<&str, &Member>,
    options: &FleetOptions,
    interval: Duration,
    notes: &mut Vec<String>,
) -> Result<(Events, Duration), ScenarioError> {
    ensure(file.to_str().is_some(), "the path of --events must be valid UTF-8")?;
    let recording = Recording::read(file)?;
    recording.warn(file);
    let failed = |line: usize, reason: String| ScenarioError::Events { path: file.to_owned(), line, reason };
    ensure(!recording.events.is_empty(), format!("{}: there are no events", file.display()))?;
    let by = options.by.clone().unwrap_or_default();
    let has_topics = recording.events.iter().all(|(_, event)| event.get("topic").is_some());
    let topic = if has_topics { "{topic}".to_owned() } else { format!("{{{by}}}/reading") };
    let mut playback = Playback {
        file: file.to_owned(),
        by,
        clients: BTreeMap::new(),
        mode: Mode::Durable,
        gap_us: 0,
        limit: None,
        skip: 0,
        time: options.time.clone(),
        speed: None,
        topic: Some(options.topic.clone().unwrap_or(topic)),
    };
    let mut rights = BTreeMap::new();
    for (name, site) in sites {
        rights.insert(*name, site.rights.as_ref().map(|[publish, _]| read_filter(publish)).transpose()?);
    }
    let mut publishers = BTreeSet::new();
    let mut forbidden = 0;
    for (line, event) in &recording.events {
        let by = &playback.by;
        let name = text_of(event.get(by)).ok_or_else(|| failed(*line, lacks(event, by)))?;
        let unknown = || failed(*line, format!("'{by}' is {name:?}, but the fleet has no site of that name"));
        let right = rights.get(name.as_str()).ok_or_else(unknown)?;
        let message = playback.message(event)?;
        forbidden += usize::from(right.as_ref().is_some_and(|right| !right.matches(&message)));
        publishers.insert(name);
    }
    let all = recording.events.len();
    ensure(forbidden < all, "the sites' rights forbid all the events; give them a permitted topic with --topic")?;
    if forbidden > 0 {
        notes.push(format!("the sites' rights forbid {forbidden} of the {all} events, which stay at their sites"));
    }
    if publishers.len() < sites.len() {
        notes.push(format!("{} of the {} sites have no event", sites.len() - publishers.len(), sites.len()));
    }
    if playback.time.is_none() {
        playback.gap_us = gap_us(interval, publishers.len());
    }
    let gaps = playback.events(&recording.events)?.into_iter().map(|(_, gap)| gap);
    let gaps = Vec::from_iter(gaps.filter(|gap| !gap.is_zero()));
    let span = gaps.iter().copied().fold(Duration::ZERO, Duration::saturating_add);
    if let Some(field) = &playback.time {
        let hint = "it needs Unix times, or dates with a zone such as 2026-01-31T10:00:00Z";
        ensure(span >= Duration::from_secs(1), format!("the times in '{field}' span less than a second; {hint}"))?;
        notes.push(format!("the times in '{field}' span {}", time(span.as_secs())));
    }
    // Ten readings span only nine intervals, which would make every rate too high.
    let intervals = u32::try_from(gaps.len()).ok().filter(|_| playback.time.is_some());
    let rest = intervals.and_then(|count| span.checked_div(count)).unwrap_or_default();
    Ok((Events::Recorded { playback, rest }, span.saturating_add(rest)))
}

fn repeated(
    sites: usize,
    outages: Option<Outages>,
    interval: Duration,
    notes: &mut Vec<String>,
) -> Result<(Events, Duration), ScenarioError> {
    notes.push("the sites repeat one small reading, which compresses better than real data; set --events".into());
    let period = outages.map_or(Duration::ZERO, |outages| outages.period);
    ensure(period <= MAX_LENGTH, "the period of --offline must be at most a year")?;
    let rounds = (u128::from(MIN_PERIODS) * period.as_micros()).div_ceil(interval.as_micros()) as u64;
    let rounds = rounds.max(MIN_READINGS);
    let hint = "raise --interval, or shorten the period of --offline";
    let is_small = rounds.saturating_mul(sites as u64) <= MAX_READINGS;
    ensure(is_small, format!("{sites} sites with {rounds} readings each exceed {MAX_READINGS} readings; {hint}"))?;
    Ok((Events::Repeated { rounds, gap_us: gap_us(interval, sites) }, interval.mul_f64(rounds as f64)))
}

/// The time between two events of any sites.
fn gap_us(interval: Duration, sites: usize) -> u64 {
    (interval.as_micros() as u64).div_ceil(sites as u64)
}

fn flapping(outages: Outages, length: Duration, notes: &mut Vec<String>) -> Result<Flapping, ScenarioError> {
    // The last event of a file may precede the end of the last period a little. A later outage would dilute the rates.
    let times = (length.div_duration_f64(outages.period) + 0.1) as u64;
    let length = time(length.as_secs());
    // A report takes a single outage for an exception, and leaves its cost out of the month.
    let hint = "give more events, or spread them with --interval in place of --time";
    ensure(times > 1, format!("the events span {length}, which is too short for two periods of --offline; {hint}"))?;
    let sample = if times < MIN_PERIODS { "; a typical month needs ten, so give more events" } else { "" };
    notes.push(format!("all uplinks fail at the same time, and the outages number {times} in {length}{sample}"));
    Ok(Flapping { times, down_ms: outages.down.as_millis(), up_ms: (outages.period - outages.down).as_millis() })
}
