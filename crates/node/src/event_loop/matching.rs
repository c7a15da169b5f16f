//! Lets several threads match the waiting events of all sources together, if events are expensive to match.

use super::EventLoop;
use crate::channels::event_loop::{ClientRequest, ControlInput, Traffic};
use enroute_broker::{Input, Mode, Purpose};
use tokio::sync::mpsc::Receiver;
use tokio::time::Instant;

/// Further batches are taken until each thread has this many events. Nothing waits for batches to arrive.
const EVENTS_PER_THREAD: usize = 8;

impl EventLoop {
    /// Handles a batch, and those after it that are worth matching together with it.
    pub(super) fn on_batches(
        &mut self,
        first: Traffic,
        traffic: &mut Receiver<Traffic>,
        control: &mut Receiver<ControlInput>,
    ) {
        if !self.matches_in_parallel() {
            return self.on_traffic_after_control(first, control);
        }
        let (mut batches, mut inputs, mut next) = (Vec::new(), Vec::new(), Some(first));
        while let Some(batch) = next.take() {
            let events = if self.is_interrupted(&batch) { Vec::new() } else { events_of(&batch) };
            // A batch without events may change the filters, which would discard the later results.
            if !events.is_empty() && inputs.len() + events.len() < self.threads * EVENTS_PER_THREAD {
                next = traffic.try_recv().ok();
            }
            batches.push((batch, !events.is_empty()));
            inputs.extend(events);
        }
        self.match_inputs(&inputs);
        for (batch, is_matched) in batches {
            self.match_time = self.match_time.filter(|_| is_matched);
            self.on_traffic_after_control(batch, control);
        }
        self.match_time = None;
    }

    /// Gives a turn to a batch of an interrupted source, and returns the rest.
    pub(super) fn resume_batch(&mut self, batch: Traffic) -> Option<Traffic> {
        if self.matches_in_parallel() {
            self.match_inputs(&events_of(&batch));
        }
        let rest = self.take_turn(batch);
        self.match_time = None;
        rest
    }

    fn matches_in_parallel(&self) -> bool {
        !cfg!(enroute_small) && self.threads > 1 && self.broker.should_match_batch(self.threads * EVENTS_PER_THREAD)
    }

    fn match_inputs(&mut self, inputs: &[Input]) {
        if self.broker.should_match_batch(inputs.len()) {
            let started_at = Instant::now();
            self.broker.match_batch(inputs, self.threads);
            self.match_time = Some(started_at.elapsed() / inputs.len() as u32);
        }
    }
}

/// Copies the inputs that can be matched in advance. A durable event is matched only when it has been stored.
fn events_of(batch: &Traffic) -> Vec<Input> {
    match *batch {
        Traffic::Events { link, ref frames, .. } => {
            frames.iter().map(|frame| Input::Event { link, frame: frame.clone() }).collect()
        }
        Traffic::Requests { client, ref requests, .. } if requests.iter().all(ClientRequest::is_quick) => {
            let copy = |request: &ClientRequest| match *request {
                ClientRequest::Publish { request, purpose: Purpose::Event(mode), ref event }
                    if mode != Mode::Durable =>
                {
                    Some(Input::PublishAs { client, request, purpose: Purpose::Event(mode), event: event.clone() })
                }
                _ => None,
            };
            requests.iter().filter_map(copy).collect()
        }
        _ => Vec::new(),
    }
}
