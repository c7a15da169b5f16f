//! A server process with its clients, which performs the steps of a schedule.

use super::recorder::{BARRIER, Recorder, Seen, Socket};
use super::schedule::{CLIENTS, Connect, Message, OBSERVER, Operation, Step, is_v5};
use crate::support::{Broker, DEADLINE, Running, TempDir};
use std::io;
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;

pub(super) struct Server {
    /// The program of Mosquitto, or `None` for Enroute.
    mosquitto: Option<PathBuf>,
    /// The process, and the address or the socket path at which it listens.
    process: Option<(Running, String)>,
    clients: [Option<Recorder>; CLIENTS],
    barriers: u64,
    scratch: TempDir,
}

impl Server {
    pub(super) fn new(mosquitto: Option<PathBuf>, scratch: TempDir) -> Server {
        let mut server = Server { mosquitto, process: None, clients: Default::default(), barriers: 0, scratch };
        server.start();
        server
    }

    fn start(&mut self) {
        let Some(program) = &self.mosquitto else {
            let mut broker = Broker::start(&["--mqtt", "127.0.0.1:0", "--data-dir", &self.scratch.path("data")]);
            let address = broker.running.line().strip_prefix("gateway mqtt://").unwrap().to_owned();
            self.process = Some((broker.running, address));
            return;
        };
        // Without `allow_duplicate_messages`, an MQTT 3.1.1 client gets the QoS of any one of its overlapping
        // subscriptions, and not the highest. `user` matters only to root.
        let (socket, directory) = (self.scratch.path("socket"), self.scratch.path(""));
        let configuration = format!(
            "listener 0 {socket}\nallow_anonymous true\nuser root\npersistence true\npersistence_location {directory}\n\
             allow_duplicate_messages true\nmax_inflight_messages 1000\nmax_queued_messages 100000\n"
        );
        let mut command = Command::new(program);
        command.args(["-c", &self.scratch.write("mosquitto.conf", &configuration)]);
        let mut running = Running::of(command).read_all();
        running.wait_for_message(" running");
        self.process = Some((running, socket));
    }

    fn open_socket(&self) -> io::Result<Box<dyn Socket>> {
        let (_, address) = self.process.as_ref().unwrap();
        if self.mosquitto.is_some() {
            let socket = UnixStream::connect(address)?;
            socket.set_read_timeout(Some(DEADLINE))?;
            return Ok(Box::new(socket));
        }
        let socket = TcpStream::connect(address)?;
        socket.set_read_timeout(Some(DEADLINE))?;
        socket.set_nodelay(true)?;
        Ok(Box::new(socket))
    }

    fn client(&mut self, client: usize) -> &mut Recorder {
        self.clients[client].as_mut().expect("the schedule has connected it")
    }

    fn connect(&mut self, client: usize, connect: &Connect) -> io::Result<()> {
        // Mosquitto 2.0.11 does not save a session that began with a clean start, so it gets the two in turn.
        if self.mosquitto.is_some() && connect.is_clean && connect.is_persistent {
            self.connect(client, &Connect { is_clean: true, ..Connect::default() })?;
            self.clients[client].take().unwrap().disconnect(false)?;
            return self.connect(client, &Connect { is_clean: false, ..connect.clone() });
        }
        let connected = Recorder::connect(self.open_socket()?, &format!("client{client}"), is_v5(client), connect)?;
        self.clients[client].replace(connected).map_or(Ok(()), |mut previous| previous.wait_until_closed())
    }

    /// Performs a step, and returns what each client has seen. No packet shows that a will has been published, so the
    /// barrier follows when the observer has the payloads in `awaited`.
    pub(super) fn perform(&mut self, (client, operation): &Step, awaited: &[&str]) -> io::Result<[Seen; CLIENTS]> {
        let client = *client;
        match operation {
            Operation::Connect(connect) => self.connect(client, connect)?,
            Operation::TakeOver { connect, previous } => {
                // Mosquitto 2.0.11 discards the will of a session that is resumed, contrary to [MQTT-3.1.2-8].
                if self.mosquitto.is_some() && previous.will.is_some() && previous.is_persistent && !connect.is_clean {
                    self.client(client).drop_connection()?;
                }
                self.connect(client, connect)?;
            }
            Operation::Disconnect { with_will } => self.clients[client].take().unwrap().disconnect(*with_will)?,
            Operation::Drop => self.clients[client].take().unwrap().drop_connection()?,
            Operation::Subscribe(subscribe) => self.client(client).subscribe(subscribe)?,
            Operation::Unsubscribe(pattern) => self.client(client).unsubscribe(pattern)?,
            Operation::Publish { message, repeats } => self.client(client).publish(message, *repeats)?,
            Operation::Burst(messages) => messages.iter().try_for_each(|it| self.client(client).publish(it, false))?,
            Operation::Stall(stall) => _ = self.client(client).stall.get_or_insert(*stall),
            Operation::Restart { is_crash } => return self.restart(*is_crash).map(|()| Default::default()),
        }
        for payload in awaited {
            self.client(OBSERVER).wait_for_message(payload)?;
        }
        self.barrier(if matches!(operation, Operation::Publish { .. } | Operation::Burst(_)) {
            client
        } else {
            OBSERVER
        })?;
        Ok(self.clients.each_mut().map(|it| it.as_mut().map(|it| std::mem::take(&mut it.seen)).unwrap_or_default()))
    }

    /// Publishes a QoS 1 message to all clients, which follows everything that the sender has published before.
    fn barrier(&mut self, sender: usize) -> io::Result<()> {
        self.barriers += 1;
        let barrier = Message { topic: BARRIER, payload: self.barriers.to_string(), qos: 1, ..Message::default() };
        self.client(sender).publish(&barrier, false)?;
        self.clients.iter_mut().flatten().try_for_each(|client| client.pass_barrier(&barrier.payload))
    }

    fn restart(&mut self, is_crash: bool) -> io::Result<()> {
        // A barrier is a write to the log, so the acknowledgements before it are stored too.
        self.barrier(OBSERVER)?;
        let (running, _) = self.process.take().unwrap();
        if is_crash && self.mosquitto.is_none() {
            running.kill();
        } else {
            running.signal("TERM");
            running.end().succeeds();
        }
        self.clients = Default::default();
        self.start();
        Ok(())
    }
}
