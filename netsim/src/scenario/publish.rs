//! The steps that publish.

use super::error::ensure;
use crate::scenario::playback::Playback;
use crate::scenario::recording::Recording;
use crate::{Action, Actions, ScenarioError, Script, Stream, read_event, seeded};
use enroute_types::Mode;
use rand::RngExt;
use std::collections::btree_map::Entry;
use std::time::Duration;

/// The limit on events per step.
const MAX_EVENTS: u64 = 1_000_000_000;

impl Script {
    pub(crate) fn publish(
        &mut self,
        client: Option<usize>,
        event: Option<String>,
        mode: Mode,
        count: u64,
        gap_us: u64,
    ) -> Result<Actions<'_>, ScenarioError> {
        let event = event.as_deref().map(read_event).transpose()?;
        ensure(count <= MAX_EVENTS, format!("count must be at most {MAX_EVENTS}"))?;
        if self.clients == 0 {
            return Err(ScenarioError::NoClients);
        }
        Ok(Box::new((0..count).flat_map(move |_| {
            self.turn = (self.turn + 1) % self.clients;
            let event = event.clone().unwrap_or_else(|| self.traffic.event());
            let publish = Action::Publish { client: client.unwrap_or(self.turn), event, mode };
            [publish, Action::Wait(Duration::from_micros(gap_us))]
        })))
    }

    pub(crate) fn replay(&mut self, replay: Playback) -> Result<Actions<'_>, ScenarioError> {
        replay.check()?;
        let recording = match self.files.entry(self.folder.join(&replay.file)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(file) => {
                let recording = Recording::read(file.key())?;
                recording.warn(file.key());
                file.insert(recording)
            }
        };
        replay.clients.values().try_for_each(|client| self.names.client(client).map(drop))?;
        let by = |(event, until)| Ok((self.names.client(&replay.client(event)?)?, replay.message(event)?, until));
        let publications: Vec<_> =
            replay.events(&recording.events)?.into_iter().map(by).collect::<Result<_, ScenarioError>>()?;
        Ok(Box::new(publications.into_iter().flat_map(move |(client, event, until)| {
            [Action::Publish { client, event, mode: replay.mode }, Action::Wait(until)]
        })))
    }

    /// Publishes at a rate. `number` makes the random draws of two such steps differ.
    pub(crate) fn stream(&mut self, number: usize, stream: Stream) -> Result<Actions<'_>, ScenarioError> {
        let event = stream.event.as_deref().map(read_event).transpose()?;
        stream.rate.check(stream.seconds)?;
        let publishers = self.publishers(stream.by.as_deref())?;
        let topics = stream.by.as_ref().and_then(|by| self.populations.get(by)?.as_ref());
        let random = |purpose| seeded(self.seed.wrapping_add(number as u64), purpose);
        let chance = (!stream.even).then(|| random("moments"));
        let moments = stream.rate.moments(stream.seconds, chance).map(Duration::from_micros).map(Some).chain([None]);
        let mut random = random("publishers");
        let traffic = &mut self.traffic;
        let end = Duration::from_secs_f64(stream.seconds);
        let mut now = Duration::ZERO;
        Ok(Box::new(moments.flat_map(move |moment| {
            let before = std::mem::replace(&mut now, moment.unwrap_or(end));
            let publish = moment.map(|_| {
                let client = publishers[random.random_range(0..publishers.len())];
                let event = match (&event, topics) {
                    (Some(event), _) => event.clone(),
                    (None, Some(topics)) => topics.event(&mut random),
                    (None, None) => traffic.event(),
                };
                Action::Publish { client, event, mode: stream.mode }
            });
            std::iter::once(Action::Wait(now.saturating_sub(before))).chain(publish)
        })))
    }

    /// The clients of a population, one client by name, or all clients.
    fn publishers(&self, by: Option<&str>) -> Result<Vec<usize>, ScenarioError> {
        match by {
            _ if self.clients == 0 => Err(ScenarioError::NoClients),
            None => Ok((0..self.clients).collect()),
            // The clients of a population are numbered consecutively.
            Some(name) if self.populations.contains_key(name) => {
                Ok((1..).map_while(|number| self.names.client(&format!("{name}-{number}")).ok()).collect())
            }
            Some(name) => Ok(vec![self.names.client(name)?]),
        }
    }
}
