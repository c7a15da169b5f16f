//! `--producer-id`: finds the broker that has the id, and verifies that the input is the one published before.

use super::migrate::Digests;
use crate::connection::{BrokerOption, close_session};
use crate::failure::Failure;
use crate::output::tell;
use crate::table::counted;
use enroute_client::{Client, ClientError, Publisher};
use enroute_filter::Event;
use enroute_types::{BrokerId, Refusal};
use futures::future::join_all;
use std::collections::BTreeMap;

const DIFFERENT_INPUT_HINT: &str = "use a new --producer-id for a new input, or free this one with \
    `enroute producer delete`; --force-resume skips the records without comparing them";

/// The options of an idempotent producer.
pub(super) struct Producer {
    pub(super) id: String,
    pub(super) force_resume: bool,
    pub(super) allow_failover: bool,
}

/// The records at the start of the input that the broker already has.
#[derive(Default)]
pub(super) struct Skipped {
    id: String,
    stored: u64,
    seen: u64,
    /// The broker's digest of them, if it is to be compared.
    expected: Option<u64>,
    /// Its digests of the first few, by their number. They reveal a different input before much of it is consumed.
    prefixes: BTreeMap<u64, u64>,
    digests: Digests,
    is_forced: bool,
}

impl Producer {
    /// Connects to the broker that has most events of the id, or else to the first that can store events.
    pub(super) async fn connect(&self, brokers: &BrokerOption) -> Result<Client, Failure> {
        let addresses = brokers.addresses();
        if addresses.len() < 2 {
            return brokers.connect_persistent().await;
        }
        let ask = |(index, session)| async move { (index, self.ask(session).await) };
        let (mut home, mut unknown) = (None, None);
        for (index, answer) in join_all(brokers.connect_to_each().await.into_iter().map(ask)).await {
            match answer {
                Ok(Some((id, last))) if home.is_none_or(|(_, _, most)| last > most) => home = Some((index, id, last)),
                Ok(_) => {}
                Err(failure) => unknown = unknown.or(Some((index, failure))),
            }
        }
        let Some((index, id, last)) = home else {
            return match unknown {
                Some((_, failure)) => Err(failure),
                None => brokers.connect_persistent().await,
            };
        };
        if let Some((index, failure)) = unknown.filter(|_| last == 0 && !self.allow_failover) {
            let text = failure.text();
            let causes: Vec<&str> = text.lines().filter(|line| line.starts_with("  cause:")).collect();
            return Err(self.unreachable(&addresses[index]).showing(causes.join("\n")));
        }
        let mut ordered = addresses.to_vec();
        ordered[..=index].rotate_right(1);
        let client = brokers.with_addresses(ordered).connect_persistent().await?;
        if client.broker() != id && !self.allow_failover {
            return Err(self.unreachable(&addresses[index]));
        }
        Ok(client)
    }

    /// A broker's id and its number of events of this producer. `None` if it stores nothing at all.
    async fn ask(&self, session: Result<Client, Failure>) -> Result<Option<(BrokerId, u64)>, Failure> {
        let client = session?;
        let last = client.describe_producer(&self.id).await.map(|info| info.map_or(0, |info| info.last));
        close_session(&client).await;
        match last {
            Ok(last) => Ok(Some((client.broker(), last))),
            Err(ClientError::Refused(Refusal::NothingStored)) => Ok(None),
            Err(error) => Err(self.refused(&error)),
        }
    }

    /// Claims the id.
    pub(super) async fn begin(&self, client: &Client) -> Result<(Publisher, Skipped), Failure> {
        let mut publisher = client.publisher(&self.id).await.map_err(|error| self.refused(&error))?;
        if self.allow_failover {
            publisher.allow_failover();
        }
        let (id, stored) = (self.id.clone(), publisher.last());
        let (mut expected, mut prefixes) = (None, BTreeMap::new());
        if stored > 0 && !self.force_resume {
            expected = publisher.digest().await.map_err(|error| self.refused(&error))?;
            prefixes.extend(publisher.prefix_digests().iter().copied());
            if expected.is_none() {
                tell(format_args!("note: the broker has no digest for '{id}', so the input cannot be compared"));
            } else if stored > 1 && !prefixes.contains_key(&1) {
                tell(format_args!("note: an earlier release began '{id}', so a different input is detected late"));
            }
        }
        if stored > 0 {
            let records = counted(stored, "record", "records");
            tell(format_args!("resuming '{id}': skipping the first {records}, which the broker already has"));
        }
        Ok((publisher, Skipped { id, stored, expected, prefixes, is_forced: self.force_resume, ..Skipped::default() }))
    }

    fn refused(&self, error: &ClientError) -> Failure {
        Failure::new(format!("cannot publish with the producer id '{}'", self.id)).because(error)
    }

    fn unreachable(&self, address: &impl std::fmt::Display) -> Failure {
        Failure::new(format!(
            "nothing was published: the broker at {address} is unavailable and may have '{}'",
            self.id
        ))
        .hint("try again when it is back; --allow-failover publishes at another broker, and may duplicate events")
    }
}

impl Skipped {
    /// Whether the next event is one that the broker has.
    pub(super) fn has_more(&self) -> bool {
        self.seen < self.stored
    }

    /// Skips an event. This fails as soon as a digest shows that the broker has other events.
    pub(super) fn skip(&mut self, event: &Event) -> Result<(), Failure> {
        self.seen += 1;
        if self.expected.is_none() && self.prefixes.is_empty() {
            return Ok(());
        }
        self.digests.add(event);
        let prefix = self.prefixes.remove(&self.seen);
        let Some(expected) = self.expected.filter(|_| !self.has_more()).or(prefix) else { return Ok(()) };
        if self.digests.is_current(expected) || (self.has_more() && self.digests.is_legacy(expected)) {
            return Ok(());
        }
        if self.digests.is_legacy(expected) {
            tell(format_args!(
                "note: the first records of '{}' were stored without their arrays, by an earlier release; \
                 a later run may need --force-resume",
                self.id
            ));
            return Ok(());
        }
        let (id, events) = (&self.id, counted(self.stored, "event", "events"));
        Err(Failure::new(format!("nothing was published: the input does not start with the {events} stored as '{id}'"))
            .hint(DIFFERENT_INPUT_HINT))
    }

    /// The input has ended. This fails if it is shorter than what the broker has.
    pub(super) fn finish(&self) -> Result<(), Failure> {
        if !self.has_more() || self.is_forced {
            return Ok(());
        }
        let Self { id, seen, .. } = self;
        let events = counted(self.stored, "event", "events");
        Err(Failure::new(format!(
            "nothing was published: the broker has {events} of '{id}', and the input only {seen}"
        ))
        .hint(DIFFERENT_INPUT_HINT))
    }
}
