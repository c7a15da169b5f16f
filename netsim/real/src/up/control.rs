//! The private protocol from `netsim do` to `netsim up`: one line of JSON in each direction.
//!
//! It uses TCP on loopback, because a temporary directory can be too long for the path of a Unix socket. A secret in
//! the network's directory keeps other users out.

use super::Failure;
use super::arguments::Order;
use serde::{Deserialize, Serialize};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The file in a network's directory that has the address and the secret.
pub(super) const FILE: &str = "control";

const MAX_REQUEST_BYTES: u64 = 1 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) order: Order,
    pub(super) within_ms: u64,
}

/// The text to print, or the failure.
type Reply = Result<String, Failure>;

/// Sends a request to the network of a directory. One that is still starting replies when it is ready.
pub(super) async fn call(folder: &Path, request: &Request) -> Reply {
    let exchange = async {
        let (address, secret): (SocketAddr, u64) = serde_json::from_slice(&std::fs::read(folder.join(FILE))?)?;
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(line(&(secret, request)).as_bytes()).await?;
        let mut reply = String::new();
        match BufReader::new(stream).read_line(&mut reply).await? {
            0 => Err(io::Error::other("it has closed the connection")),
            _ => Ok(serde_json::from_str::<Reply>(&reply)?),
        }
    };
    exchange.await.map_err(|error| format!("`netsim up` did not reply: {error}"))?
}

pub(super) struct Listener {
    socket: TcpListener,
    secret: u64,
    reading: JoinSet<Option<(Request, Caller)>>,
}

impl Listener {
    pub(super) async fn open(folder: &Path) -> io::Result<Listener> {
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        // The hasher's keys come from the operating system.
        let secret = RandomState::new().hash_one(folder);
        let draft = folder.join(FILE).with_extension("new");
        std::fs::write(&draft, line(&(socket.local_addr()?, secret)))?;
        std::fs::rename(draft, folder.join(FILE))?;
        Ok(Listener { socket, secret, reading: JoinSet::new() })
    }

    /// The next valid request. Cancelling this loses none.
    pub(super) async fn next(&mut self) -> (Request, Caller) {
        loop {
            tokio::select! {
                accepted = self.socket.accept() => match accepted {
                    Ok((stream, _)) => drop(self.reading.spawn(read(stream, self.secret))),
                    Err(_) => tokio::task::yield_now().await,
                },
                Some(read) = self.reading.join_next() => if let Ok(Some(call)) = read {
                    return call;
                },
            }
        }
    }
}

async fn read(mut stream: TcpStream, secret: u64) -> Option<(Request, Caller)> {
    let (mut reader, mut text) = (BufReader::new((&mut stream).take(MAX_REQUEST_BYTES)), String::new());
    timeout(REQUEST_TIMEOUT, reader.read_line(&mut text)).await.ok()?.ok()?;
    let (given, request): (u64, Request) = serde_json::from_str(&text).ok()?;
    (given == secret).then_some((request, Caller(stream)))
}

/// A `netsim do` that awaits its reply.
pub(super) struct Caller(TcpStream);

impl Caller {
    pub(super) fn reply(mut self, reply: Reply) {
        tokio::spawn(async move { self.0.write_all(line(&reply).as_bytes()).await });
    }
}

pub(super) fn line(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain data") + "\n"
}
