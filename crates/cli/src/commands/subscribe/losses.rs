//! Reports every way in which events fail to reach `sub`.

use super::Options;
use crate::failure::Failure;
use crate::output::tell;
use crate::table::counted;
use enroute_client::{BrokerId, Client, Gap};
use std::future::pending;

pub(super) struct Losses {
    client: Client,
    fail_on_gap: bool,
    /// Whether a lost connection is a failure, because the events that are published meanwhile do not reach the client.
    needs_connection: bool,
    /// The name of the durable subscription, which repeats a gap until a later event is acknowledged.
    durable: Option<String>,
    /// Whether there was a gap whose events will not follow, and one whose events may.
    has_loss: bool,
    has_delay: bool,
    /// The sources that were reported as unreachable, and not yet as complete.
    delayed: Vec<BrokerId>,
    /// The number of dropped events in the last warning.
    dropped: u64,
}

impl Losses {
    pub(super) fn new(client: Client, options: &Options) -> Losses {
        let survives_reconnects = options.is_replay() || options.durable.is_some();
        Losses {
            client,
            fail_on_gap: options.fail_on_gap,
            // The other members of a group get the events meanwhile.
            needs_connection: !survives_reconnects && (options.group.is_none() || options.fail_on_gap),
            durable: options.durable.clone(),
            has_loss: false,
            has_delay: false,
            delayed: Vec::new(),
            dropped: 0,
        }
    }

    /// Warns of losses as they happen. With `--fail-on-gap`, it returns after the first.
    pub(super) async fn watch(&mut self) -> Failure {
        let (mut dropped, mut connection) = (self.client.lost(), self.client.connection());
        loop {
            // A slow reader loses events all the time, so the count is printed only when it has doubled.
            let threshold = self.dropped.saturating_mul(2);
            let (client, watches_connection) = (self.client.clone(), self.fail_on_gap && self.needs_connection);
            let interrupted = async { connection.wait_for(|status| status.interruptions() > 0).await.is_ok() };
            tokio::select! {
                Some(gap) = client.next_gap() => self.report(gap),
                Some(source) = client.source_complete(&self.delayed), if !self.delayed.is_empty() => {
                    self.delayed.retain(|delayed| *delayed != source);
                    tell(format_args!("broker {source} is complete again: none of its events is delayed any more"));
                }
                true = async { dropped.wait_for(|&count| count > threshold).await.is_ok() } => self.report_dropped(),
                true = interrupted, if watches_connection => return connection_lost(),
                else => pending().await,
            }
            if self.fail_on_gap {
                return self.incomplete();
            }
        }
    }

    /// Prints the warnings that are still due at exit, and fails after a loss. `must_be_complete` makes a delay a
    /// failure too.
    pub(super) fn finish(&mut self, must_be_complete: bool) -> Result<(), Failure> {
        while let Some(gap) = self.client.try_next_gap() {
            self.report(gap);
        }
        self.report_dropped();
        if self.has_loss || self.dropped > 0 || (self.has_delay && (must_be_complete || self.fail_on_gap)) {
            return Err(self.incomplete());
        }
        if self.needs_connection && self.client.connection().borrow().interruptions() > 0 {
            return Err(connection_lost());
        }
        Ok(())
    }

    fn report(&mut self, gap: Gap) {
        self.has_loss |= !gap.is_unreachable();
        self.has_delay |= gap.is_unreachable();
        if gap.is_unreachable() && !self.delayed.contains(&gap.until.origin) {
            self.delayed.push(gap.until.origin);
        }
        tell(format_args!("warning: gap: events of broker {} may be missing: {gap}", gap.until.origin));
    }

    fn report_dropped(&mut self) {
        let dropped = *self.client.lost().borrow();
        if dropped > self.dropped {
            self.dropped = dropped;
            let events = counted(dropped, "event", "events");
            tell(format_args!("warning: gap: {events} lost so far, because they arrive faster than they are read"));
        }
    }

    fn incomplete(&self) -> Failure {
        let failure = Failure::new("the output may be incomplete: see the gaps above");
        match self.durable.as_ref().filter(|_| self.has_loss) {
            Some(name) => failure.hint(format!(
                "the subscription repeats this gap until a newer event is acknowledged; if none is expected, \
                 `enroute durable purge {name}` discards the gap together with the backlog"
            )),
            None => failure,
        }
    }
}

fn connection_lost() -> Failure {
    Failure::new("the connection was lost, so events may be missing")
        .hint("--durable and --since continue after a reconnect without a gap")
}
