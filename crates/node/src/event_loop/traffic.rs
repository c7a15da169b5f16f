//! What clients and links bring, batch by batch. A batch that takes too long is interrupted, and goes on when others have had their turn.
//!
//! So is a batch that fills a queue nearly to the point where that drops events. It pauses until the queue has room: many sources together
//! have more under way than any queue takes.

use super::{BATCH_TIME, ClientRequest, EventLoop, ExtensionRequest, Party, Traffic};
use enroute_broker::{Broker, ClientId, Command, Input, InputExt};
use futures::future::BoxFuture;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::vec::IntoIter;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// How long a batch may take at a time: twice what its [length](crate::event_loop::batches) aims at. Nothing in tests, where only the count of inputs
/// between two looks at the time decides.
const TURN: Duration = if cfg!(test) { Duration::ZERO } else { Duration::from_millis(4) };
/// The time is looked at behind so many events: to look is cheap, and handling an event is not much more.
pub(super) const CLOCKED: u32 = 8;

/// A source whose batch was interrupted.
pub(super) struct Unfinished {
    source: Party,
    /// What is left of that batch, and all that the source has sent since.
    waiting: VecDeque<Traffic>,
    /// Who has asked meanwhile for the source to be held up.
    pushing_back: Option<Party>,
    /// It has no turn until this is over.
    pause: Option<BoxFuture<'static, ()>>,
}

impl Unfinished {
    /// Others must hear of an end soon, so what stands before it does not pause.
    fn is_ending(&self) -> bool {
        matches!(self.waiting.back(), Some(Traffic::LinkEnded(_) | Traffic::ClientEnded(_)))
    }
}

/// The place of the first source that does not pause.
pub(super) fn poll_turn(unfinished: &mut VecDeque<Unfinished>, context: &mut Context<'_>) -> Poll<usize> {
    let goes_on = |it: &mut Unfinished| {
        let is_ending = it.is_ending();
        it.pause.take_if(|pause| is_ending || pause.as_mut().poll(context).is_ready());
        it.pause.is_none()
    };
    unfinished.iter_mut().position(goes_on).map_or(Poll::Pending, Poll::Ready)
}

impl Traffic {
    fn source(&self) -> Party {
        match *self {
            Traffic::Events { link, .. } | Traffic::LinkEnded(link) => Party::Link(link),
            Traffic::Requests { client, .. } | Traffic::Extension { client, .. } | Traffic::ClientEnded(client) => {
                Party::Client(client)
            }
        }
    }
}

impl EventLoop {
    pub(super) fn on_traffic(&mut self, item: Traffic) {
        let source = item.source();
        if let Some(unfinished) = self.unfinished.iter_mut().find(|it| it.source == source) {
            return unfinished.waiting.push_back(item);
        }
        if let Some(rest) = self.take_turn(item) {
            let mut unfinished = Unfinished { source, waiting: [rest].into(), pushing_back: None, pause: None };
            self.interrupt(&mut unfinished);
            self.unfinished.push_back(unfinished);
        }
    }

    /// Gives the next source with an unfinished batch its turn, if there is one.
    pub(super) fn go_on(&mut self) {
        let Poll::Ready(place) = poll_turn(&mut self.unfinished, &mut Context::from_waker(Waker::noop())) else {
            return;
        };
        let Some(mut next) = self.unfinished.remove(place) else { return };
        self.pushing_back = next.pushing_back.take().or(self.pushing_back);
        if let Some(rest) = next.waiting.pop_front().and_then(|item| self.take_turn(item)) {
            next.waiting.push_front(rest);
            self.interrupt(&mut next);
        }
        if !next.waiting.is_empty() {
            self.unfinished.push_back(next);
        }
    }

    /// Handles all that is left, without a pause.
    pub(super) fn finish_all(&mut self) {
        while let Some(next) = self.unfinished.front_mut() {
            next.pause = None;
            self.go_on();
        }
    }

    /// Notes what the turn of a source has come to. A link does not pause for a link: in a ring they could all wait for each other.
    fn interrupt(&mut self, unfinished: &mut Unfinished) {
        unfinished.pushing_back = self.pushing_back.take();
        let may_pause = |slow: &Party| !matches!((unfinished.source, slow), (Party::Link(_), Party::Link(_)));
        if let Some(slow) = self.brimming.filter(may_pause).filter(|_| !unfinished.is_ending()) {
            let gate = Arc::new(Semaphore::new(1));
            self.hold(slow, Arc::clone(&gate).try_acquire_owned().expect("it is new"));
            unfinished.pause = Some(Box::pin(async move { drop(gate.acquire().await) }));
        }
    }

