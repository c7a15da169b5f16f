//! Measures a broker with many persistent MQTT sessions and retained messages: the CPU time of the first and the last
//! thousand sessions, the memory, and the time until it serves again after `kill -9`.
//!
//!     cargo run --release -p enroute-gateway --example devices -- target/release/enroute 100000
//!
//! Each session has one QoS 1 subscription. The example runs the program itself, in a temporary directory, and reads
//! its CPU time and memory from Linux's `/proc`. It fails if a session or a message is missing after the restart.

use std::error::Error;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The number of devices that connect at the same time, so that they share the disk's syncs.
const CONCURRENCY: usize = 50;
/// The number of sessions whose CPU time is compared.
const SAMPLE: usize = 1_000;
const TIMEOUT: Duration = Duration::from_secs(60);

type Failure = Box<dyn Error + Send + Sync>;

struct Broker {
    program: String,
    directory: PathBuf,
    port: u16,
    process: Option<Child>,
}

impl Broker {
    /// Starts the program, after killing the previous run, and waits for a CONNACK.
    fn restart(&mut self) -> Result<(), Failure> {
        self.kill();
        let mut command = Command::new(&self.program);
        command.args(["run", "--listen", "127.0.0.1:0", "--mqtt", &format!("127.0.0.1:{}", self.port), "--data-dir"]);
        self.process = Some(command.arg(&self.directory).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
        let deadline = Instant::now() + TIMEOUT;
        while let Err(error) = Client::connect(self.port, "probe", true) {
            if Instant::now() > deadline {
                return Err(format!("the broker does not serve: {error}").into());
            }
            std::thread::sleep(Duration::from_millis(10)); // sleep: between attempts
        }
        Ok(())
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // It may have ended already.
            let _ = process.kill().and_then(|()| process.wait());
        }
    }

    fn proc(&self) -> PathBuf {
        format!("/proc/{}", self.process.as_ref().map_or(0, Child::id)).into()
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

impl Drop for Broker {
    fn drop(&mut self) {
        self.kill();
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// An MQTT 3.1.1 client for packets of less than 128 bytes.
struct Client {
    stream: TcpStream,
    is_present: bool,
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

impl Client {
    fn connect(port: u16, id: &str, is_clean: bool) -> Result<Client, Failure> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut client = Client { stream, is_present: false };
        client.send(0x10, &[text("MQTT"), vec![4, u8::from(is_clean) << 1, 0, 0], text(id)].concat())?;
        let [flags, 0] = client.expect(2)?[..] else { return Err(format!("the broker refuses {id}").into()) };
        client.is_present = flags == 1;
        Ok(client)
    }

    fn send(&mut self, first: u8, content: &[u8]) -> io::Result<()> {
        self.stream.write_all(&[&[first, content.len() as u8], content].concat())
    }

    /// Reads a packet of this type, and returns its content.
    fn expect(&mut self, kind: u8) -> Result<Vec<u8>, Failure> {
        let mut header = [0; 2];
        self.stream.read_exact(&mut header)?;
        let mut content = vec![0; header[1].into()];
        self.stream.read_exact(&mut content)?;
        if header[0] >> 4 == kind { Ok(content) } else { Err(format!("unexpected packet {:#x}", header[0]).into()) }
    }

    fn subscribe(&mut self, pattern: &str, qos: u8) -> Result<(), Failure> {
        self.send(0x82, &[vec![0, 1], text(pattern), vec![qos]].concat())?;
        if self.expect(9)? == [0, 1, qos] { Ok(()) } else { Err(format!("{pattern} is refused").into()) }
    }

    /// Publishes with QoS 1 to the topics with these numbers.
    fn publish(&mut self, prefix: &str, numbers: std::ops::Range<usize>, is_retained: bool) -> Result<(), Failure> {
        for batch in numbers.collect::<Vec<_>>().chunks(500) {
            for (id, number) in (1_u16..).zip(batch) {
                let content = [text(&format!("{prefix}/{number}")), id.to_be_bytes().into(), vec![b'x'; 32]].concat();
                self.send(0x32 | u8::from(is_retained), &content)?;
            }
            batch.iter().try_for_each(|_| self.expect(4).map(drop))?;
        }
        Ok(())
    }

    /// Disconnects, and waits until the broker closes the connection, which keeps this side's ports free.
    fn leave(mut self) -> Result<(), Failure> {
        self.send(0xe0, &[])?;
        Ok(self.stream.read_to_end(&mut Vec::new()).map(drop)?)
    }
}

/// Lets the devices with these numbers connect, do something, and leave.
fn visit(
    port: u16,
    numbers: std::ops::Range<usize>,
    act: impl Fn(&mut Client, usize) -> Result<(), Failure> + Sync,
) -> Result<(), Failure> {
    let visit_one = |number| {
        let mut client = Client::connect(port, &format!("device-{number}"), false)?;
        act(&mut client, number).and_then(|()| client.leave())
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
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let directory = std::env::temp_dir().join(format!("enroute-devices-{}", std::process::id()));
    let mut broker = Broker { program, directory, port, process: None };
    broker.restart()?;
    println!("memory when empty: {} MB", broker.megabytes()?);

    let create = |numbers| visit(port, numbers, |client, number| client.subscribe(&format!("command/{number}"), 1));
    let mut publisher = Client::connect(port, "publisher", true)?;
    let first = broker.cpu_time_of(|| create(0..SAMPLE))?;
    let among_few = broker.cpu_time_of(|| publisher.publish("command", 0..SAMPLE, false))?;
    create(SAMPLE..count - SAMPLE)?;
    let last = broker.cpu_time_of(|| create(count - SAMPLE..count))?;
    println!("CPU time of the first {SAMPLE} sessions: {first:.0?}, and of the last: {last:.0?}");
    println!("memory with {count} sessions: {} MB", broker.megabytes()?);
    let among_all = broker.cpu_time_of(|| publisher.publish("command", SAMPLE..2 * SAMPLE, false))?;
    println!("CPU time of {SAMPLE} messages among {SAMPLE} sessions: {among_few:.0?}, and among all: {among_all:.0?}");
    publisher.publish("state", 0..count, true)?;
    println!("memory with {count} retained messages too: {} MB", broker.megabytes()?);
    publisher.publish("command", 2 * SAMPLE..count, false)?;
    println!("memory with one queued message for each session too: {} MB", broker.megabytes()?);

    let killed = Instant::now();
    broker.restart()?;
    println!("serves again {:.1?} after kill -9, with {} MB", killed.elapsed(), broker.megabytes()?);
    let mut reader = Client::connect(port, "reader", true)?;
    reader.subscribe("state/+", 0)?;
    (0..count).try_for_each(|_| reader.expect(3).map(drop))?;
    visit(port, 0..count, |client, number| match client.is_present {
        true => client.expect(3).map(drop),
        false => Err(format!("the session of device {number} is missing").into()),
    })?;
    println!("all sessions, queued messages and retained messages are there");
    Ok(())
}
