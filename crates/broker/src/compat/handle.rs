//! The entry points that return the frozen [`Output`]. Their driver collects the rest with separate calls.

use super::{Output, OutputExt};
use crate::broker::OUTPUTS_PER_BATCH;
use crate::output::Output as Current;
use crate::{Broker, Delivery, Handles, Input, InputExt, ReadFilter, Time};
use std::collections::VecDeque;
use std::sync::Arc;

/// Converts outputs to the frozen type, and keeps the parts that it cannot carry.
#[derive(Default)]
pub(crate) struct OutputAdapter {
    /// The list that the core fills. It is empty between calls.
    buffer: Vec<Current>,
    /// `None` until the driver has opted in to extensions, because it would never take them.
    extensions: Option<Vec<OutputExt>>,
    /// The handles of the deliveries without names, in the order of those outputs.
    handles: VecDeque<Handles>,
}

impl OutputAdapter {
    pub(crate) fn enable_extensions(&mut self) {
        self.extensions.get_or_insert_default();
    }

    fn push_ext(&mut self, output: OutputExt) {
        if let Some(extensions) = &mut self.extensions {
            extensions.push(output);
        }
    }

    fn convert(&mut self, output: Current, out: &mut Vec<Output>) {
        match output {
            Current::Send { link, message } => out.push(Output::Send { link, message }),
            Current::Forward { link, frame } => out.push(Output::Forward { link, frame }),
            Current::Deliver { client, delivery } => out.push(Output::Deliver { client, delivery }),
            Current::DeliverDurably { client, at, delivery, durable, age, tries } => {
                out.push(Output::DeliverDurably { client, at, delivery, durable, age, tries })
            }
            Current::Answer { client, to, event } => out.push(Output::Answer { client, to, event }),
            Current::TakenOver { client, name } => out.push(Output::TakenOver { client, name }),
            Current::CaughtUp { client, name } => out.push(Output::CaughtUp { client, name }),
            Current::Append { at, entry } => out.push(Output::Append { at, entry }),
            Current::Checkpoint(checkpoint) => out.push(Output::Checkpoint(checkpoint.to_bytes())),
            Current::Gap { client, gap } => out.push(Output::Gap { client, gap }),
            Current::Reply { client, request, reply } => out.push(Output::Reply { client, request, reply }),
            Current::CloseLink { link, reason } => out.push(Output::CloseLink { link, reason }),
            Current::StoreIncarnation(incarnation) => out.push(Output::StoreIncarnation(incarnation)),
            Current::IdentityInUse => out.push(Output::IdentityInUse),
            Current::Notice(notice) => out.push(Output::Notice(notice)),
            Current::DeliverByHandles { client, id, event, handles } => {
                self.handles.push_back(handles);
                out.push(Output::Deliver { client, delivery: Delivery { id, event, subscriptions: Arc::default() } });
            }
            Current::FanOut { .. } | Current::FanOutWithAge { .. } | Current::Token(_) => {
                unreachable!("a driver that asks for this output calls `process`")
            }
            Current::Fetch { read, after, bytes, filter: _ } => out.push(Output::Fetch { read, after, bytes }),
            Current::ReplyExt { client, request, reply } => self.push_ext(OutputExt::Reply { client, request, reply }),
            Current::Release { upto } => self.push_ext(OutputExt::Release { upto }),
            Current::Dropped { client, events } => self.push_ext(OutputExt::Dropped { client, events }),
            Current::Warning(warning) => self.push_ext(OutputExt::Warning(warning)),
            Current::LostAtShutdown { events } => self.push_ext(OutputExt::LostAtShutdown { events }),
        }
    }
}

/// The entry points of releases before 0.1.3.
impl Broker {
    /// As [`Broker::process`], with the frozen output type.
    pub fn handle(&mut self, input: Input, now: Time, out: &mut Vec<Output>) {
        self.adapt(out, |broker, buffer| broker.process(input, now, buffer));
    }

    /// As [`Broker::process_some`], with the frozen output type.
    pub fn handle_some(&mut self, inputs: impl Iterator<Item = Input>, now: Time, out: &mut Vec<Output>) -> usize {
        let limit = OUTPUTS_PER_BATCH.saturating_sub(out.len());
        self.adapt(out, |broker, buffer| broker.process_until(limit, inputs, now, buffer))
    }

    /// As [`Broker::process_ext`], with the frozen output type.
    pub fn handle_ext(&mut self, input: InputExt, now: Time, out: &mut Vec<Output>) {
        self.adapter.enable_extensions();
        self.adapt(out, |broker, buffer| broker.process_ext(input, now, buffer));
    }

    /// Takes the outputs that [`Output`] has no variant for, in order. They are kept from the first call of
    /// [`Broker::configure`] or [`Broker::handle_ext`] on. Call this after dispatching the other outputs of any input.
    pub fn take_outputs_ext(&mut self) -> Vec<OutputExt> {
        self.adapter.extensions.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// The filter of a pending [`Output::Fetch`], if the driver may omit entries from its result. That is optional.
    pub fn read_filter(&self, read: u64) -> Option<ReadFilter> {
        self.streams.read_filter(read)
    }

    /// Takes the handles for the next [`Output::Deliver`] without names. A driver that calls [`Broker::use_handles`]
    /// must call this once for each such delivery, even if it discards the delivery.
    pub fn next_handles(&mut self) -> Option<Handles> {
        self.adapter.handles.pop_front()
    }

    fn adapt<T>(&mut self, out: &mut Vec<Output>, process: impl FnOnce(&mut Broker, &mut Vec<Current>) -> T) -> T {
        let mut buffer = std::mem::take(&mut self.adapter.buffer);
        let result = process(self, &mut buffer);
        for output in buffer.drain(..) {
            self.adapter.convert(output, out);
        }
        self.adapter.buffer = buffer;
        result
    }
}
