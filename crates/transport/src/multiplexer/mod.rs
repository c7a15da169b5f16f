//! libp2p's yamux, with frames as large as a Noise message and with limits on unread data.
//!
//! libp2p's own wrapper can configure the number of streams, but not the frame size or the receive window.

mod driver;
mod socket;

use crate::ConnectionMeter;
use driver::ConnectionDriver;
use futures::io::{AsyncRead, AsyncWrite};
use futures::ready;
use futures::task::AtomicWaker;
use libp2p::core::UpgradeInfo;
use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent};
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};
use socket::YamuxSocket;
use std::collections::VecDeque;
use std::future::{Ready, poll_fn, ready};
use std::io;
use std::iter::{Once, once};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::Sleep;
use yamux::{Connection, ConnectionError, Mode};

/// Maximum streams per connection. Links and clients use one or two, but a gateway may open a session for each of its
/// clients. A peer that opens more gets a GoAway and loses the connection.
const MAX_STREAMS: usize = 512;
/// The initial receive window of each stream, fixed by the protocol, and the total by which a connection's windows may
/// grow on fast, high-latency paths. On a slow link, this much data can also be in flight ahead of a control message.
const STREAM_WINDOW: usize = 256 << 10;
const MAX_WINDOW_GROWTH: usize = 16 << 20;
/// Maximum payload of a frame, chosen so that the frame and its header fit into libp2p's largest Noise message.
const MAX_FRAME_PAYLOAD: usize = 65_535 - 1_024 - 12;
/// Up to this many streams of a connection write to the socket directly. For more, the connection's task coalesces
/// better.
const MAX_DIRECT_WRITERS: usize = 8;
/// Timeout for sending the last frames when closing, since the peer may be gone.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The multiplexer, for [`with_tcp`](libp2p::SwarmBuilder::with_tcp).
#[derive(Clone, Debug)]
pub struct Multiplexer(yamux::Config);

impl Multiplexer {
    /// Creates a multiplexer with Enroute's frame size and limits.
    #[expect(clippy::new_without_default, reason = "it is given where a function is wanted")]
    pub fn new() -> Multiplexer {
        let mut config = yamux::Config::default();
        config.set_max_num_streams(MAX_STREAMS);
        config.set_max_connection_receive_window(Some(MAX_STREAMS * STREAM_WINDOW + MAX_WINDOW_GROWTH));
        config.set_split_send_size(MAX_FRAME_PAYLOAD);
        Multiplexer(config)
    }
}

impl UpgradeInfo for Multiplexer {
    type Info = &'static str;
    type InfoIter = Once<Self::Info>;

