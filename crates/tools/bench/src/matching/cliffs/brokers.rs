//! The core of a publisher's broker, with filters in one of the places where it can have them.

use super::Measure;
use crate::Failure;
use crate::steps::{Core, link_brokers};
use enroute_broker::output::Output;
use enroute_broker::{Input, LOG_FORMAT, Recovered};
use enroute_filter::{Event, Filter};
use enroute_types::{Attachment, ClientId, Command, DurableCommand, Mode, NamedFilter, Purpose, RequestId, SetCommand};
use std::time::Duration;

const SET: &str = "all";
const CONSUMER: ClientId = ClientId(1);
const PUBLISHER: ClientId = ClientId(2);

pub(super) struct Subject {
    core: Core,
    measure: Measure,
}

/// The outcome of one event at a core.
#[derive(Default)]
pub(super) struct Outcome {
    /// The numbers of the filters for which it was delivered.
    matches: Vec<usize>,
    is_forwarded: bool,
}

impl Subject {
    pub(super) fn with_subscriptions(filters: &[Filter]) -> Subject {
        let mut core = Core::new();
        for (number, filter) in filters.iter().enumerate() {
            // A client has a limit on the bytes of its filters.
            core.subscribe_as(10 + number as u64 / 100, number, filter.clone());
        }
        Subject { core, measure: Measure::Subscriptions }
    }

    /// Returns another core, to which this one has announced its filters.
    pub(super) fn into_remote(mut self) -> Subject {
        let mut core = Core::named("publisher");
        link_brokers(&mut self.core, &mut core);
        Subject { core, measure: Measure::Remote }
    }

    pub(super) fn with_set(filters: &[Filter]) -> Subject {
        let mut new = Subject { core: Core::starting("core"), measure: Measure::Set };
        new.handle(Input::Recovered(Recovered::default()));
        new.handle(Input::LogFormat(LOG_FORMAT));
        new.handle(Input::PeersTried);
        let named =
            Vec::from_iter(filters.iter().enumerate().map(|(at, it)| NamedFilter::new(at.to_string(), it.clone())));
        let puts = named.chunks(10).map(|some| SetCommand::Put(some.to_vec().into()));
        let attach = Command::Durable { name: SET.into(), command: DurableCommand::Attach(Attachment::default()) };
        let commands = puts.map(|put| Command::FilterSet { name: SET.into(), command: put.into() }).chain([attach]);
        for (number, command) in (1..).zip(commands) {
            new.handle(Input::Command { client: CONSUMER, request: RequestId(number), command });
        }
        let settled = new.core.now + Duration::from_secs(10);
        while let Some(now) = new.core.broker.wake_at().filter(|now| *now < settled) {
            new.core.now = now.max(new.core.now);
            new.handle(Input::Timer);
        }
        new
    }

    fn handle(&mut self, input: Input) -> Outcome {
        let mut outputs = Vec::new();
        self.core.broker.process(input, self.core.now, &mut outputs);
        self.answer(outputs)
    }

    /// Plays a disk that stores immediately, and a consumer that acknowledges immediately.
    fn answer(&mut self, mut outputs: Vec<Output>) -> Outcome {
        let mut outcome = Outcome::default();
        while !outputs.is_empty() {
            for output in std::mem::take(&mut outputs) {
                if let Output::Deliver { delivery, .. } | Output::DeliverDurably { delivery, .. } = &output {
                    outcome.matches.extend(delivery.subscriptions.iter().filter_map(|it| it.parse::<usize>().ok()));
                }
                outcome.is_forwarded |= matches!(output, Output::Forward { .. });
                let input = match output {
                    Output::Append { at, .. } => Input::Stored { upto: at, is_full: false },
                    Output::DeliverDurably { at, .. } => {
                        let command = Command::Acknowledge { name: SET.into(), upto: at };
                        Input::Command { client: CONSUMER, request: RequestId(0), command }
                    }
                    _ => continue,
                };
                self.core.broker.process(input, self.core.now, &mut outputs);
            }
            if self.core.broker.wake_at().is_some_and(|due| due <= self.core.now) {
                self.core.broker.process(Input::Timer, self.core.now, &mut outputs);
            }
        }
        outcome
    }

    pub(super) fn publish(&mut self, event: &Event) -> Outcome {
        let purpose = if self.measure == Measure::Set { Purpose::Event(Mode::Durable) } else { Purpose::default() };
        self.handle(Input::PublishAs { client: PUBLISHER, request: RequestId(1), purpose, event: event.clone() })
    }

    /// Publishes the events, and returns how many were forwarded although they match nothing.
    pub(super) fn check(&mut self, events: &[Event], expected: &[Vec<usize>]) -> Result<usize, Failure> {
        let mut unwanted = 0;
        for (event, expected) in events.iter().zip(expected) {
            let Outcome { mut matches, is_forwarded } = self.publish(event);
            matches.sort_unstable();
            if matches != *expected && !is_forwarded {
                return Err(format!("{:?}: {event:?} has matched {matches:?}, not {expected:?}", self.measure).into());
            }
            unwanted += usize::from(is_forwarded && expected.is_empty());
        }
        Ok(unwanted)
    }
}