    /// Handles as much as there is time for, and gives what is left.
    fn take_turn(&mut self, item: Traffic) -> Option<Traffic> {
        let begun = Instant::now();
        self.brimming = None;
        match item {
            Traffic::Events { link, frames, permit } => {
                let (length, mut frames) = (frames.len(), frames.into_iter());
                self.note_events();
                self.handle_events(frames.by_ref().map(|frame| Input::Event { link, frame }), begun);
                if let Some(link) = self.links.get(&link) {
                    link.batch_length.learn(length - frames.len(), begun.elapsed());
                }
                self.tell_news();
                if frames.len() > 0 {
                    return Some(Traffic::Events { link, frames: frames.collect(), permit });
                }
                self.give_back(permit);
            }
            Traffic::Requests { client, requests, permit } => {
                let (length, mut requests) = (requests.len(), requests.into_iter());
                self.handle_requests(client, &mut requests, begun);
                if let Some(entry) = self.clients.get(&client) {
                    entry.batch_length.learn(length - requests.len(), begun.elapsed());
                }
                self.tell_news();
                if requests.len() > 0 {
                    return Some(Traffic::Requests { client, requests: requests.collect(), permit });
                }
                self.give_back(permit);
            }
            Traffic::Extension { client, request, permit } => {
                let ExtensionRequest { request, command, readable } = *request;
                self.handle_ext(InputExt::Command { client, request, command, readable });
                self.give_back(permit);
            }
            Traffic::LinkEnded(link) => self.on_link_ended(link),
            Traffic::ClientEnded(client) => {
                if self.clients.remove(&client).is_some() {
                    self.handle(Input::ClientDisconnected { client });
                }
            }
        }
        None
    }

    fn note_events(&mut self) {
        self.context.long_filters.note_events();
        self.last_event = Some(Instant::now());
    }

    fn handle_requests(&mut self, client: ClientId, requests: &mut IntoIter<ClientRequest>, begun: Instant) {
        if requests.as_slice().iter().any(|it| matches!(it, ClientRequest::Publish { .. })) {
            self.note_events();
        }
        let is_quick = |it: &ClientRequest| {
            matches!(
                it,
                ClientRequest::Publish { .. } | ClientRequest::Command { command: Command::Acknowledge { .. }, .. }
            )
        };
        if requests.as_slice().iter().all(is_quick) {
            return self.handle_events(requests.map(|request| request.into_input(client)), begun);
        }
        // Events need the matcher at once, and the other processors.
        if requests.len() >= Broker::EXPECTED && !self.do_events_flow() && self.context.bundle.has_threads() {
            self.broker.put_off_insertions();
        }
        while requests.len() > 0 {
            let coming = requests.as_slice().iter().take(Broker::EXPECTED).filter_map(ClientRequest::subscription);
            self.broker.expect_subscriptions(client, &coming.collect::<Vec<_>>());
            // Any other command may take milliseconds.
            let some = requests.take(Broker::EXPECTED).map(|request| request.into_input(client));
            if !self.handle_until::<1>(some, Some(begun + TURN)) {
                break;
            }
        }
        if let Some(insertions) = self.broker.take_insertions() {
            self.inserter.give(insertions);
        }
    }

    fn handle_events(&mut self, inputs: impl ExactSizeIterator<Item = Input>, begun: Instant) {
        if self.threads > 1 && self.broker.may_look_ahead(inputs.len()) {
            let inputs: Vec<Input> = inputs.collect();
            self.broker.look_ahead(&inputs, self.threads);
            // What the threads have found would be lost in another source's turn.
            self.handle_until::<CLOCKED>(inputs.into_iter(), None);
        } else if inputs.len() > 1 && self.broker.expects_events() {
            self.handle_expected(inputs, begun + TURN);
        } else {
            self.handle_until::<CLOCKED>(inputs, Some(begun + TURN));
        }
    }

    /// Tells the core of some events, and then hands them over, until the time is over.
    pub(super) fn handle_expected(&mut self, mut inputs: impl ExactSizeIterator<Item = Input>, end: Instant) {
        let mut woken = Instant::now();
        while inputs.len() > 0 {
            let some: Vec<Input> = inputs.by_ref().take(Broker::EXPECTED).collect();
            self.broker.expect_events(&some);
            self.handle_until::<CLOCKED>(some.into_iter(), None);
            if !self.has_time(Some(end), &mut woken) {
                break;
            }
        }
    }

    /// To the core in the same moment, and what follows to each writer in one piece. No if the time is over.
    pub(super) fn handle_until<const EVERY: u32>(
        &mut self,
        mut inputs: impl ExactSizeIterator<Item = Input>,
        end: Option<Instant>,
    ) -> bool {
        let now = self.now();
        let mut woken = Instant::now();
        while inputs.len() > 0 {
            let taken = self.broker.handle_some(inputs.by_ref().take(EVERY as usize), now, &mut self.outputs);
            self.follow_up(now);
            // A few last events are not worth a look at the time.
            let is_rest = taken < EVERY as usize && inputs.len() == 0;
            if !is_rest && !self.has_time(end, &mut woken) {
                return false;
            }
        }
        true
    }

    /// Looks at the time, and wakes the writers if it has been long since they were `woken`. No if the time is over, or a queue brims.
    fn has_time(&mut self, end: Option<Instant>, woken: &mut Instant) -> bool {
        let time = Instant::now();
        if end.is_some_and(|end| time >= end || self.brimming.is_some()) {
            return false;
        }
        if time - *woken >= BATCH_TIME {
            self.wake_writers();
            *woken = time;
        }
        true
    }
}
