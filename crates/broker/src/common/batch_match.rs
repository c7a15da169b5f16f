//! Events that came together are matched together, by several threads, before they are handled one after the other.
//!
//! Nothing else changes: an answer is that which the matcher would give when the event's turn comes. So what subscribes or goes
//! in between voids the answers that are left.
//!
//! Events that take too little work for threads may still wait for memory, among very many filters. Those wait together.

use crate::broker::Broker;
use crate::{Input, Mode, Purpose};
use bytes::Bytes;
use enroute_filter::Event;
use enroute_matcher::{Enindex, Scratch, answer_all};
use std::borrow::Cow;
use std::collections::VecDeque;

/// An event that is compared with fewer filters is matched too fast for other threads to pay.
const TESTED: usize = if cfg!(test) { 1 } else { 500 };
/// A thread is worth starting for so many events, if they are compared with so many filters in all.
const EVENTS: usize = if cfg!(test) { 2 } else { 8 };
const WORK: usize = 2 * EVENTS * TESTED;

/// What a matcher has answered ahead.
#[derive(Debug)]
pub(crate) struct Ahead<T> {
    /// One for each thread. The first one is for events that are matched one by one, too.
    scratches: Vec<Scratch>,
    /// By event, in the order in which they will be asked for.
    answers: VecDeque<(Bytes, Vec<T>)>,
}

impl<T> Default for Ahead<T> {
    fn default() -> Ahead<T> {
        Ahead { scratches: vec![Scratch::default()], answers: VecDeque::new() }
    }
}

impl<T: Send> Ahead<T> {
    /// For an event that nothing was answered for.
    pub(crate) fn scratch(&mut self) -> &mut Scratch {
        &mut self.scratches[0]
    }

    /// Whether the last events took so much work that threads pay.
    pub(crate) fn pays(&self) -> bool {
        self.scratches[0].tested() >= TESTED
    }

    /// Whether it pays to tell the matcher of the events that come next.
    pub(crate) fn expecting_pays(&self, matcher: &Enindex) -> bool {
        matcher.expects_events(&self.scratches[0])
    }

    /// Has the events answered in place of what there was, if that pays.
    pub(crate) fn find(
        &mut self,
        events: &[Event],
        threads: usize,
        answer: impl Fn(&Event, &mut Scratch, &mut Vec<T>) + Sync,
    ) {
        self.void();
        let threads = threads.min(events.len() / EVENTS).min(events.len() * self.scratches[0].tested() / WORK);
        if threads > 1 && self.pays() {
            self.scratches.resize_with(self.scratches.len().max(threads), Scratch::default);
            let answers = answer_all(events, &mut self.scratches[..threads], answer);
            self.answers.extend(events.iter().map(|event| event.as_bytes().clone()).zip(answers));
        }
    }

    /// The answer for an event, if there is one.
    #[inline]
    pub(crate) fn take(&mut self, event: &Event) -> Option<Vec<T>> {
        if self.answers.is_empty() { None } else { self.take_up_to(event) }
    }

    fn take_up_to(&mut self, event: &Event) -> Option<Vec<T>> {
        // The same place in memory, which is not used again while the answer is there.
        let is_it = |bytes: &Bytes| bytes.as_ptr_range() == event.as_bytes().as_ptr_range();
        let place = self.answers.iter().position(|(bytes, _)| is_it(bytes))?;
        self.answers.drain(..place);
        self.answers.pop_front().map(|(_, answer)| answer)
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.answers.len()
    }

    /// The filters have changed.
    pub(crate) fn void(&mut self) {
        self.answers.clear();
    }
}

impl Broker {
    /// Whether it pays to [look ahead](Broker::look_ahead) at so many inputs.
    pub fn may_look_ahead(&self, inputs: usize) -> bool {
        inputs >= 2 * EVENTS
            && (self.clients.subscribers.looking_ahead_pays() || self.interests.remote().looking_ahead_pays())
    }

    /// Matches the events of inputs that will be handled next, by several threads. The outputs are the same without; they come sooner where
    /// events are compared with very many filters, and processors have nothing else to do.
    pub fn look_ahead(&mut self, inputs: &[Input], threads: usize) {
        let published: Vec<Event> = inputs.iter().filter_map(published_by).cloned().collect();
        self.interests.look_ahead(&published, threads);
        let event = |input| published_by(input).cloned().or_else(|| self.arriving(input));
        let events: Vec<Event> = inputs.iter().filter_map(event).collect();
        self.clients.subscribers.look_ahead(&events, threads);
    }

    /// Whether it pays to [expect events](Broker::expect_events).
    pub fn expects_events(&self) -> bool {
        self.clients.subscribers.expects_events() || self.interests.remote().expects_events()
    }

