//! The extensible counterparts of [`Input`](crate::Input), [`Output`] and [`Config`](crate::Config), which are
//! exhaustive and therefore frozen.
//!
//! A driver opts in with [`Broker::configure`]. It then passes each [`InputExt`] to [`Broker::handle_ext`], and drains
//! [`Broker::take_outputs_ext`] after it has dispatched the ordinary outputs of any input.

use crate::broker::Broker;
use crate::{ClientId, CommandExt, LinkId, Output, Position, ReplyExt, RequestId, StatusExt, Time};
use enroute_filter::Filter;
use serde::{Deserialize, Serialize};

/// The extension of [`Config`](crate::Config).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigExt {
    /// The treatment of unacknowledged events when the log reaches a retention limit.
    pub retention: RetentionPolicy,
}

/// The treatment of unacknowledged events when the log reaches a retention limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RetentionPolicy {
    /// Delete them, count them, and report a gap to their consumers.
    #[default]
    Evict,
    /// Keep them. While the log exceeds its size limit, the broker refuses durable events.
    Refuse,
}

/// An input that [`Input`](crate::Input) has no variant for.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum InputExt {
    /// A client's extension command.
    Command {
        /// The client.
        client: ClientId,
        /// The request number, which the reply repeats.
        request: RequestId,
        /// The request.
        command: CommandExt,
        /// The events that the client may read, or `None` for all. The broker refuses to attach it to a durable
        /// subscription, or to show it one, whose filter this does not cover.
        readable: Option<Filter>,
    },
    /// The read rights of a leaf broker. Groups choose its members only for events that it may read. The driver sends
    /// this after [`Input::LinkUp`](crate::Input::LinkUp), and again whenever the rights change.
    LeafRights {
        /// The link to the leaf broker.
        link: LinkId,
        /// The filters that an event must all match. An empty list lifts the restriction.
        readable: Vec<Filter>,
    },
    /// The oldest part of the log exceeds a retention limit. The driver deletes it when [`OutputExt::Release`] allows
    /// that, and repeats this input about once a second until then.
    RetentionDue {
        /// The last position in that part.
        upto: Position,
        /// Whether the log exceeds its size limit, and not only its age limit.
        is_over_size: bool,
    },
    /// Entries of the log are lost, through damage or a restore from a backup. The driver reports each loss after
    /// [`Input::Recovered`](crate::Input::Recovered). The broker records it in the log and ignores repetitions.
    LogGap {
        /// The last position before the loss.
        after: Position,
        /// The last position that may be lost. For a lost tail, that is number 0 of the current incarnation.
        until: Position,
    },
}

/// An output that [`Output`] has no variant for.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum OutputExt {
    /// Answer an extension command with data.
    Reply {
        /// The client.
        client: ClientId,
        /// The request number.
        request: RequestId,
        /// The answer.
        reply: ReplyExt,
    },
    /// Delete the parts of the log that end at or before this position.
    Release {
        /// The position of an earlier [`InputExt::RetentionDue`].
        upto: Position,
    },
    /// Tell a client that it was too slow for some best-effort events, and count them as dropped.
    Dropped {
        /// The client.
        client: ClientId,
        /// The number of events.
        events: u64,
    },
    /// Log a warning for the operator.
    Warning(String),
}

impl Broker {
    /// Sets the extension of the configuration, and enables [`OutputExt`]. Call it before the first input.
    pub fn configure(&mut self, config: ConfigExt) {
        self.config_ext = config;
        self.out_ext.get_or_insert_default();
    }

    /// As [`Broker::handle`], for an extension input.
    pub fn handle_ext(&mut self, input: InputExt, now: Time, out: &mut Vec<Output>) {
        self.out_ext.get_or_insert_default();
        self.handle_with(now, out, |broker| match input {
            InputExt::Command { client, request, command, readable } => {
                let admitted = broker.admit_client(client);
                let done = admitted.and_then(|()| broker.on_command_ext((client, request), command, readable.as_ref()));
                if let Err(refusal) = done {
                    broker.refuse(client, request, refusal);
                }
            }
            InputExt::LeafRights { link, readable } => broker.on_leaf_rights(link, readable),
            InputExt::RetentionDue { upto, is_over_size } => broker.on_retention_due(upto, is_over_size),
            InputExt::LogGap { after, until } => broker.on_log_gap(after, until),
        });
    }

    /// Takes the extension outputs since the last call, in order.
    #[inline]
    pub fn take_outputs_ext(&mut self) -> Vec<OutputExt> {
        self.out_ext.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// The extension of [`Broker::status`]. It takes time in proportion to the number of durable subscriptions.
    /// Ages are those at the last input, so pass [`Input::Timer`](crate::Input::Timer) first.
    pub fn status_ext(&self) -> StatusExt {
        let mut status = StatusExt::default();
        status.counters = self.counters_ext;
        self.add_storage_status(&mut status);
        status
    }

    /// Emits an extension output. A driver that has not opted in would never drain it, so it gets none.
    pub(crate) fn emit(&mut self, output: OutputExt) {
        let is_internal = matches!(output, OutputExt::Dropped { client, .. } if self.is_backfill(client));
        if let Some(out) = self.out_ext.as_mut().filter(|_| !is_internal) {
            out.push(output);
        }
    }
}
