//! The options of `enroute sub`, and the combinations that make sense.

use crate::connection::BrokerOption;
use crate::failure::Failure;
use crate::filter_text::Parameters;
use crate::output::EventFormat;
use crate::values::{self, Since};
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

const DURABLE: &str = "Durable subscriptions";
const WORKERS: &str = "Sharing events between consumers";
const REPLAY: &str = "Replay";
const EXIT: &str = "When to exit";

#[derive(Args)]
pub(crate) struct Options {
    /// Print the events that match this filter. Optional with --topic, or with --durable if the subscription exists
    ///
    /// With several filters, an event is printed once if any matches. Plain subscriptions are named 1, 2, and so on.
    #[arg(value_name = "FILTER", required_unless_present_any = ["durable", "topics"])]
    pub(super) filters: Vec<String>,
    /// Print only the messages of this MQTT topic filter, such as 'home/+/celsius' or 'home/#'. Repeatable
    ///
    /// With a filter too, a message must match both.
    #[arg(long = "topic", value_name = "PATTERN")]
    pub(super) topics: Vec<String>,
    #[command(flatten)]
    pub(super) parameters: Parameters,
    #[command(flatten)]
    pub(super) broker: BrokerOption,
    /// Print {"id":…,"subscriptions":[…],"attributes":{…},"payload":"…"} instead of only the attributes
    ///
    /// A payload that is not UTF-8 appears in base64 as "payload_base64". With --exec, the program reads this line.
    #[arg(long)]
    pub(super) full: bool,
    /// As --full, with "age_ms": the milliseconds since a durable event was published. An unknown age is omitted
    #[arg(long)]
    pub(super) age: bool,
    /// Print each event as a nested JSON document, as `pub --document` sent it, instead of its flat attributes
    ///
    /// With --full, "document" replaces "attributes". The programs of --exec and --reply read documents too, and the
    /// output of --reply is sent as one.
    #[arg(long)]
    pub(super) document: bool,
    /// Reply to requests: run this program for each one, with the event on standard input, and send its output
    #[arg(long, value_name = "PROGRAM")]
    pub(super) reply: Option<String>,

    /// Attach to this durable subscription, creating it if needed. The broker stores matching events while no consumer
    /// is connected
    ///
    /// Each event is acknowledged once its line is written, or on Linux once it is read from a pipe. `enroute durable`
    /// manages these subscriptions.
    #[arg(long, value_name = "NAME", value_parser = values::name, help_heading = DURABLE)]
    pub(super) durable: Option<String>,
    /// Narrow or replace the subscription's filter, or change its key, even if that discards waiting events
    #[arg(long, help_heading = DURABLE)]
    pub(super) force_filter: bool,
    /// Use the connected broker without looking for the subscription's home. This can create a second subscription
    #[arg(long, help_heading = DURABLE)]
    pub(super) here: bool,

    /// Share the durable subscription with other consumers: each event goes to one of them, at least once
    #[arg(long, help_heading = WORKERS)]
    pub(super) shared: bool,
    /// Join this queue group: each event goes to one of its members, at any broker, at most once
    #[arg(long, value_name = "NAME", value_parser = values::name, help_heading = WORKERS)]
    pub(super) group: Option<String>,
    /// Maximum unacknowledged events per consumer. Use 1 for slow jobs [default: 16]
    #[arg(long, value_name = "N", help_heading = WORKERS)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) max_in_flight: Option<u16>,
    /// Ack timeout, such as 30s: after it, this consumer's unacknowledged events are redelivered to others
    ///
    /// With --exec, a program that runs longer is killed with its process group, and only its event is redelivered.
    #[arg(long, value_name = "DURATION", value_parser = values::duration, help_heading = WORKERS)]
    pub(super) ack_wait: Option<Duration>,
    /// Ordering key: events with the same value of this attribute are delivered in order, to one consumer at a time
    #[arg(long, value_name = "ATTR", value_parser = values::attribute, help_heading = WORKERS)]
    pub(super) key: Option<String>,
    /// Run this program for each event, with the event on standard input. If it fails, the event is redelivered
    ///
    /// Up to --max-in-flight programs run concurrently. The last line of a failed program's standard error is recorded
    /// as the reason. Each run counts towards --count. With --count, --timeout or --exit-when-caught-up, the exit
    /// code is 1 if an event's last run has failed.
    #[arg(long, value_name = "PROGRAM", help_heading = WORKERS)]
    pub(super) exec: Option<String>,

    /// Replay durable events first, from this position: start, end, 2h (ago), 2026-12-24 (UTC), 2026-12-24T08:00+01:00,
    /// an event id or a resume token
    ///
    /// An event id resumes after that event, but only for the broker that published it. A resume token, which
    /// --resume-file saves, covers all brokers.
    #[arg(long, value_name = "POSITION", value_parser = values::since, help_heading = REPLAY)]
    pub(super) since: Option<Since>,
    /// Keep a resume token in this file, and resume from it if the file exists
    ///
    /// The token covers only lines that --durable would acknowledge, and the file is replaced atomically. If the file
    /// does not exist, the replay starts at --since, or now.
    #[arg(long, value_name = "FILE", help_heading = REPLAY)]
    pub(super) resume_file: Option<PathBuf>,
    /// From the history, print only the newest event for each value of this attribute. See also `enroute live`
    #[arg(long, value_name = "ATTR", value_parser = values::attribute, help_heading = REPLAY)]
    pub(super) newest_by: Option<String>,

