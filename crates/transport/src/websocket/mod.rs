//! WebSocket, for connections through a reverse proxy.
//!
//! libp2p's transport does the WebSocket handshake and the framing. The usual encryption runs inside it, so the proxy
//! can neither read nor change the traffic. A listener speaks plain WebSocket, because the proxy terminates TLS. A
//! dialler adds the TLS of `wss://` in [`trust`], because libp2p's own cannot use the system's certificates.

pub(crate) mod trust;

use crate::address::WebSocketPart;
use crate::dns::{NEXT_ADDRESS_DELAY, resolve};
use crate::handover::{self, Duplex, Tcp};
use crate::meter::MeteredSocket;
use crate::{CoalescingStream, TransportOptions, check_address};
use futures::future::{BoxFuture, FutureExt, Ready, ready, select_ok};
use futures::io::{AsyncRead, AsyncWrite};
use libp2p::core::transport::{DialOpts, ListenerId, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, Transport};
use libp2p_websocket::error::Error;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use trust::Trust;

/// The size of the messages and TLS records that are sent. A proxy forwards each only when it is complete, and the
/// broker behind it must see progress on a slow link before its heartbeats time out.
const MAX_SENT_BYTES: usize = 4 << 10;
/// The largest message that a listener buffers. Other libp2p implementations send up to 64 KiB.
const MAX_RECEIVED_BYTES: usize = 128 << 10;

/// The stream below WebSocket. The buffer joins a frame's header with its payload.
type Socket = CoalescingStream<Box<dyn Duplex>>;
type Framed = libp2p_websocket::Config<Sockets>;
type Connecting = BoxFuture<'static, io::Result<Messages>>;

/// Dials `ws` and `wss` addresses, and listens on `ws` addresses.
pub(crate) struct WebSocket {
    plain: Framed,
    secure: Framed,
}

impl WebSocket {
    /// `step_timeout` limits each step of establishing a connection.
    pub(crate) fn new(options: &TransportOptions, step_timeout: Duration) -> WebSocket {
        let framed = |trust| {
            let mut framed = Framed::new(Sockets {
                listeners: Tcp::new(options.handover.clone(), step_timeout),
                trust,
                step_timeout,
            });
            framed.set_max_data_size(MAX_RECEIVED_BYTES);
            framed
        };
        WebSocket { plain: framed(None), secure: framed(Some(Trust { ca_file: options.ca_file.clone() })) }
    }
}

impl Transport for WebSocket {
    type Output = Messages;
    type Error = io::Error;
    type ListenerUpgrade = Connecting;
    type Dial = Connecting;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.plain.listen_on(id, address).map_err(|error| error.map(describe))
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.plain.remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Connecting, TransportError<io::Error>> {
        let Some(part) = WebSocketPart::of(&address) else {
            return Err(TransportError::MultiaddrNotSupported(address));
        };
        // The address may come from another broker, and its host and path become part of an HTTP request.
        check_address(&address).map_err(|error| TransportError::Other(io::Error::other(error)))?;
        let framed = if part.is_secure { &mut self.secure } else { &mut self.plain };
        let plain_address = address.iter().take(2).chain([Protocol::Ws(part.path)]).collect();
        framed.dial(plain_address, options).map(connecting).map_err(|error| error.map(describe))
    }

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<TransportEvent<Connecting, io::Error>> {
        let event = Pin::new(&mut self.get_mut().plain).poll(context);
        event.map(|event| event.map_upgrade(connecting).map_err(describe))
    }
}

fn connecting(handshake: <Framed as Transport>::Dial) -> Connecting {
    async move { Ok(Messages(Box::new(handshake.await.map_err(describe)?))) }.boxed()
}

/// Adds the likely mistake in the address or in the proxy's configuration.
fn describe(error: Error<io::Error>) -> io::Error {
    match error {
        Error::Transport(error) => error,
        Error::TooManyRedirects => io::Error::other(
            "the server redirects the WebSocket request; check the path, its final slash, and ws:// or wss://",
        ),
        Error::Handshake(cause) => io::Error::other(format!(
            "the WebSocket handshake failed ({cause}); check the path, and that the proxy passes the Upgrade header \
             to a running broker's ws:// listener"
        )),
        error => io::Error::other(error.to_string()),
    }
}

/// TCP connections to a host name or an IP address, with TLS if there is a `trust`.
struct Sockets {
    listeners: Tcp,
    trust: Option<Trust>,
    step_timeout: Duration,
}

impl Transport for Sockets {
    type Output = Socket;
    type Error = io::Error;
    type ListenerUpgrade = Ready<io::Result<Socket>>;
    type Dial = BoxFuture<'static, io::Result<Socket>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.listeners.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.listeners.remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        let (trust, step_timeout) = (self.trust.clone(), self.step_timeout);
        let dial = async move {
            let stream = MeteredSocket::tcp(connect(&address, options, step_timeout).await?, step_timeout);
            Ok(match trust {
                Some(trust) => socket(trust.connect(&address, stream).await?),
                None => socket(stream),
            })
        };
        Ok(dial.boxed())
    }

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        let step_timeout = self.step_timeout;
        let accept = |stream| socket(MeteredSocket::tcp(stream, step_timeout));
        let event = Pin::new(&mut self.get_mut().listeners).poll(context);
        event.map(|event| event.map_upgrade(|accepted| ready(accepted.into_inner().map(accept))))
    }
}

fn socket(stream: impl Duplex + 'static) -> Socket {
    CoalescingStream::new(Box::new(stream))
}

/// Returns the first connection to any of a host's addresses.
async fn connect(address: &Multiaddr, options: DialOpts, limit: Duration) -> io::Result<handover::Socket> {
    let attempts = (0..).zip(resolve(address).await?).map(|(index, address)| {
        let attempt = async move {
            tokio::time::sleep(NEXT_ADDRESS_DELAY * index).await; // sleep: the earlier addresses get a head start
            Tcp::new(None, limit).dial(address, options).map_err(io::Error::other)?.await
        };
        attempt.boxed()
    });
    Ok(select_ok(attempts).await?.0)
}

/// A byte stream that is sent as messages of at most [`MAX_SENT_BYTES`].
pub(crate) struct Messages(Box<dyn Duplex>);

impl AsyncRead for Messages {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &mut [u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_read(context, bytes)
    }
}

impl AsyncWrite for Messages {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, &bytes[..bytes.len().min(MAX_SENT_BYTES)])
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_close(context)
    }
}