    /// Asks the processor for what matching the events of a few dozen inputs will need. The outputs are the same without.
    pub fn expect_events(&mut self, inputs: &[Input]) {
        if self.interests.remote().expects_events() {
            self.interests.expect_events(&inputs.iter().filter_map(published_by).collect::<Vec<_>>());
        }
        if self.clients.subscribers.expects_events() {
            let event = |input| published_by(input).map(Cow::Borrowed).or_else(|| self.arriving(input).map(Cow::Owned));
            let events: Vec<Cow<'_, Event>> = inputs.iter().filter_map(event).collect();
            self.clients.subscribers.expect_events(&events.iter().map(|event| &**event).collect::<Vec<_>>());
        }
    }

    /// The event that comes here by a link.
    fn arriving(&self, input: &Input) -> Option<Event> {
        let Input::Event { frame, .. } = input else { return None };
        let is_here = frame.destinations.contains(&self.identity.id);
        is_here.then(|| Event::from_bytes(frame.event.clone(), &self.config.limits).ok()).flatten()
    }
}

/// The event that is published, if it is matched at once.
fn published_by(input: &Input) -> Option<&Event> {
    match input {
        Input::Publish { event, .. }
        | Input::PublishAs { purpose: Purpose::Event(Mode::BestEffort | Mode::Reliable), event, .. } => Some(event),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BrokerId, ClientId, Command, Config, Identity, Output, RequestId, Time};

    fn broker() -> Broker {
        let identity = Identity {
            id: BrokerId::of_peer("a"),
            peer_id: "a".into(),
            incarnation: 1,
            start_nonce: 1,
            addresses: Vec::new(),
            invitation: None,
            letter_key: None,
        };
        let mut broker = Broker::new(identity, Config::default(), Time(0));
        handle(&mut broker, &[Input::PeersTried]);
        broker
    }

    fn handle(broker: &mut Broker, inputs: &[Input]) -> Vec<Output> {
        let mut out = Vec::new();
        inputs.iter().for_each(|input| broker.handle(input.clone(), Time(0), &mut out));
        out
    }

    fn command(command: Command) -> Input {
        Input::Command { client: ClientId(1), request: RequestId(1), command }
    }

    fn subscribe(name: &str, filter: &str) -> Input {
        command(Command::Subscribe { name: name.into(), filter: filter.parse().expect("a filter") })
    }

    #[test]
    fn inputs_that_are_handled_together_give_the_same_outputs_a_few_dozen_at_a_time() {
        let publish = |n: u64| Input::Publish {
            client: ClientId(2),
            request: RequestId(n),
            event: Event::builder().attribute("n", n as i64).build().expect("an event"),
        };
        let inputs: Vec<Input> = [subscribe("most", "n >= 3")].into_iter().chain((0..100).map(publish)).collect();
        let (mut together, mut left, mut all) = (broker(), inputs.iter().cloned(), Vec::new());
        while left.len() > 0 {
            let (before, mut out) = (left.len(), Vec::new());
            assert_eq!(together.handle_some(left.by_ref(), Time(0), &mut out), before - left.len());
            assert!(out.len() < 70, "{}", out.len());
            all.extend(out);
        }
        assert_eq!(format!("{all:?}"), format!("{:?}", handle(&mut broker(), &inputs)));
    }

    /// Subscriptions come and go among the events.
    #[test]
    fn who_looks_ahead_gives_the_same_outputs() {
        let publish = |n: i64| Input::Publish {
            client: ClientId(2),
            request: RequestId(1),
            event: Event::builder().attribute("n", n).build().expect("an event"),
        };
        let mut inputs: Vec<Input> = (0..40).map(publish).collect();
        inputs.insert(30, command(Command::Unsubscribe { name: "most".into() }));
        inputs.insert(20, subscribe("few", "n < 25"));
        let subscribed = [subscribe("most", "n >= 3"), subscribe("some", "n > 35"), subscribe("one", "n = 7")];
        let (mut slow, mut fast) = (broker(), broker());
        // The first event shows how much work one is.
        let before = [&subscribed[..], &[publish(7)]].concat();
        handle(&mut slow, &before);
        handle(&mut fast, &before);
        assert!(fast.may_look_ahead(inputs.len()));
        fast.look_ahead(&inputs, 3);
        assert_eq!(fast.clients.subscribers.answered_ahead(), 40);
        let outputs = [slow, fast].map(|mut broker| format!("{:?}", handle(&mut broker, &inputs)));
        assert_eq!(outputs[0], outputs[1]);
    }
}
