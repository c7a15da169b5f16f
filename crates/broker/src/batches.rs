//! Prepares the matchers for the next inputs, by matching their events on several threads or by prefetching. Neither
//! changes an output.

use crate::broker::Broker;
use crate::common::Batch;
use crate::envelope::{StreamMessage, is_control};
use crate::{Input, Mode, Purpose};
use enroute_filter::Event;
use std::borrow::Cow;

/// The events of some inputs, by the matchers that will see them. A durable event joins the backlogs when it is
/// published, and is delivered and routed when it has been stored.
#[derive(Default)]
struct Coming {
    /// For durable subscriptions, filter sets and stored sessions.
    queued: Vec<Event>,
    /// For clients, replays and leaves.
    delivered: Vec<Event>,
    /// For other brokers and queue groups.
    routed: Vec<Event>,
}

impl Coming {
    fn len(&self) -> usize {
        self.queued.len().max(self.delivered.len())
    }
}

impl Broker {
    /// Whether [`Broker::match_batch`] is worthwhile for this number of inputs, judging by the number of filters that
    /// recent events were compared with. That ignores the work on text, so a driver with a clock should measure instead.
    pub fn should_match_batch(&self, inputs: usize) -> bool {
        inputs > 1
            && (self.local.clients.index.should_match_batch() || self.net.interest.remote.filters.looking_ahead_pays())
    }

    /// Matches the events of the next inputs on several threads. This does not change the outputs. It saves time if
    /// events are expensive to match and CPU cores are idle. The threads stay until the broker is dropped.
    ///
    /// Each call frees the unused results of the previous one.
    pub fn match_batch(&mut self, inputs: &[Input], threads: usize) {
        self.match_some(inputs, usize::MAX, |_| threads);
    }

    /// As [`Broker::match_batch`], for the first events up to a limit. Returns their number, from which `threads`
    /// chooses the number of threads.
    pub fn match_some(&mut self, inputs: &[Input], limit: usize, threads: impl FnOnce(usize) -> usize) -> usize {
        let coming = self.coming_events(inputs, limit);
        let Broker { net, local, streams, pool, .. } = self;
        let batch = &mut Batch { events: &coming.queued, threads: threads(coming.len()), pool };
        streams.durables.match_batch(batch);
        batch.events = &coming.delivered;
        local.clients.index.match_batch(batch);
        streams.match_batch_for_replays(batch);
        net.interest.leaves.matcher.match_batch(batch);
        batch.events = &coming.routed;
        local.groups.match_batch(batch);
        net.interest.remote.filters.look_ahead(batch.events, batch.threads);
        coming.len()
    }

    fn coming_events(&self, inputs: &[Input], limit: usize) -> Coming {
        let mut coming = Coming::default();
        for input in inputs {
            let room = limit - coming.len();
            match input {
                _ if room == 0 => break,
                Input::PublishAs { purpose: Purpose::Event(Mode::Durable) | Purpose::Numbered(_), event, .. } => {
                    coming.queued.push(event.clone());
                }
                Input::Stored { upto, .. } => {
                    for event in self.streams.journal.unstored_publications(*upto).take(room) {
                        coming.delivered.push(event.clone());
                        coming.routed.push(event.clone());
                    }
                }
                _ => {
                    let Some(event) = self.delivered_event(input).map(Cow::into_owned) else { continue };
                    // An event from a core broker or the parent has its destinations already.
                    if !matches!(input, Input::Event { link, .. } if !self.net.interest.leaves.may_send(*link)) {
                        coming.routed.push(event.clone());
                    }
                    coming.queued.push(event.clone());
                    coming.delivered.push(event);
                }
            }
        }
        coming
    }

    /// Whether [`Broker::prefetch_events`] is worthwhile.
    pub fn should_prefetch_events(&self) -> bool {
        // A driver cannot hold back the rest of a prefetched group when the matches of a set fill the disk queue.
        !self.streams.has_sets()
            && (self.local.clients.index.should_prefetch_events() || self.net.interest.remote.filters.expects_events())
    }

    /// Prefetches the memory for matching the events of the next few dozen inputs. This does not change the outputs.
    pub fn prefetch_events(&mut self, inputs: &[Input]) {
        let remote = &mut self.net.interest.remote.filters;
        if remote.expects_events() {
            remote.expect_events(&inputs.iter().filter_map(published_event).collect::<Vec<_>>());
        }
        if self.local.clients.index.should_prefetch_events() {
            let events: Vec<Cow<'_, Event>> = inputs.iter().filter_map(|input| self.delivered_event(input)).collect();
            self.local.clients.index.prefetch_events(&events.iter().map(|event| &**event).collect::<Vec<_>>());
        }
    }

    /// The event of a publication that is delivered immediately, or of a frame that is addressed to this broker.
    fn delivered_event<'a>(&self, input: &'a Input) -> Option<Cow<'a, Event>> {
        let Input::Event { frame, .. } = input else { return published_event(input).map(Cow::Borrowed) };
        if !frame.destinations.contains(&self.net.cx.identity.id) {
            return None;
        }
        let bytes = match is_control(&frame.event) {
            false => frame.event.clone(),
            true => match StreamMessage::read(&frame.event)?.message {
                StreamMessage::ReplayResponse(_) => return None,
                mut message => std::mem::take(message.event_mut()?),
            },
        };
        Event::from_bytes(bytes, &self.net.cx.config.limits).ok().map(Cow::Owned)
    }
}

/// The event of a publication that is delivered immediately.
fn published_event(input: &Input) -> Option<&Event> {
    match input {
        Input::Publish { event, .. }
        | Input::PublishAs { purpose: Purpose::Event(Mode::BestEffort | Mode::Reliable), event, .. } => Some(event),
        _ => None,
    }
}
