//! The command lines of `netsim up` and `netsim do`.

use clap::error::{ContextKind, ContextValue};
use clap::{Args, Parser, Subcommand, value_parser};
use enroute_netsim::layout::parse_bandwidth;
use enroute_netsim::{Runner, ScenarioError};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::path::PathBuf;

const UP_EXAMPLES: &str = "Examples:
  netsim up ring 5 --leaves 2
  netsim up line berlin paris tokyo -- pytest
  netsim up sites.toml -- ./test.sh
  netsim up line hub edge --config all.toml --config hub=hub.toml

The command finds a broker such as berlin in NETSIM_BERLIN_BROKER, NETSIM_BERLIN_HTTP, NETSIM_BERLIN_MQTT and
NETSIM_BERLIN_MQTT_PORT. NETSIM_NETWORK names a JSON file with all addresses. `netsim do` causes faults.";

const DO_EXAMPLES: &str = "Examples:
  netsim do cut berlin tokyo
  netsim do partition berlin,paris tokyo
  netsim do slow berlin tokyo --delay-ms 300 --bandwidth '256 kbit/s' --one-way
  netsim do heal-all";

#[derive(Parser)]
#[command(name = "netsim", bin_name = "netsim")]
pub(super) enum Arguments {
    /// Start a network of real brokers on loopback, for your own programs and tests.
    ///
    /// With a command, the network lasts until that ends, and netsim exits with its code. Without one, it lasts until
    /// Ctrl-C, and exits with 1 if a broker has died. Exits with 2 if the network cannot be started.
    #[command(after_help = UP_EXAMPLES, arg_required_else_help = true)]
    Up(Up),
    /// Cause or repair a fault in a network that `netsim up` has started.
    ///
    /// Exits with 0 when the step has taken effect, with 1 if the brokers do not converge in time, and with 2 if the
    /// step cannot be done.
    #[command(after_help = DO_EXAMPLES, arg_required_else_help = true)]
    #[command(subcommand_value_name = "STEP", subcommand_help_heading = "Steps")]
    Do {
        /// The network's name or JSON file. Default: the only one that is running.
        #[arg(long, short, global = true, env = "NETSIM_NETWORK", value_name = "NAME")]
        network: Option<String>,
        /// The time that the brokers have to converge.
        #[arg(long, global = true, default_value_t = 60_000, value_name = "MS")]
        within_ms: u64,
        #[command(subcommand)]
        order: Order,
    },
    /// Kill the processes of the command of a `netsim up` that was killed. Only its guard runs this.
    #[command(hide = true)]
    EndCommand { marker: String, group: String },
}

impl Arguments {
    /// Reads this process's command line. It exits after the help, and after any error other than a refused step.
    pub(super) fn read() -> Result<Arguments, ScenarioError> {
        Arguments::try_parse().map_err(|error| refused_step(&error).unwrap_or_else(|| error.exit()))
    }
}

/// The refusal of a step that `netsim do` has no subcommand for.
fn refused_step(error: &clap::Error) -> Option<ScenarioError> {
    match error.get(ContextKind::InvalidSubcommand)? {
        ContextValue::String(name) if !Runner::of_step(name).is_empty() => Runner::Do.check(name).err(),
        _ => None,
    }
}

#[derive(Args)]
pub(super) struct Up {
    /// A scenario file (TOML), or a shape: line, ring, star, tree, clique or random.
    pub(super) scenario: PathBuf,
    /// After a shape, the number of brokers or their names.
    pub(super) brokers: Vec<String>,
    /// Add this many leaves to a shape.
    #[arg(long, value_name = "NUMBER")]
    pub(super) leaves: Option<u16>,
    /// A configuration file as for `enroute run`, for all brokers or for one. It can be repeated.
    ///
    /// A file for one broker overrides those for all. Settings that netsim makes itself, such as `listen`, `peers` and
    /// `data_dir`, are refused.
    #[arg(long, value_name = "[BROKER=]FILE")]
    pub(super) config: Vec<String>,
    /// The name for `netsim do --network`. Default: that of the file or shape, with a number if it is in use.
    #[arg(long)]
    pub(super) name: Option<String>,
    /// The broker executable. Default: `enroute` beside this program or on the PATH.
    #[arg(long, value_name = "PATH")]
    pub(super) enroute: Option<PathBuf>,
    /// Override the scenario's random seed.
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// Keep the brokers' data directories, configurations and logs in this directory.
    #[arg(long, value_name = "FOLDER")]
    pub(super) keep: Option<PathBuf>,
    /// Print the addresses as one line of JSON.
    #[arg(long)]
    pub(super) json: bool,
    /// The program to run once the network is ready, and its arguments.
    #[arg(last = true)]
    pub(super) command: Vec<OsString>,
}

