//! Three replicas on loopback.
//!
//! On a busy machine an election can happen at any time. A test must therefore repeat what a failover may interrupt,
//! and must not depend on a replica keeping its role.

use crate::support::{DEADLINE, Finished, Running, TempDir, enroute, run, until};
use enroute_testkit::reserve_port;
use serde_json::Value;
use std::fmt::Debug;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// The pause between attempts, which leaves the CPU to the replicas.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The addresses of one replica, each as `127.0.0.1:PORT`.
#[derive(Clone, Debug)]
pub(crate) struct Addresses {
    pub(crate) replica: String,
    pub(crate) probes: String,
    pub(crate) broker: String,
    pub(crate) http: String,
    pub(crate) mqtt: String,
}

impl Addresses {
    pub(crate) fn reserve() -> Addresses {
        let [replica, probes, broker, http, mqtt] = [(); 5].map(|()| format!("127.0.0.1:{}", reserve_port().unwrap()));
        Addresses { replica, probes, broker, http, mqtt }
    }
}

/// A replica set. Replicas are numbered from 0, and are killed on drop.
pub(crate) struct Set {
    pub(crate) addresses: [Addresses; 3],
    /// Further options of `enroute run`, for every replica that starts from now on.
    pub(crate) options: Vec<String>,
    running: [Option<Running>; 3],
    pub(crate) scratch: TempDir,
}

impl Set {
    /// Creates and starts a new set, and waits until it is healthy.
    pub(crate) fn start(name: &str) -> Set {
        let mut set = Set::prepare(name);
        set.create(&[]);
        set.start_all();
        set
    }

    /// Reserves the ports and the directory of a set.
    pub(crate) fn prepare(name: &str) -> Set {
        let addresses = [(); 3].map(|()| Addresses::reserve());
        Set { addresses, options: Vec::new(), running: [None, None, None], scratch: TempDir::new(name) }
    }

    /// Writes the set file, with these options of `enroute replicas new`.
    pub(crate) fn create(&self, options: &[&str]) {
        let addresses = self.addresses.each_ref().map(|addresses| addresses.replica.as_str());
        let created = run(&[&["replicas", "new"], options, &addresses].concat(), "").succeeds();
        std::fs::write(self.file(), created.stdout).unwrap();
    }

    pub(crate) fn file(&self) -> String {
        self.scratch.path("orders.set")
    }

    pub(crate) fn data_dir(&self, index: usize) -> String {
        self.scratch.path(&format!("data-{index}"))
    }

    /// Starts the replicas that are not running, and waits until the set is healthy.
    pub(crate) fn start_all(&mut self) {
        for index in 0..3 {
            if self.running[index].is_none() {
                self.start_replica(index);
            }
        }
        self.wait_until_healthy();
    }

    /// Starts a replica, and waits until it has bound its ports.
    pub(crate) fn start_replica(&mut self, index: usize) {
        let Addresses { replica, probes, broker, http, mqtt } = &self.addresses[index];
        let mut command = enroute(&["run", "--replicas", &self.file(), "--data-dir", &self.data_dir(index)]);
        command.args(["--replica-listen", replica, "--replica-http", probes]);
        command.args(["--listen", broker, "--http", http, "--mqtt", mqtt]).args(&self.options);
        let mut running = Running::of(command).read_all();
        while !running.line().starts_with("replica ") {}
        self.running[index] = Some(running);
    }

    /// Takes a replica's process out of the set, to stop it.
    pub(crate) fn take(&mut self, index: usize) -> Running {
        self.running[index].take().expect("the replica is running")
    }

    /// Sends a signal to a running replica.
    pub(crate) fn signal(&self, index: usize, name: &str) {
        self.running[index].as_ref().expect("the replica is running").signal(name);
    }

    /// A replica's own status, if it answers.
    pub(crate) fn status(&self, index: usize) -> Option<Value> {
        let (_, body) = request(&self.addresses[index].probes, "GET /status", "", "").ok()?;
        serde_json::from_str(&body).ok()
    }

    /// Waits until all running replicas are ready and one of them leads. Returns the leader.
    pub(crate) fn wait_until_healthy(&self) -> usize {
        let running = || (0..3).filter(|&index| self.running[index].is_some());
        eventually("a healthy set", || {
            let statuses: Vec<_> = running().map(|index| (index, self.status(index).unwrap_or_default())).collect();
            let leaders: Vec<_> = statuses.iter().filter(|(_, status)| status["role"] == "leader").collect();
            match leaders[..] {
                [(leader, _)] if statuses.iter().all(|(_, status)| status["ready"] == true) => Ok(*leader),
                _ => Err(statuses.clone()),
            }
        })
    }

    /// Waits until the set is healthy, and returns a running follower.
    pub(crate) fn follower(&self) -> usize {
        let leader = self.wait_until_healthy();
        (0..3).find(|&index| index != leader && self.running[index].is_some()).unwrap()
    }

    /// Kills the leader, and waits until another replica has taken over. Returns the killed one.
    pub(crate) fn kill_leader(&mut self) -> usize {
        let leader = self.wait_until_healthy();
        self.take(leader).kill();
        self.wait_until_healthy();
        leader
    }

    /// Runs a client command through one replica.
    pub(crate) fn run(&self, index: usize, arguments: &[&str], input: &str) -> Finished {
        run(&[arguments, &["--broker", &self.addresses[index].broker]].concat(), input)
    }

    /// Repeats an idempotent client command through a follower until it succeeds.
    pub(crate) fn run_until_success(&self, arguments: &[&str], input: &str) -> Finished {
        eventually(&arguments.join(" "), || {
            let finished = self.run(self.follower(), arguments, input);
            if finished.code == Some(0) { Ok(finished) } else { Err(finished) }
        })
    }
}

impl Drop for Set {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (index, running) in self.running.iter_mut().enumerate() {
                if let Some(running) = running {
                    eprintln!("the log of replica {index}:\n{}", running.messages_so_far());
                }
            }
        }
    }
}

/// Repeats an attempt until it succeeds.
pub(crate) fn eventually<T: Debug, E: Debug>(what: &str, mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let paced = || attempt().inspect_err(|_| std::thread::sleep(RETRY_INTERVAL)); // sleep: between attempts
    until(what, paced, Result::is_ok).unwrap()
}

/// Sends an HTTP request such as `GET /path`, and returns the status code and the body of the response.
pub(crate) fn request(address: &str, line: &str, headers: &str, body: &str) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    let head = format!("{line} HTTP/1.0\r\nhost: {address}\r\ncontent-length: {}\r\n{headers}", body.len());
    stream.write_all(format!("{head}\r\n{body}").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let parsed = response.split_once("\r\n\r\n").and_then(|(head, body)| Some((head.get(9..12)?.parse().ok()?, body)));
    parsed.map(|(code, body)| (code, body.to_owned())).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
