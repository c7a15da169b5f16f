//! Lets several threads match the waiting events of all sources together, if events are expensive to match.

use super::EventLoop;
use super::match_cost::SAMPLE_EVENTS;
use crate::channels::event_loop::{ClientRequest, ControlInput, Traffic};
use enroute_broker::Input;
use enroute_types::{Command, Mode, Purpose};
use std::time::Duration;
use tokio::sync::mpsc::Receiver;
use tokio::time::Instant;

/// Further batches are taken until each thread has this many events. Nothing waits for batches to arrive.
const EVENTS_PER_THREAD: usize = 8;

/// The moments at which events are matched. They involve different filters, so each has its own cost.
#[derive(Clone, Copy)]
pub(super) enum Stage {
    /// Events come from a client or a link.
    Arrival,
    /// Durable events have been stored.
    Commit,
}

impl EventLoop {
    /// Handles a batch, and those after it that are worth matching together with it.
    pub(super) fn on_batches(
        &mut self,
        first: Traffic,
        traffic: &mut Receiver<Traffic>,
        control: &mut Receiver<ControlInput>,
    ) {
        self.handle_control_before(&first, control);
        if length_of(&first) <= 1 && traffic.is_empty() || !self.matches_ahead(Stage::Arrival) {
            self.on_traffic(first);
            return;
        }
        let mut batches = Vec::new();
        let mut inputs = Vec::new();
        let mut next = Some(first);
        while let Some(batch) = next.take() {
            let events = if self.is_interrupted(&batch) { Vec::new() } else { self.events_of(&batch) };
            // A batch without events may change the filters, which would discard the later results.
            if !events.is_empty() && inputs.len() + events.len() < self.threads * EVENTS_PER_THREAD {
                next = traffic.try_recv().ok().inspect(|next| self.handle_control_before(next, control));
            }
            batches.push((batch, !events.is_empty()));
            inputs.extend(events);
        }
        let match_time = self.match_inputs(Stage::Arrival, &inputs);
        for (batch, is_matched) in batches {
            self.match_time = match_time.filter(|_| is_matched);
            self.on_traffic(batch);
        }
        self.free_results();
    }

    /// Gives a turn to a batch of an interrupted source, and returns the rest.
    pub(super) fn resume_batch(&mut self, batch: Traffic) -> Option<Traffic> {
        if length_of(&batch) <= 1 || !self.matches_ahead(Stage::Arrival) {
            return self.take_turn(batch);
        }
        self.match_time = self.match_inputs(Stage::Arrival, &self.events_of(&batch));
        let rest = self.take_turn(batch);
        self.free_results();
        rest
    }

    /// Handles a report of the storage. A commit publishes all durable events that have waited for it.
    pub(super) fn on_storage(&mut self, input: Input) {
        if !matches!(input, Input::Stored { .. }) || !self.matches_ahead(Stage::Commit) {
            self.handle(input);
            return;
        }
        self.match_inputs(Stage::Commit, std::slice::from_ref(&input));
        self.handle(input);
        self.free_results();
    }

    fn matches_ahead(&self, stage: Stage) -> bool {
        let cost = &self.match_costs[stage as usize];
        !cfg!(enroute_small) && self.threads > 1 && (cost.is_high() || cost.needs_sample(Instant::now()))
    }

    /// Takes a sample if one is due. If the cost is high, it matches all events, and returns the time for each.
    fn match_inputs(&mut self, stage: Stage, inputs: &[Input]) -> Option<Duration> {
        let cost = &mut self.match_costs[stage as usize];
        let mut timed = |limit, threads: &dyn Fn(usize) -> usize| {
            let started_at = Instant::now();
            let events = self.broker.match_some(inputs, limit, threads);
            started_at.elapsed().checked_div(events as u32)
        };
        if !inputs.is_empty() && cost.needs_sample(Instant::now()) {
            match timed(SAMPLE_EVENTS, &|_| 1) {
                Some(per_event) => cost.record(per_event, Instant::now()),
                None => cost.postpone_sample(Instant::now()),
            }
        }
        cost.is_high().then(|| timed(usize::MAX, &|events| cost.threads_for(events, self.threads)))?
    }

    fn free_results(&mut self) {
        self.match_time = None;
        self.broker.match_batch(&[], 1);
    }

    /// Copies the inputs that can be matched in advance. While their cost is low, only a sample is needed.
    fn events_of(&self, batch: &Traffic) -> Vec<Input> {
        let limit = if self.match_costs[Stage::Arrival as usize].is_high() { usize::MAX } else { SAMPLE_EVENTS };
        match *batch {
            Traffic::Events { link, ref frames, .. } => {
                frames.iter().take(limit).map(|frame| Input::Event { link, frame: frame.clone() }).collect()
            }
            Traffic::Requests { client, ref requests, .. } if requests.iter().all(ClientRequest::is_quick) => {
                let copy = |request: &ClientRequest| match *request {
                    ClientRequest::Publish { request, purpose, ref event } => {
                        Some(Input::PublishAs { client, request, purpose, event: event.clone() })
                    }
                    ClientRequest::Command { .. } => None,
                };
                requests.iter().filter_map(copy).take(limit).collect()
            }
            Traffic::Command { client, ref request, .. } if let Command::PublishOnce(keyed) = &request.command => {
                let request = request.request;
                let purpose = Purpose::Event(Mode::Durable);
                Vec::from_iter(keyed.event.clone().map(|event| Input::PublishAs { client, request, purpose, event }))
            }
            _ => Vec::new(),
        }
    }
}

fn length_of(batch: &Traffic) -> usize {
    match batch {
        Traffic::Events { frames, .. } => frames.len(),
        Traffic::Requests { requests, .. } => requests.len(),
        Traffic::Command { .. } | Traffic::FindSets { .. } | Traffic::LinkEnded(_) | Traffic::ClientEnded(_) => 1,
    }
}
