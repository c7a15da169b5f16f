//! Measures a broker with many persistent MQTT sessions and retained messages: the CPU time of the first and the last
//! thousand sessions, the memory, and the time until it serves again after `kill -9`.
//!
//!     cargo run --release -p enroute-gateway --example devices -- target/release/enroute 100000
//!
//! Each session has one QoS 1 subscription. The example runs the program itself, in a temporary directory, and reads
//! its CPU time and memory from Linux's `/proc`. It fails if a session or a message is missing after the restart.

use enroute_testkit::mqtt::{Client, Connect, Kind, Message};
use enroute_testkit::{ProcessGuard, TempDir, reserve_port};
use std::error::Error;
use std::fs;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The number of devices that connect at the same time, so that they share the disk's syncs.
const CONCURRENCY: usize = 50;
/// The number of sessions whose CPU time is compared.
const SAMPLE: usize = 1_000;
const TIMEOUT: Duration = Duration::from_secs(60);

type Failure = Box<dyn Error + Send + Sync>;

struct Broker {
    program: String,
    port: u16,
    process: Option<ProcessGuard>,
    directory: TempDir,
}

impl Broker {
    /// Starts the program, after killing the previous run, and waits for a CONNACK.
    fn restart(&mut self) -> Result<(), Failure> {
        self.process = None;
        let mut command = Command::new(&self.program);
        command.args(["run", "--listen", "127.0.0.1:0", "--mqtt", &format!("127.0.0.1:{}", self.port), "--data-dir"]);
        command.arg(&*self.directory).stdout(Stdio::null()).stderr(Stdio::null());
        self.process = Some(ProcessGuard::spawn(&mut command)?);
        let deadline = Instant::now() + TIMEOUT;
        while let Err(error) = connect(self.port, "probe") {
            if Instant::now() > deadline {
                return Err(format!("the broker does not serve: {error}").into());
            }
            std::thread::sleep(Duration::from_millis(10)); // sleep: between attempts
        }
        Ok(())
    }

    fn proc(&self) -> PathBuf {
        format!("/proc/{}", self.process.as_ref().map_or(0, |process| process.id())).into()
    }

    /// The CPU time of the threads that are running now.
    fn cpu_time(&self) -> Result<Duration, Failure> {
        let mut nanoseconds = 0;
        for thread in fs::read_dir(self.proc().join("task"))? {
            let text = fs::read_to_string(thread?.path().join("schedstat"))?;
            nanoseconds += text.split(' ').next().unwrap_or_default().parse::<u64>()?;
        }
        Ok(Duration::from_nanos(nanoseconds))
    }

    fn cpu_time_of(&self, work: impl FnOnce() -> Result<(), Failure>) -> Result<Duration, Failure> {
        let before = self.cpu_time()?;
        work()?;
        Ok(self.cpu_time()?.saturating_sub(before))
    }

    fn megabytes(&self) -> Result<u64, Failure> {
        let status = fs::read_to_string(self.proc().join("status"))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).ok_or("no VmRSS")?;
        Ok(line.trim_end_matches("kB").trim().parse::<u64>()? * 1_024 / 1_000_000)
    }
}

/// Connects with a clean session.
fn connect(port: u16, id: &str) -> io::Result<Client> {
    let mut client = Client::open(("127.0.0.1", port), TIMEOUT)?;
    client.connect(&Connect::new(id))?;
    Ok(client)
}

/// Publishes with QoS 1 to the topics with these numbers.
fn publish(client: &mut Client, prefix: &str, numbers: Range<usize>, retain: bool) -> Result<(), Failure> {
    for batch in numbers.collect::<Vec<_>>().chunks(500) {
        for (id, number) in (1..).zip(batch) {
            let topic = format!("{prefix}/{number}");
            client.send_message(&Message { qos: 1, id, retain, ..Message::new(&topic, &[b'x'; 32]) })?;
        }
        batch.iter().try_for_each(|_| client.expect(Kind::PubAck).map(drop))?;
    }
    Ok(())
}

/// Lets the devices with these numbers connect, do something, and leave. `act` gets the number, and whether the
/// session is present.
fn visit(
    port: u16,
    numbers: Range<usize>,
    act: impl Fn(&mut Client, usize, bool) -> io::Result<()> + Sync,
) -> Result<(), Failure> {
    let visit_one = |number| -> Result<(), Failure> {
        let mut client = Client::open(("127.0.0.1", port), TIMEOUT)?;
        let is_present = client.connect(&Connect { is_clean: false, ..Connect::new(&format!("device-{number}")) })?;
        act(&mut client, number, is_present)?;
        client.send(Kind::Disconnect, &[])?;
        // Letting the broker close the connection keeps this side's ports free.
        Ok(client.wait_until_closed()?)
    };
    std::thread::scope(|scope| {
        let spawn = |first| {
            let share = numbers.clone().skip(first).step_by(CONCURRENCY);
            scope.spawn(|| { share }.try_for_each(&visit_one))
        };
        let threads: Vec<_> = (0..CONCURRENCY).map(spawn).collect();
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| "a device has panicked")?)
    })
}

fn main() -> Result<(), Failure> {
    let mut arguments = std::env::args().skip(1);
    let program = arguments.next().ok_or("give the path of the enroute program, and the number of sessions")?;
    let count: usize = arguments.next().map_or(Ok(100_000), |text| text.parse())?;
    if count < 2 * SAMPLE {
        return Err(format!("the number of sessions must be at least {}", 2 * SAMPLE).into());
    }
    let port = reserve_port()?;
    let directory = TempDir::new("devices");
    let mut broker = Broker { program, directory, port, process: None };
    broker.restart()?;
    println!("memory when empty: {} MB", broker.megabytes()?);

    let create = |numbers| visit(port, numbers, |client, number, _| client.subscribe(&format!("command/{number}"), 1));
    let mut publisher = connect(port, "publisher")?;
    let first = broker.cpu_time_of(|| create(0..SAMPLE))?;
    let among_few = broker.cpu_time_of(|| publish(&mut publisher, "command", 0..SAMPLE, false))?;
    create(SAMPLE..count - SAMPLE)?;
    let last = broker.cpu_time_of(|| create(count - SAMPLE..count))?;
    println!("CPU time of the first {SAMPLE} sessions: {first:.0?}, and of the last: {last:.0?}");
    println!("memory with {count} sessions: {} MB", broker.megabytes()?);
    let among_all = broker.cpu_time_of(|| publish(&mut publisher, "command", SAMPLE..2 * SAMPLE, false))?;
    println!("CPU time of {SAMPLE} messages among {SAMPLE} sessions: {among_few:.0?}, and among all: {among_all:.0?}");
    publish(&mut publisher, "state", 0..count, true)?;
    println!("memory with {count} retained messages too: {} MB", broker.megabytes()?);
    publish(&mut publisher, "command", 2 * SAMPLE..count, false)?;
    println!("memory with one queued message for each session too: {} MB", broker.megabytes()?);

    let killed = Instant::now();
    broker.restart()?;
    println!("serves again {:.1?} after kill -9, with {} MB", killed.elapsed(), broker.megabytes()?);
    let mut reader = connect(port, "reader")?;
    reader.subscribe("state/+", 0)?;
    (0..count).try_for_each(|_| reader.expect(Kind::Publish).map(drop))?;
    visit(port, 0..count, |client, number, is_present| match is_present {
        true => client.expect(Kind::Publish).map(drop),
        false => Err(io::Error::other(format!("the session of device {number} is missing"))),
    })?;
    println!("all sessions, queued messages and retained messages are there");
    Ok(())
}
