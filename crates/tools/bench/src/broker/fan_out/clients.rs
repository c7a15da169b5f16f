//! One publisher and its subscribers, which cost the same in every protocol: they only count a marker in each payload.

use crate::Failure;
use enroute_testkit::mqtt::{Client, Connect, Message, Version};
use std::io::{self, Read, Write};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The time after which a message counts as lost.
const TIMEOUT: Duration = Duration::from_secs(30);
/// This byte occurs once in each payload, and in no header.
const MARKER: u8 = b'~';

#[derive(Clone, Copy)]
pub(super) enum Protocol {
    Mqtt,
    Nats,
    ServerSentEvents,
}

impl Protocol {
    fn connect(self, address: &str, id: &str, subscribes: bool) -> io::Result<TcpStream> {
        let socket = std::net::TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        match self {
            Protocol::Mqtt => {
                let mut client = Client::new(&socket, Version::V3);
                client.connect(&Connect { keep_alive: u16::MAX, ..Connect::new(id) })?;
                if subscribes {
                    client.subscribe("quotes", 0)?;
                }
            }
            Protocol::Nats => {
                let subscription = if subscribes { "SUB quotes 1\r\n" } else { "" };
                exchange(&socket, &format!("CONNECT {{\"verbose\":false}}\r\n{subscription}PING\r\n"), "PONG")?;
            }
            Protocol::ServerSentEvents if subscribes => {
                let headers = "Host: localhost\r\nAccept: text/event-stream\r\n\r\n";
                exchange(&socket, &format!("GET /v1/events?filter=price%3E0 HTTP/1.1\r\n{headers}"), " 200 OK")?;
            }
            Protocol::ServerSentEvents => {}
        }
        socket.set_nonblocking(true)?;
        TcpStream::from_std(socket)
    }

    /// A publication of 100 bytes of JSON.
    fn publication(self) -> Vec<u8> {
        let payload = format!(r#"{{"symbol":"ACME","price":101.25,"note":"{:x<58}"}}"#, char::from(MARKER));
        let length = payload.len();
        match self {
            Protocol::Mqtt => Message::new("quotes", &payload).encode(Version::V3),
            Protocol::Nats => format!("PUB quotes {length}\r\n{payload}\r\n").into(),
            Protocol::ServerSentEvents => {
                format!("POST /v1/events HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{payload}")
                    .into()
            }
        }
    }
}

/// Sends a request, and reads until the response contains `expected`.
fn exchange(mut socket: &std::net::TcpStream, request: &str, expected: &str) -> io::Result<()> {
    socket.write_all(request.as_bytes())?;
    let (mut response, mut buffer) = (String::new(), [0; 1_024]);
    while !response.contains(expected) {
        match socket.read(&mut buffer) {
            Ok(length @ 1..) => response += &String::from_utf8_lossy(&buffer[..length]),
            _ => return Err(io::Error::other(format!("the server did not accept a client: {response}"))),
        }
    }
    Ok(())
}

async fn count_markers(mut socket: TcpStream, total: watch::Sender<usize>) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(64 << 10);
    while socket.read_buf(&mut buffer).await? > 0 {
        let markers: usize = buffer.drain(..).map(|byte| usize::from(byte == MARKER)).sum();
        total.send_modify(|total| *total += markers);
    }
    Ok(())
}

pub(super) struct Clients {
    publisher: OwnedWriteHalf,
    publication: Vec<u8>,
    subscribers: usize,
    sent: usize,
    received: watch::Receiver<usize>,
    _readers: JoinSet<io::Result<()>>,
}

impl Clients {
    pub(super) fn connect(protocol: Protocol, address: &str, subscribers: usize) -> io::Result<Clients> {
        let ((total, received), mut readers) = (watch::channel(0), JoinSet::new());
        for number in 0..subscribers {
            readers
                .spawn(count_markers(protocol.connect(address, &format!("subscriber{number}"), true)?, total.clone()));
        }
        let (mut responses, publisher) = protocol.connect(address, "publisher", false)?.into_split();
        readers.spawn(async move { tokio::io::copy(&mut responses, &mut tokio::io::sink()).await.map(drop) });
        Ok(Clients {
            publisher,
            publication: protocol.publication(),
            subscribers,
            sent: 0,
            received,
            _readers: readers,
        })
    }

    /// Publishes some messages in one write.
    pub(super) async fn publish(&mut self, messages: usize) -> io::Result<()> {
        self.sent += messages;
        self.publisher.write_all(&self.publication.repeat(messages)).await
    }

    /// Waits until at most `window` messages are on their way, and returns the number of deliveries so far.
    pub(super) async fn wait(&mut self, window: usize) -> Result<usize, Failure> {
        let (least, most) = (self.sent.saturating_sub(window) * self.subscribers, self.sent * self.subscribers);
        drop(tokio::time::timeout(TIMEOUT, self.received.wait_for(|received| *received >= least)).await);
        match *self.received.borrow() {
            received if (least..=most).contains(&received) => Ok(received),
            received => Err(format!("{received} of {most} deliveries arrived").into()),
        }
    }
}