/// A step of `netsim do`.
#[derive(Subcommand, Serialize, Deserialize)]
pub(super) enum Order {
    /// Close a link's connections and refuse new ones. With --one-way, the data stops silently instead.
    Cut(Direction),
    /// End all faults of a link.
    Heal(Direction),
    /// End all faults of all links.
    HealAll,
    /// Cut all links between groups of brokers. The brokers that are in no group form a last one.
    Partition {
        /// The brokers of a group, with commas between them.
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
        /// Stop only the data from each group to the later ones.
        #[arg(long)]
        one_way: bool,
    },
    /// Add delay or loss to a link, or change its rate, until it is healed.
    Slow {
        #[command(flatten)]
        link: Direction,
        #[command(flatten)]
        by: Impairment,
    },
    /// Hold back a link's data without closing it. This returns when the stall begins.
    Stall {
        #[command(flatten)]
        link: Direction,
        /// The duration. Default: until the link is healed.
        #[arg(long)]
        ms: Option<u64>,
    },
    /// Kill a broker with SIGKILL.
    Crash(Broker),
    /// Stop a broker cleanly.
    Stop(Broker),
    /// Start a broker again, with its data and its ports. A running one is first stopped cleanly.
    Restart(Broker),
    /// Start all crashed and stopped brokers again.
    RestartAll,
    /// Suspend a broker's process with SIGSTOP.
    Freeze(Broker),
    /// Let a frozen broker continue.
    Thaw(Broker),
    /// Wait until the brokers have noticed every fault, and nothing is queued or in flight.
    Settle,
    /// Show the brokers and links, with their addresses and faults.
    Status {
        /// Print them as one line of JSON.
        #[arg(long)]
        json: bool,
    },
    /// Print the network's variables, for `eval "$(netsim do env)"`.
    Env,
}

#[derive(Args, Serialize, Deserialize)]
pub(super) struct Broker {
    /// The broker's name.
    pub(super) broker: String,
}

#[derive(Args, Serialize, Deserialize)]
pub(super) struct Direction {
    /// The broker at one end of the link.
    pub(super) from: String,
    /// The broker at its other end.
    pub(super) to: String,
    /// Affect only the data that FROM sends to TO.
    #[arg(long)]
    pub(super) one_way: bool,
}

#[derive(Args, Serialize, Deserialize)]
#[group(required = true)]
pub(super) struct Impairment {
    /// The extra one-way delay.
    #[arg(long, value_name = "MS", value_parser = value_parser!(u64).range(..60_000))]
    pub(super) delay_ms: Option<u64>,
    /// The same in microseconds, as a scenario has it. It also delays control messages.
    #[arg(long, value_name = "US", conflicts_with = "delay_ms", value_parser = value_parser!(u64).range(..60_000_000))]
    pub(super) events_us: Option<u64>,
    /// Like --events-us. A real link is one connection, so the longer of the two delays all of it.
    #[arg(long, value_name = "US", conflicts_with = "delay_ms", value_parser = value_parser!(u64).range(..60_000_000))]
    pub(super) control_us: Option<u64>,
    /// Bytes per second, or a rate such as '256 kbit/s'.
    #[arg(long, value_name = "RATE", value_parser = bandwidth)]
    pub(super) bandwidth: Option<u64>,
    /// The packet loss rate, from 0 to 0.5. A lost packet arrives one round trip later.
    #[arg(long, value_name = "RATE", value_parser = loss)]
    pub(super) loss: Option<f64>,
}

fn bandwidth(text: &str) -> Result<u64, &'static str> {
    parse_bandwidth(text)
        .filter(|&rate| rate > 0)
        .ok_or("expected bytes per second above 0, or a rate such as '256 kbit/s'")
}

fn loss(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|rate| (0.0..=0.5).contains(rate)).ok_or("expected a number from 0 to 0.5")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_subcommands_are_the_steps_that_do_accepts() {
        let command = Order::augment_subcommands(clap::Command::new("do"));
        let mut names: Vec<&str> = command.get_subcommands().map(clap::Command::get_name).collect();
        names.retain(|name| !["status", "env"].contains(name));
        names.sort_unstable();
        assert_eq!(names, Runner::Do.steps());
    }

    #[test]
    fn a_step_of_another_runner_is_refused_by_name() {
        let refusal = |line: &str| {
            let error = Arguments::try_parse_from(line.split(' ')).err().expect("an error");
            refused_step(&error).map(|refusal| refusal.to_string())
        };
        let flap = "`do` does not accept the step `flap`, which works only with `run`, `later` and `real`";
        assert_eq!(refusal("netsim do -n sites flap a b --times 3").as_deref(), Some(flap));
        assert_eq!(refusal("netsim do stauts"), None);
        assert_eq!(refusal("netsim do cut a"), None);
    }
}
