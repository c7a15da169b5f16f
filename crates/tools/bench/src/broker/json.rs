//! Measures the CPU time that each way of publishing and receiving JSON needs for the month of flights.
//!
//! All work is done by `enroute` processes, so two builds can be compared. Their runs alternate, each with a new broker.

use crate::Failure;
use crate::driver::count;
use crate::forward::broker::BrokerCommand;
use crate::forward::network::free_port;
use crate::forward::process::Process;
use crate::report::median;
use crate::table::rounded;
use crate::workload::flights::json_lines;
use enroute_testkit::mqtt::{Client, Connect, Kind, Message, Version};
use enroute_testkit::{ProcessGuard, TempDir};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Timeout for a connection, a read or a subscriber.
const TIMEOUT: Duration = Duration::from_secs(120);
const CONFIG: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/broker/json.toml");

/// Parameters of the benchmark.
#[derive(clap::Args)]
pub struct Options {
    /// Path of the `enroute` program [default: beside this program]
    #[arg(long, value_name = "FILE")]
    enroute: Option<PathBuf>,
    /// Path of another `enroute` program to compare with
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Number of events in each run
    #[arg(long, default_value_t = 300_000, value_parser = count(1..))]
    events: usize,
    /// Number of runs, of which the median is shown
    #[arg(long, default_value_t = 3, value_parser = count(1..))]
    rounds: usize,
    /// The paths to measure, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_value = "pub,http,mqtt,sub,stream")]
    paths: Vec<DataPath>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum DataPath {
    Pub,
    Http,
    Mqtt,
    Sub,
    Stream,
}

impl DataPath {
    /// Returns the name of the path, and of the process whose CPU time counts.
    fn labels(self) -> (&'static str, &'static str) {
        match self {
            DataPath::Pub => ("`enroute pub FILE`", "`pub`"),
            DataPath::Http => ("`POST /v1/events`", "broker"),
            DataPath::Mqtt => ("MQTT PUBLISH, QoS 0", "broker"),
            DataPath::Sub => ("`enroute sub`", "`sub`"),
            DataPath::Stream => ("`GET /v1/events`", "broker"),
        }
    }
}

/// The records, one per line, in memory and in a file.
struct Input {
    text: String,
    count: usize,
    file: PathBuf,
}

/// Runs the benchmark and prints the table.
///
/// # Errors
/// If a process fails, or an event is lost.
pub fn run(options: &Options) -> Result<(), String> {
    crate::allocation::stop_counting();
    measure_all(options).map_err(|error| error.to_string())
}

fn measure_all(options: &Options) -> Result<(), Failure> {
    let beside = std::env::current_exe()?.with_file_name("enroute");
    let programs: Vec<&PathBuf> =
        [options.enroute.as_ref().unwrap_or(&beside)].into_iter().chain(&options.baseline).collect();
    let text = json_lines().split_inclusive('\n').cycle().take(options.events).collect();
    let directory = TempDir::new_in(std::env::temp_dir(), "json")?;
    let file = directory.join("flights.jsonl");
    let input = Input { text, count: options.events, file };
    fs::File::create_new(&input.file)?.write_all(input.text.as_bytes())?;

    let comparison = if options.baseline.is_some() { " baseline, CPU µs | ratio |" } else { "" };
    println!("| path | events/s | measured process | CPU µs per event |{comparison}");
    println!("| --- | ---: | --- | ---: |{}", " ---: |".repeat(comparison.matches('|').count()));
    for &path in &options.paths {
        let mut runs = vec![Vec::new(); programs.len()];
        for _ in 0..options.rounds {
            for (program, runs) in programs.iter().zip(&mut runs) {
                runs.push(Broker::start(program)?.measure(path, &input)?);
            }
        }
        let micros = |runs: &[Run]| median(runs.iter().map(|run| run.cpu_seconds)) * 1e6 / input.count as f64;
        let rate = rounded(input.count as f64 / median(runs[0].iter().map(|run| run.seconds)));
        let ((name, process), own) = (path.labels(), micros(&runs[0]));
        let baseline = runs.get(1).map(|runs| format!(" {:.2} | {:.1} |", micros(runs), micros(runs) / own));
        println!("| {name} | {rate} | {process} | {own:.2} |{}", baseline.unwrap_or_default());
    }
    Ok(())
}

#[derive(Clone, Copy)]
struct Run {
    seconds: f64,
    cpu_seconds: f64,
}

/// A broker with both gateways.
struct Broker<'p> {
    program: &'p Path,
    process: Process,
    http_port: u16,
    mqtt_port: u16,
}

/// An `enroute sub` that is killed on drop.
struct Subscriber(ProcessGuard);

impl Subscriber {
    fn wait(mut self) -> Result<(), Failure> {
        let mut messages = String::new();
        self.0.stderr.take().ok_or("no output")?.read_to_string(&mut messages)?;
        if self.0.wait()?.success() { Ok(()) } else { Err(format!("sub has failed: {messages}").into()) }
    }
}