    fn protocol_info(&self) -> Self::InfoIter {
        once("/yamux/1.0.0")
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> InboundConnectionUpgrade<S> for Multiplexer {
    type Output = Streams<S>;
    type Error = io::Error;
    type Future = Ready<io::Result<Streams<S>>>;

    fn upgrade_inbound(self, stream: S, _: Self::Info) -> Self::Future {
        ready(Ok(Streams::new(stream, self.0, Mode::Server)))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> OutboundConnectionUpgrade<S> for Multiplexer {
    type Output = Streams<S>;
    type Error = io::Error;
    type Future = Ready<io::Result<Streams<S>>>;

    fn upgrade_outbound(self, stream: S, _: Self::Info) -> Self::Future {
        ready(Ok(Streams::new(stream, self.0, Mode::Client)))
    }
}

/// The streams of a connection.
///
/// yamux makes progress on all streams only while it is polled for an inbound stream. Every poll therefore does that,
/// and inbound streams are queued until libp2p asks for them.
#[derive(Debug)]
pub struct Streams<S> {
    driver: Arc<ConnectionDriver<YamuxSocket<S>>>,
    meter: ConnectionMeter,
    /// Inbound streams that libp2p has not taken yet. The stream limit bounds this queue.
    opened: VecDeque<yamux::Stream>,
    /// The task that is waiting for an inbound stream.
    inbound_waker: Option<Waker>,
    /// The wakers of the streams in use.
    wakers: Vec<Weak<StreamWakers>>,
    /// The deadline for closing, once that has begun.
    close_deadline: Option<Pin<Box<Sleep>>>,
    task: Option<AbortHandle>,
}

/// A stream of a connection. Its reads and writes end when either side closes the connection.
#[derive(Debug)]
pub struct Stream<S> {
    stream: yamux::Stream,
    /// Dangling if the connection already had many streams when this one was opened.
    driver: Weak<ConnectionDriver<YamuxSocket<S>>>,
    meter: ConnectionMeter,
    wakers: Arc<StreamWakers>,
}

/// The tasks waiting on a stream. yamux does not wake them when the local side closes the connection.
#[derive(Debug, Default)]
struct StreamWakers {
    reader: AtomicWaker,
    writer: AtomicWaker,
}

impl<S> AsyncRead for Stream<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut [u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        // Register before checking the connection, because `poll_close` closes first and wakes afterwards.
        this.wakers.reader.register(context.waker());
        Pin::new(&mut this.stream).poll_read(context, into)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.wakers.writer.register(context.waker());
        let mut write = || Pin::new(&mut this.stream).poll_write(context, bytes);
        match this.driver.upgrade() {
            Some(driver) => driver.write_through(write),
            None => write(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.wakers.writer.register(context.waker());
        this.meter.reveal();
        Pin::new(&mut this.stream).poll_flush(context)
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.wakers.writer.register(context.waker());
        Pin::new(&mut this.stream).poll_close(context)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Streams<S> {
    fn new(socket: S, config: yamux::Config, mode: Mode) -> Streams<S> {
        let meter = ConnectionMeter::default();
        let connection = Connection::new(YamuxSocket::new(socket, meter.clone()), config, mode);
        Streams {
            driver: Arc::new(ConnectionDriver::new(connection)),
            meter,
            opened: VecDeque::new(),
            inbound_waker: None,
            wakers: Vec::new(),
            close_deadline: None,
            task: None,
        }
    }

    /// Spawns a dedicated task that drives the connection.
    pub(crate) fn with_task(mut self) -> Streams<S>
    where
        S: Send + 'static,
    {
        let driver = Arc::downgrade(&self.driver);
        let driving = poll_fn(move |context| {
            if let Some(driver) = driver.upgrade() {
                driver.drive_from_task(context);
            }
            Poll::<()>::Pending
        });
        self.task = Some(tokio::spawn(driving).abort_handle());
        self
    }

    /// Wraps a yamux stream for libp2p and registers its wakers.
    fn register(&mut self, stream: yamux::Stream) -> Stream<S> {
        let wakers = Arc::default();
        self.wakers.retain(|other| other.strong_count() > 0);
        self.wakers.push(Arc::downgrade(&wakers));
        let driver = if self.wakers.len() <= MAX_DIRECT_WRITERS { Arc::downgrade(&self.driver) } else { Weak::new() };
        Stream { stream, driver, meter: self.meter.clone(), wakers }
    }

    fn poll_opened(&mut self, context: &mut Context<'_>) -> Poll<io::Result<yamux::Stream>> {
        self.driver.poll_opened(context).map_err(into_io)
    }
}

impl<S> Drop for Streams<S> {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> StreamMuxer for Streams<S> {
    type Substream = Stream<S>;
    type Error = io::Error;

    fn poll_inbound(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<Stream<S>>> {
        let this = self.get_mut();
        if let Some(stream) = this.opened.pop_front() {
            return Poll::Ready(Ok(this.register(stream)));
        }
        let polled = this.poll_opened(context);
        if polled.is_pending() {
            this.inbound_waker = Some(context.waker().clone());
        }
        polled.map_ok(|stream| this.register(stream))
    }

    fn poll_outbound(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<Stream<S>>> {
        let this = self.get_mut();
        let polled = this.driver.with_connection(|connection| connection.poll_new_outbound(context)).map_err(into_io);
        polled.map_ok(|stream| this.register(stream))
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let polled = this.driver.with_connection(|connection| connection.poll_close(context)).map_err(into_io);
        // The streams are unusable from the first call on, so wake their tasks now.
        for wakers in this.wakers.drain(..).filter_map(|wakers| wakers.upgrade()) {
            wakers.reader.wake();
            wakers.writer.wake();
        }
        if polled.is_ready() {
            return polled;
        }
        let start = || Box::pin(tokio::time::sleep(CLOSE_TIMEOUT)); // sleep: the deadline for closing
        let deadline = this.close_deadline.get_or_insert_with(start);
        deadline.as_mut().poll(context).map(|()| Err(io::Error::from(io::ErrorKind::TimedOut)))
    }

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<StreamMuxerEvent>> {
        let this = self.get_mut();
        let stream = ready!(this.poll_opened(context))?;
        this.opened.push_back(stream);
        if let Some(waker) = this.inbound_waker.take() {
            waker.wake();
        }
        // More streams may be pending.
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

fn into_io(error: ConnectionError) -> io::Error {
    match error {
        ConnectionError::Io(error) => error,
        error => io::Error::other(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::{Either, join, select};
    use futures::{AsyncReadExt, AsyncWriteExt, FutureExt};
    use std::pin::pin;
    use tokio_util::compat::{Compat, TokioAsyncReadCompatExt};

    type End = Streams<Compat<tokio::io::DuplexStream>>;
    type Stream = super::Stream<Compat<tokio::io::DuplexStream>>;

    fn end(socket: tokio::io::DuplexStream, mode: Mode) -> End {
        Streams::new(socket.compat(), Multiplexer::new().0, mode)
    }

    fn pair() -> (End, End) {
        let (near, far) = tokio::io::duplex(1 << 16);
        (end(near, Mode::Client), end(far, Mode::Server))
    }

    async fn open(end: &mut End) -> io::Result<Stream> {
        poll_fn(|context| Pin::new(&mut *end).poll_outbound(context)).await
    }

    async fn opened(end: &mut End) -> io::Result<Stream> {
        poll_fn(|context| Pin::new(&mut *end).poll_inbound(context)).await
    }

    /// Drives a connection until it fails.
    async fn drive(mut end: End) -> io::Error {
        poll_fn(|context| Pin::new(&mut end).poll(context)).await.expect_err("a connection reports no events")
    }

    /// Opens a stream and passes one byte through it. Returns both ends and the future that drives the connections.
    async fn stream_between(
        (mut near, mut far): (End, End),
    ) -> (Stream, Stream, impl Future<Output = (io::Error, io::Error)>) {
        let mut writer = open(&mut near).await.unwrap();
        writer.write_all(&[0]).await.unwrap();
        let near = Box::pin(drive(near));
        let (mut reader, near) = match select(near, pin!(opened(&mut far))).await {
            Either::Left((error, _)) => panic!("{error}"),
            Either::Right((reader, near)) => (reader.unwrap(), near),
        };
        let both = Box::pin(join(near, drive(far)));
        let mut first = [9];
        let both = match select(both, reader.read_exact(&mut first)).await {
            Either::Left((errors, _)) => panic!("{errors:?}"),
            Either::Right((read, both)) => read.map(|()| both).unwrap(),
        };
        assert_eq!(first, [0]);
        (writer, reader, both)
    }

    #[tokio::test]
    async fn data_arrives_in_order() {
        let sent: Vec<u8> = (0..3_000_000_u32).map(|index| (index % 251) as u8).collect();
        let (mut writer, mut reader, both) = stream_between(pair()).await;
        let mut read = vec![0; sent.len()];
        let transfer = join(writer.write_all(&sent), reader.read_exact(&mut read));
        match select(both, pin!(transfer)).await {
            Either::Left((errors, _)) => panic!("{errors:?}"),
            Either::Right(((written, came), _)) => written.and(came).unwrap(),
        }
        assert!(read == sent);
    }

    /// Polls a connection once, as libp2p does when it is woken.
    fn poll_once(end: &mut End) {
        assert!(Pin::new(end).poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }

    #[tokio::test]
    async fn few_streams_write_to_the_socket_themselves() {
        let (socket, mut peer) = tokio::io::duplex(1 << 16);
        let mut end = end(socket, Mode::Client);
        let mut arrived = || {
            let mut bytes = Vec::new();
            let _ = tokio::io::AsyncReadExt::read_to_end(&mut peer, &mut bytes).now_or_never();
            bytes.ends_with(b"event")
        };
        let mut streams = Vec::new();
        for number in 1..=MAX_DIRECT_WRITERS + 1 {
            streams.push(open(&mut end).await.unwrap());
            poll_once(&mut end);
            streams[number - 1].write_all(b"event").await.unwrap();
            assert_eq!(arrived(), number <= MAX_DIRECT_WRITERS);
            poll_once(&mut end);
            assert_eq!(arrived(), number > MAX_DIRECT_WRITERS);
        }
    }

    #[tokio::test]
    async fn a_quiet_connection_sends_no_ping() {
        // The payload looks like a ping, and must pass.
        const PING: [u8; 12] = [0, 2, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0];
        for (is_quiet, frames) in [(false, 3), (true, 2)] {
            let (socket, mut peer) = tokio::io::duplex(1 << 16);
            let mut end = end(socket, Mode::Client);
            let mut stream = open(&mut end).await.unwrap();
            let meter = ConnectionMeter::of(&mut stream).expect("the meter of the stream's connection");
            if is_quiet {
                meter.set_quiet();
            }
            stream.write_all(&PING).await.unwrap();
            poll_once(&mut end);
            let mut bytes = Vec::new();
            let _ = tokio::io::AsyncReadExt::read_to_end(&mut peer, &mut bytes).now_or_never();
            assert_eq!((bytes.len(), bytes.ends_with(&PING)), (frames * PING.len(), true));
        }
    }

    #[tokio::test]
    async fn the_owner_is_woken_for_streams_and_errors_that_a_writer_finds() {
        let (near, mut far) = pair();
        let mut near = near.with_task();
        let (mut mine, mut theirs) = (open(&mut near).await.unwrap(), open(&mut far).await.unwrap());
        let owner = tokio::spawn(async move { opened(&mut near).await.map(|stream| (stream, near)) });
        tokio::task::yield_now().await;
        poll_once(&mut far);
        theirs.write_all(&[7]).await.unwrap();
        mine.write_all(&[8]).await.unwrap();
        let (mut stream, mut near) = owner.await.unwrap().unwrap();
        let mut first = [0];
        stream.read_exact(&mut first).await.unwrap();
        assert_eq!(first, [7]);
        poll_once(&mut near);
        drop(far);
        mine.write_all(&[9]).await.unwrap();
        drive(near).await;
    }

    #[tokio::test]
    async fn a_task_drives_the_connection_until_it_is_dropped() {
        let (near, far) = pair();
        let (mut near, mut far) = (near.with_task(), far.with_task());
        let mut writer = open(&mut near).await.unwrap();
        poll_once(&mut near);
        writer.write_all(&[1]).await.unwrap();
        let mut reader = opened(&mut far).await.unwrap();
        poll_once(&mut far);
        let (sent, mut read) = (vec![1; 4 * STREAM_WINDOW], vec![0; 4 * STREAM_WINDOW + 1]);
        let (written, came) = join(writer.write_all(&sent), reader.read_exact(&mut read)).await;
        written.and(came).unwrap();
        assert!(read.iter().all(|byte| *byte == 1));
        drop(near);
        drive(far).await;
        tokio::task::yield_now().await;
        assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 0);
    }

    #[tokio::test]
    async fn unread_data_is_bounded() {
        let (mut writer, _reader, both) = stream_between(pair()).await;
        let mut written = 0;
        let write = async {
            loop {
                written += writer.write(&[0; 1000]).await.unwrap();
                assert!(written <= STREAM_WINDOW, "{written}");
            }
        };
        let mut all = select(both, Box::pin(write));
        // Poll far more often than needed, to show that the writer stays blocked.
        for _ in 0..10_000 {
            tokio::select! {
                biased;
                _ = &mut all => panic!("neither connection ends"),
                () = tokio::task::yield_now() => {}
            }
        }
        drop(all);
        assert!(written > STREAM_WINDOW / 2, "{written}");
    }

    #[tokio::test]
    async fn too_many_streams_cause_a_go_away() {
        let (mut peer, socket) = tokio::io::duplex(1 << 16);
        let mut end = end(socket, Mode::Server);
        // Empty SYN frames, each of which opens a stream. The dialler uses odd stream ids.
        for id in (1..).step_by(2).take(MAX_STREAMS + 1) {
            let [a, b, c, d] = u32::to_be_bytes(id);
            tokio::io::AsyncWriteExt::write_all(&mut peer, &[0, 0, 0, 1, a, b, c, d, 0, 0, 0, 0]).await.unwrap();
        }
        let told_to_go = pin!(async {
            let mut frame = [0; 12];
            // The second byte is the frame type, and 3 is GoAway. Pings and acknowledgements may come first.
            while frame[1] != 3 {
                tokio::io::AsyncReadExt::read_exact(&mut peer, &mut frame).await.unwrap();
            }
        });
        let keep = poll_fn(|context| Pin::new(&mut end).poll(context).map(|polled| polled.map(drop)));
        if let Either::Right((ended, _)) = select(told_to_go, pin!(keep)).await {
            panic!("{ended:?}");
        }
        assert_eq!(end.opened.len(), MAX_STREAMS);
    }

    /// Closes a connection whose peer accepts only `room` bytes. Returns the results of a pending read and a pending
    /// write.
    async fn ended_by_closing(room: usize) -> (io::Result<usize>, io::Error) {
        let (socket, _nobody_reads) = tokio::io::duplex(room);
        let mut end = end(socket, Mode::Client);
        let (mut reader, mut writer) = (open(&mut end).await.unwrap(), open(&mut end).await.unwrap());
        let mut byte = [0];
        let write = async {
            loop {
                if let Err(error) = writer.write(&[0; 1000]).await {
                    return error;
                }
            }
        };
        let mut ends = pin!(join(reader.read(&mut byte), write));
        // Poll until both are blocked, on the peer or on the full socket.
        for _ in 0..1_000 {
            tokio::select! {
                biased;
                _ = &mut ends => panic!("nothing comes, and there is no end to what is written"),
                _ = poll_fn(|context| Pin::new(&mut end).poll(context)) => panic!("the connection stands"),
                () = tokio::task::yield_now() => {}
            }
        }
        let close = pin!(poll_fn(|context| Pin::new(&mut end).poll_close(context)));
        tokio::select! {
            biased;
            ended = &mut ends => ended,
            _ = close => ends.await,
        }
    }

    #[tokio::test]
    async fn reads_and_writes_end_when_this_side_closes() {
        for room in [1 << 20, 10] {
            let (read, written) = ended_by_closing(room).await;
            assert!(!read.is_ok_and(|bytes| bytes > 0), "{room}");
            assert_eq!(written.kind(), io::ErrorKind::WriteZero, "{room}");
        }
    }
}
