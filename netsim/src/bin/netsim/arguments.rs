//! The command line.

use clap::{Parser, Subcommand};
use enroute_netsim::ScheduleKind;
use enroute_netsim::import::FleetOptions;
use std::ffi::OsString;
use std::path::PathBuf;

/// Simulate a whole Enroute network in one process and in virtual time.
#[derive(Parser)]
#[command(version)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Run a scenario and print a report.
    ///
    /// Exits with 0 if every check passed, 1 after a violation, and 2 if the scenario cannot be run.
    Run {
        /// The scenario file (TOML). See netsim/scenarios for examples.
        file: PathBuf,
        /// Override the scenario's random seed.
        #[arg(long)]
        seed: Option<u64>,
        /// Override the number of leaves in a fleet scenario.
        #[arg(long)]
        leaves: Option<usize>,
        /// Print the report as JSON.
        #[arg(long)]
        json: bool,
        /// Write a trace with one line for each broker output and each fault.
        #[arg(long, value_name = "FILE")]
        trace: Option<PathBuf>,
        /// Also write the report as a self-contained HTML page with charts.
        #[arg(long, value_name = "FILE")]
        html: Option<PathBuf>,
        /// Also write the report's tables as CSV files in this directory.
        #[arg(long, value_name = "FOLDER")]
        csv: Option<PathBuf>,
    },
    /// Convert the directory of a fleet, or a topology file, to a runnable scenario on standard output.
    ///
    /// Reads the files of `enroute fleet init` and `enroute fleet add`, the output of `enroute status --json`,
    /// spreadsheets of links as CSV, GraphML (Topology Zoo, NetworkX, yEd), SNDlib, Rocketfuel and NetworkX JSON.
    Import {
        /// The directory of the fleet, the topology file, or - for standard input.
        file: PathBuf,
        /// The one-way delay of a fleet's uplinks, or of links that have none in the file. Default: 50 ms for a fleet,
        /// or else the median of the other links.
        #[arg(long, value_name = "MICROSECONDS")]
        delay_us: Option<u64>,
        /// A CSV file with each broker's name, latitude and longitude, used to estimate delays.
        #[arg(long, value_name = "FILE")]
        places: Option<PathBuf>,
        /// The unit of capacities that have none, such as Gbit/s.
        #[arg(long)]
        unit: Option<String>,
        #[command(flatten)]
        fleet: FleetOptions,
    },
    /// Fail each link in turn, and rank the failures by the deliveries that are missing or late.
    ///
    /// The exit codes are those of `run`.
    FailEach {
        /// The scenario file (TOML).
        file: PathBuf,
        /// Crash each core broker in turn instead.
        #[arg(long)]
        brokers: bool,
        /// Override the scenario's random seed.
        #[arg(long)]
        seed: Option<u64>,
        /// Print the report as JSON.
        #[arg(long)]
        json: bool,
        /// Also write the report as a self-contained HTML page with a map.
        #[arg(long, value_name = "FILE")]
        html: Option<PathBuf>,
    },
    /// Run a scenario with many seeds and parameter values, and report means with confidence intervals.
    ///
    /// The exit codes are those of `run`.
    Sweep {
        /// The scenario file (TOML).
        file: PathBuf,
        /// The number of seeds, starting with the scenario's.
        #[arg(long, default_value_t = 10)]
        seeds: u64,
        /// A field and its values, such as topology.brokers=50,100,200 or step.1.rate=10,20. Repeat it to
        /// run every combination.
        #[arg(long, value_name = "FIELD=VALUES")]
        set: Vec<String>,
        /// Report the figures of `compare`, with a column for each routing scheme.
        #[arg(long)]
        schemes: bool,
        /// Also write runs.csv and means.csv in this directory.
        #[arg(long, value_name = "FOLDER")]
        csv: Option<PathBuf>,
        /// Print the report as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Compare two JSON reports.
    ///
    /// Exits with 0 if they are equal, 1 if they differ, and 2 if one cannot be read.
    Diff {
        /// A report from `run --json`.
        first: PathBuf,
        /// The report to compare it with.
        second: PathBuf,
        /// Print the report as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Compare Enroute's routing with flooding and with a shared spanning tree.
    ///
    /// All three get the same workload and faults, and are counted from the first client on. The tree has its root at
    /// the centre, and uses advertisements and hop-by-hop covering, as SIENA does.
    Compare {
        /// The scenario file (TOML).
        file: PathBuf,
        /// Run this many consecutive seeds, and report means with confidence intervals.
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        seeds: Option<u64>,
        /// Also write runs.csv and means.csv in this directory.
        #[arg(long, value_name = "FOLDER")]
        csv: Option<PathBuf>,
        /// Override the scenario's random seed.
        #[arg(long)]
        seed: Option<u64>,
        /// Print the report as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Repeat the scalability experiment from the SIENA paper (2001).
    ///
    /// Compares centralised, hierarchical and peer-to-peer routing with Enroute as the number of subscribers grows.
    /// The exit codes are those of `run`.
    Siena {
        /// The number of sites. Each has one broker.
        #[arg(long, default_value_t = 100)]
        sites: usize,
        /// The number of publishers ("objects of interest" in the paper).
        #[arg(long, default_value_t = 10)]
        objects: usize,
        /// The number of events per publisher.
        #[arg(long, default_value_t = 10)]
        events: u64,
        /// The numbers of subscribers ("interested parties"), with one run for each.
        #[arg(long, value_delimiter = ',', default_values_t = [1, 10, 100, 1_000, 10_000])]
        parties: Vec<usize>,
        /// The random seed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Print the report as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Run a scenario with real broker processes.
    ///
    /// Passes its arguments to `netsim-real`, which must be in the same directory as this program.
    #[command(disable_help_flag = true)]
    Real {
        /// The scenario file and options. Use --help to list the options.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        arguments: Vec<OsString>,
    },
    /// Start a network of real brokers on this machine, for your own programs and tests.
    #[command(disable_help_flag = true)]
    Up {
        /// The network, the options and a command. Use --help to list them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Cause or repair a fault in a network that `netsim up` has started.
    #[command(disable_help_flag = true)]
    Do {
        /// The step and its options. Use --help to list them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Run random fault schedules and check every invariant.
    ///
    /// A failing schedule is shrunk and saved as a scenario file. Exits with 0 if every schedule passed, 1 if one
    /// failed, and 2 if the schedules cannot be run.
    Explore {
        /// The number of schedules.
        #[arg(long, default_value_t = 100)]
        seeds: u64,
        /// The first seed. The schedules use consecutive seeds.
        #[arg(long, default_value_t = 1)]
        first_seed: u64,
        /// The number of brokers in each network, including leaves.
        #[arg(long, default_value_t = 30)]
        brokers: usize,
        /// Run only one kind of schedule: ordinary, general, slow-links, mqtt, sets, archives, recovery, hubs, replays, backlogs,
        /// slow-clients, strains or hand-overs.
        #[arg(long)]
        kind: Option<ScheduleKind>,
        /// Stop after this many failures.
        #[arg(long, default_value_t = 3)]
        failures: usize,
        /// The most runs to spend on shrinking one failure.
        #[arg(long, default_value_t = 600)]
        shrink_runs: usize,
        /// The directory for failing scenarios, which are named explore-SEED.toml.
        #[arg(long, default_value = ".")]
        out: PathBuf,
        /// Print the report as JSON.
        #[arg(long)]
        json: bool,
    },
}
