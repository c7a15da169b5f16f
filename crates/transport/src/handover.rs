//! TCP listeners that bind no port, and receive the connections that a proxy has accepted.

use crate::listen::ip_of;
use futures::channel::mpsc;
use futures::future::{BoxFuture, FutureExt, Ready, ready};
use futures::io::{AsyncRead, AsyncWrite};
use futures::stream::StreamExt;
use libp2p::core::transport::{DialOpts, ListenerId, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, Transport, tcp};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

type Event = TransportEvent<Ready<io::Result<Socket>>, io::Error>;

/// Passes connections to a transport that binds no TCP ports itself. A replica uses it, because its ports stay open
/// while its broker starts and stops, and because some of its clients have connected to another machine.
#[derive(Clone, Default)]
pub struct Handover(Arc<AssertUnwindSafe<Mutex<Vec<Listener>>>>);

struct Listener {
    id: ListenerId,
    address: Multiaddr,
    events: mpsc::UnboundedSender<Event>,
}

impl Handover {
    /// Hands over a connection that was accepted at the address `listener`. It is closed if no transport listens there.
    pub fn pass_socket(&self, listener: SocketAddr, socket: tokio::net::TcpStream, client: SocketAddr) {
        self.pass(listener, Socket::Tcp(tcp::tokio::TcpStream(socket)), client);
    }

    /// Like [`Handover::pass_socket`], for a stream that carries the bytes of a connection from `client`.
    pub fn pass_stream(
        &self,
        listener: SocketAddr,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        client: SocketAddr,
    ) {
        self.pass(listener, Socket::Proxied(Box::new(stream)), client);
    }

    fn pass(&self, listener: SocketAddr, socket: Socket, client: SocketAddr) {
        let local_addr = multiaddr(listener);
        if let Some(listener) = self.0.lock().iter().rfind(|listener| listener.address == local_addr) {
            let _ = listener.events.unbounded_send(Event::Incoming {
                listener_id: listener.id,
                upgrade: ready(Ok(socket)),
                local_addr,
                send_back_addr: multiaddr(client),
            });
        }
    }
}

impl fmt::Debug for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handover")
    }
}

impl PartialEq for Handover {
    fn eq(&self, other: &Handover) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Handover {}

fn multiaddr(address: SocketAddr) -> Multiaddr {
    Multiaddr::from(address.ip()).with(Protocol::Tcp(address.port()))
}

/// libp2p's TCP transport, whose listeners take their connections from a [`Handover`] if there is one.
pub(crate) struct Tcp {
    inner: tcp::tokio::Transport,
    handover: Option<Handover>,
    dial_timeout: Duration,
    sender: mpsc::UnboundedSender<Event>,
    events: mpsc::UnboundedReceiver<Event>,
}

impl Tcp {
    pub(crate) fn new(handover: Option<Handover>, dial_timeout: Duration) -> Tcp {
        let (sender, events) = mpsc::unbounded();
        Tcp {
            inner: tcp::tokio::Transport::new(tcp::Config::new().nodelay(true)),
            handover,
            dial_timeout,
            sender,
            events,
        }
    }
}

impl Transport for Tcp {
    type Output = Socket;
    type Error = io::Error;
    type ListenerUpgrade = Ready<io::Result<Socket>>;
    type Dial = BoxFuture<'static, io::Result<Socket>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        let Some(handover) = &self.handover else { return self.inner.listen_on(id, address) };
        let mut parts = address.iter().skip(1).filter(|part| !matches!(part, Protocol::P2p(_)));
        let (Some(ip), Some(Protocol::Tcp(port)), None) = (ip_of(&address), parts.next(), parts.next()) else {
            return Err(TransportError::MultiaddrNotSupported(address.clone()));
        };
        let address = multiaddr(SocketAddr::new(ip, port));
        let _ = self.sender.unbounded_send(Event::NewAddress { listener_id: id, listen_addr: address.clone() });
        let mut listeners = handover.0.lock();
        listeners.retain(|listener| !listener.events.is_closed());
        listeners.push(Listener { id, address, events: self.sender.clone() });
        Ok(())
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        match &self.handover {
            Some(handover) => handover.0.lock().extract_if(.., |listener| listener.id == id).count() > 0,
            None => self.inner.remove_listener(id),
        }
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        let (dial, limit) = (self.inner.dial(address, options)?, self.dial_timeout);
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the connection attempt timed out");
        // libp2p's timers need a thread that a forked child lacks.
        Ok(async move { tokio::time::timeout(limit, dial).await.map_err(late)?.map(Socket::Tcp) }.boxed())
    }

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Event> {
        if let Poll::Ready(Some(event)) = self.events.poll_next_unpin(context) {
            return Poll::Ready(event);
        }
        let event = Pin::new(&mut self.inner).poll(context);
        event.map(|event| event.map_upgrade(|accepted| ready(accepted.into_inner().map(Socket::Tcp))))
    }
}

pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Duplex for S {}

/// A TCP connection, or a stream that stands for one.
pub(crate) enum Socket {
    Tcp(tcp::tokio::TcpStream),
    Proxied(Box<dyn Duplex>),
}

impl Socket {
    /// The file descriptor, if this process has the connection's socket.
    pub(crate) fn descriptor(&self) -> Option<i32> {
        match self {
            #[cfg(unix)]
            Socket::Tcp(socket) => Some(std::os::fd::AsRawFd::as_raw_fd(&socket.0)),
            _ => None,
        }
    }

    fn stream(self: Pin<&mut Self>) -> Pin<&mut dyn Duplex> {
        Pin::new(match self.get_mut() {
            Socket::Tcp(socket) => socket,
            Socket::Proxied(stream) => &mut **stream,
        })
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &mut [u8]) -> Poll<io::Result<usize>> {
        self.stream().poll_read(context, bytes)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.stream().poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(context)
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_close(context)
    }
}
