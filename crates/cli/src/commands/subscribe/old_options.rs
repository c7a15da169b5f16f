//! The command lines of release 0.1.1, which accepted some options without effect and gave `--within` another meaning.

use super::Options;
use crate::values;
use clap::Args;
use std::time::Duration;

/// The names that release 0.1.1 had for today's options.
#[derive(Args)]
pub(super) struct OldNames {
    #[arg(long, hide = true, value_name = "N", conflicts_with = "max_in_flight")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    at_once: Option<u16>,
    /// As `--ack-wait`, but a program is killed only if no other has finished for this long.
    #[arg(long, hide = true, value_name = "DURATION", conflicts_with = "ack_wait", value_parser = values::duration)]
    pub(super) within: Option<Duration>,
    /// As `--key`, but a consumer whose subscription cannot take the key attaches without it.
    #[arg(long, hide = true, value_name = "ATTR", conflicts_with = "key")]
    pub(super) by: Option<String>,
    #[arg(long, hide = true, value_name = "PROGRAM", conflicts_with = "exec")]
    pub(super) handle: Option<String>,
}

impl Options {
    /// Removes the options that release 0.1.1 accepted and ignored, and returns a warning for each. The other old names
    /// then set today's options.
    pub(super) fn adopt_old_names(&mut self) -> Vec<String> {
        let durable = self.durable.is_some();
        let group = self.group.is_some();
        let since = self.since.is_some();
        let shared_replay = self.shared && since && !durable;
        let has_one_consumer = !group && (since || durable && !self.shared);
        let handles = self.old.handle.is_some() || self.exec.is_some();
        let (old, mode) = (&mut self.old, if group { "with --group" } else { "with --since" });
        let ignored = [
            ("--shared", mode, shared_replay && !group && std::mem::take(&mut self.shared)),
            ("--within", mode, old.within.take_if(|_| group || shared_replay).is_some()),
            ("--handle", mode, old.handle.take_if(|_| shared_replay).is_some()),
            ("--at-once", mode, old.at_once.take_if(|_| shared_replay).is_some()),
            ("--by", "with a single consumer", old.by.take_if(|_| has_one_consumer).is_some()),
            ("--by", "with an empty name", old.by.take_if(|key| key.is_empty()).is_some()),
            ("--newest-by", mode, self.newest_by.take_if(|_| group).is_some()),
            ("--reply", "with --durable", self.reply.take_if(|_| durable && !handles).is_some()),
        ];
        self.max_in_flight = self.max_in_flight.or(old.at_once);
        self.ack_wait = self.ack_wait.or(old.within);
        self.key = self.key.take().or(old.by.clone());
        self.exec = self.exec.take().or(old.handle.take());
        let ignored = ignored.into_iter().filter(|(.., is_ignored)| *is_ignored);
        ignored.map(|(option, reason, _)| format!("warning: {option} has no effect {reason}, and is ignored")).collect()
    }
}