    /// Exit after this many events
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), help_heading = EXIT)]
    pub(super) count: Option<u64>,
    /// Exit after this time, such as 10s. The exit code is 1 if --count or --exit-when-caught-up is still pending
    #[arg(long, value_name = "DURATION", value_parser = values::duration, help_heading = EXIT)]
    pub(super) timeout: Option<Duration>,
    /// Exit after the history of a replay, or the backlog of a durable subscription. The exit code is 1 after a gap
    #[arg(long, help_heading = EXIT)]
    pub(super) exit_when_caught_up: bool,
    /// Exit as soon as events are lost or delayed. Otherwise a loss gives a warning, and the exit code 1 at the end
    #[arg(long, help_heading = EXIT)]
    pub(super) fail_on_gap: bool,
}

impl Options {
    pub(crate) fn runs_program(&self) -> bool {
        self.exec.is_some() || self.reply.is_some()
    }

    pub(super) fn format(&self) -> EventFormat {
        EventFormat { full: self.full || self.age, age: self.age, document: self.document }
    }

    pub(super) fn is_replay(&self) -> bool {
        self.since.is_some() || self.resume_file.is_some()
    }

    /// Refuses every option that would have no effect. clap's `requires` cannot do this, because it does not fire when
    /// its target conflicts with another given option.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let durable = self.durable.is_some();
        let group = self.group.is_some();
        let replay = self.is_replay();
        let (has_filter, has_key) = (!self.filters.is_empty(), self.key.is_some());
        let conflicts = [
            (durable && group, "--durable cannot be combined with --group", "use --durable NAME --shared"),
            (
                durable && replay,
                "--durable cannot be combined with --since or --resume-file",
                "`enroute durable create --from` and `enroute durable seek` set a durable subscription's position",
            ),
            (
                group && replay,
                "--group cannot be combined with --since or --resume-file",
                "use `enroute durable create --from`, then --durable NAME --shared",
            ),
            (
                durable && self.reply.is_some(),
                "--durable cannot be combined with --reply, because requests are not stored",
                "use --reply alone, or with --group",
            ),
        ];
        if let Some((_, message, hint)) = conflicts.into_iter().find(|(applies, ..)| *applies) {
            return Err(Failure::usage(message).hint(hint));
        }
        let (shared, workers) = ("--durable NAME --shared", "--group, or --durable NAME --shared");
        let requirements = [
            ("--shared", self.shared, durable, "--durable"),
            ("--here", self.here, durable, "--durable"),
            ("--force-filter", self.force_filter, durable, "--durable"),
            (
                "--force-filter",
                self.force_filter,
                has_filter || has_key || !self.topics.is_empty(),
                "a filter or --key",
            ),
            ("--ack-wait", self.ack_wait.is_some(), self.shared, shared),
            ("--exec", self.exec.is_some(), self.shared, shared),
            ("--max-in-flight", self.max_in_flight.is_some(), self.shared || group, workers),
            ("--key", has_key, self.shared || group, workers),
            ("--newest-by", self.newest_by.is_some(), replay, "--since or --resume-file"),
            (
                "--exit-when-caught-up",
                self.exit_when_caught_up,
                durable || replay,
                "--durable, --since or --resume-file",
            ),
            ("--set", !self.parameters.is_empty(), has_filter, "a filter"),
        ];
        if let Some((option, .., needed)) = requirements.into_iter().find(|(_, given, met, _)| *given && !met) {
            return Err(Failure::usage(format!("{option} has no effect without {needed}")));
        }
        // The shell would run an empty program successfully, and so acknowledge every event.
        if [&self.exec, &self.reply].into_iter().flatten().any(|program| program.trim().is_empty()) {
            return Err(Failure::usage("the program of --exec or --reply is empty"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    #[derive(Parser)]
    enum Command {
        Sub(super::Options),
    }

    fn check(line: &str) -> Result<(), String> {
        let Command::Sub(options) =
            Command::try_parse_from(["enroute", "sub"].into_iter().chain(line.split(' '))).unwrap();
        options.check().map_err(|failure| failure.text())
    }

    #[test]
    fn each_option_has_an_effect_or_is_refused() {
        let modes = ["TRUE", "TRUE --since 1h", "TRUE --group g", "TRUE --durable d", "TRUE --durable d --shared"];
        for (option, accepted) in [
            ("--key a", "..+.+"),
            ("--max-in-flight 16", "..+.+"),
            ("--ack-wait 1s", "....+"),
            ("--exec cat --full", "....+"),
            ("--newest-by a", ".+..."),
            ("--resume-file f", "++..."),
            ("--reply cat", "+++.."),
            ("--here", "...++"),
            ("--force-filter", "...++"),
            ("--exit-when-caught-up", ".+.++"),
            ("--fail-on-gap", "+++++"),
            ("--document", "+++++"),
            ("--age", "+++++"),
            ("--topic a/#", "+++++"),
        ] {
            let outcome = |mode| if check(&format!("{mode} {option}")).is_ok() { '+' } else { '.' };
            assert_eq!(String::from_iter(modes.map(outcome)), accepted, "{option}");
        }
        for line in ["--durable d --force-filter", "--durable d --set a=1", "TRUE --group g --shared"] {
            assert!(check(line).unwrap_err().contains("has no effect"), "{line}");
        }
    }
}