impl Broker<'_> {
    fn start(program: &Path) -> Result<Broker<'_>, Failure> {
        let (port, http_port, mqtt_port) = (free_port()?, free_port()?, free_port()?);
        let mut broker = BrokerCommand::new(program, port);
        let command = broker.command.args(["--config", CONFIG]);
        command.args(["--http", &format!("127.0.0.1:{http_port}"), "--mqtt", &format!("127.0.0.1:{mqtt_port}")]);
        let process = broker.start(&program.display().to_string())?;
        Ok(Broker { program, process, http_port, mqtt_port })
    }

    fn measure(&self, path: DataPath, input: &Input) -> Result<Run, Failure> {
        let subscriber = match path {
            DataPath::Sub => Some(self.subscribe("TRUE", input.count)?),
            // QoS 0 has no receipts, so a subscriber checks that the fields of some payloads became attributes.
            DataPath::Mqtt => Some(self.subscribe("kind = 'weather'", input.text.matches("\"weather\"").count())?),
            DataPath::Pub | DataPath::Http | DataPath::Stream => None,
        };
        let (started, broker_before, mut children_before) =
            (Instant::now(), self.process.processor_seconds(), children_seconds()?);
        match path {
            DataPath::Pub | DataPath::Sub => self.publish(input)?,
            DataPath::Http => self.post(input)?,
            DataPath::Mqtt => self.publish_mqtt(input)?,
            DataPath::Stream => self.stream(input)?,
        }
        if let Some(subscriber) = subscriber {
            children_before = children_seconds()?;
            subscriber.wait()?;
        }
        let cpu_seconds = match path {
            DataPath::Pub | DataPath::Sub => children_seconds()? - children_before,
            DataPath::Http | DataPath::Mqtt | DataPath::Stream => self.process.processor_seconds() - broker_before,
        };
        Ok(Run { seconds: started.elapsed().as_secs_f64(), cpu_seconds })
    }

    fn client(&self, subcommand: &str) -> Command {
        let mut command = Command::new(self.program);
        command.args([subcommand, "--broker", &self.process.address]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        command
    }

    fn publish(&self, input: &Input) -> Result<(), Failure> {
        let output = self.client("pub").arg(&input.file).output()?;
        let messages = String::from_utf8_lossy(&output.stderr);
        let is_complete = messages.replace(',', "").contains(&format!("published {} event", input.count));
        if output.status.success() && is_complete { Ok(()) } else { Err(format!("pub has failed: {messages}").into()) }
    }

    /// Returns when the subscriber has printed its first message, which confirms the subscription.
    fn subscribe(&self, filter: &str, count: usize) -> Result<Subscriber, Failure> {
        let limits = ["--count", &count.to_string(), "--timeout", &format!("{TIMEOUT:?}")];
        let mut subscriber = Subscriber(ProcessGuard::spawn(self.client("sub").args(limits).arg(filter))?);
        subscriber.0.stderr.as_mut().ok_or("no output")?.read_exact(&mut [0])?;
        Ok(subscriber)
    }

    fn post(&self, input: &Input) -> Result<(), Failure> {
        let (mut socket, length) = (connect(self.http_port)?, input.text.len());
        write!(socket, "POST /v1/events HTTP/1.0\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n")?;
        socket.write_all(input.text.as_bytes())?;
        let mut response = String::new();
        socket.read_to_string(&mut response)?;
        let is_complete = response.contains(&format!(r#"{{"published":{},"incomplete""#, input.count));
        if is_complete { Ok(()) } else { Err(format!("the request has failed: {response:.500}").into()) }
    }

    /// Speaks MQTT 3.1.1. The last message has QoS 1, so its acknowledgement marks the end.
    fn publish_mqtt(&self, input: &Input) -> Result<(), Failure> {
        let mut client = Client::open((Ipv4Addr::LOCALHOST, self.mqtt_port), TIMEOUT)?;
        client.connect(&Connect::new("b"))?;
        for line in input.text.lines() {
            client.queue(&Message::new("nyc/flights", line).encode(Version::V3))?;
        }
        client.send_message(&Message { qos: 1, id: 1, ..Message::new("e", "") })?;
        client.expect(Kind::PubAck)?;
        Ok(())
    }

    /// Receives what `pub` publishes as JSON lines. Server-sent events use the same encoder.
    fn stream(&self, input: &Input) -> Result<(), Failure> {
        let mut socket = connect(self.http_port)?;
        write!(socket, "GET /v1/events?filter=TRUE&count={} HTTP/1.0\r\nHost: localhost\r\n\r\n", input.count)?;
        let mut response = BufReader::with_capacity(256 << 10, socket);
        // The response starts when the subscription is active.
        response.fill_buf()?;
        let reader = std::thread::spawn(move || {
            // Any other line in the body is a notice of a loss, or the heartbeat of an idle stream.
            let body = response.split(b'\n').map_while(Result::ok).skip_while(|line| line != b"\r").skip(1);
            body.take_while(|line| line.starts_with(br#"{"id""#)).count()
        });
        self.publish(input)?;
        match reader.join() {
            Ok(count) if count == input.count => Ok(()),
            count => Err(format!("the stream had {} of {} events", count.unwrap_or(0), input.count).into()),
        }
    }
}

/// Connects to a gateway, which starts to listen shortly after its broker.
fn connect(port: u16) -> Result<TcpStream, Failure> {
    let deadline = Instant::now() + TIMEOUT;
    let socket = loop {
        match TcpStream::connect((Ipv4Addr::LOCALHOST, port)) {
            Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(5)), // sleep: between attempts
            result => break result?,
        }
    };
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

/// Returns the CPU time of the child processes that have been waited for.
fn children_seconds() -> Result<f64, Failure> {
    let text = fs::read_to_string("/proc/self/stat")?;
    // Their user and system time are the 14th and 15th fields after the name, in hundredths of a second.
    let fields = text.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace();
    Ok(fields.skip(13).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / 100.0)
}
