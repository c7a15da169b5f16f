//! Accepts inbound streams, and spawns a task for each.

use crate::clients::liveness::ClientConnection;
use crate::clients::{self, ClientContext};
use crate::endpoints::ping::Pinger;
use crate::links::handshake::{self, PendingDataStreams};
use crate::links::swarm::report_handshake_error;
use crate::links::{self, LinkContext};
use crate::security::access::Principal;
use crate::tasks::Tasks;
use enroute_transport::ConnectionMeter;
use enroute_wire::{BROKER_PROTOCOL, CLIENT_PROTOCOL, EVENT_PROTOCOL};
use futures::StreamExt;
use libp2p::{PeerId, Stream, StreamProtocol};
use libp2p_stream::{AlreadyRegistered, Control, IncomingStreams};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio_util::compat::FuturesAsyncReadCompatExt;

/// The most inbound broker streams in their handshake at a time. Further ones are dropped, and their diallers retry.
const MAX_PENDING_HANDSHAKES: usize = 512;

/// The inbound streams of the broker and client protocols. They are registered before the node listens.
pub(crate) struct Acceptors {
    control: IncomingStreams,
    data: IncomingStreams,
    clients: IncomingStreams,
    streams: Control,
}

impl Acceptors {
    pub(crate) fn register(streams: &mut Control) -> Result<Acceptors, AlreadyRegistered> {
        Ok(Acceptors {
            control: streams.accept(StreamProtocol::new(BROKER_PROTOCOL))?,
            data: streams.accept(StreamProtocol::new(EVENT_PROTOCOL))?,
            clients: streams.accept(StreamProtocol::new(CLIENT_PROTOCOL))?,
            streams: streams.clone(),
        })
    }

    /// Spawns one task per protocol. It does nothing but accept, because libp2p drops streams that arrive while it is
    /// busy.
    pub(crate) fn spawn(self, context: &Arc<LinkContext>, clients: &Arc<ClientContext>) {
        let awaited = Arc::new(PendingDataStreams::default());
        let slots = Arc::new(Semaphore::new(MAX_PENDING_HANDSHAKES));
        let (control_awaited, control_slots) = (awaited.clone(), slots.clone());
        let (streams, link_streams) = (self.streams.clone(), self.streams);
        accept(&context.tasks, context, self.control, move |context, peer, stream| {
            let (slot, awaited) = (control_slots.clone().try_acquire_owned().ok()?, control_awaited.clone());
            let streams = link_streams.clone();
            Some(async move {
                let established = handshake::accept(&context, &awaited, peer, stream).await;
                drop(slot);
                match established {
                    Ok(established) => links::run(context, established, None, streams).await,
                    Err(error) => report_handshake_error(&context, peer, &error),
                }
            })
        });
        accept(&context.tasks, context, self.data, move |context, peer, stream| {
            let (slot, awaited) = (slots.clone().try_acquire_owned().ok()?, awaited.clone());
            Some(async move {
                let _slot = slot;
                if let Err(error) = handshake::accept_data(&awaited, peer, stream).await {
                    report_handshake_error(&context, peer, &error);
                }
            })
        });
        accept(&context.tasks, clients, self.clients, move |context, peer, mut stream| {
            let principal = Principal::Peer(peer.to_string(), None);
            let (meter, pinger) = (ConnectionMeter::of(&mut stream), Pinger::new(streams.clone(), peer));
            Some(clients::serve(
                context,
                principal,
                stream.compat(),
                clients::Location::Remote(Box::new(ClientConnection { meter, pinger })),
            ))
        });
    }
}

/// Spawns the task that `serve` returns for each incoming stream. If it returns `None`, the stream is dropped.
fn accept<C: Send + Sync + 'static, F: Future<Output = ()> + Send + 'static>(
    tasks: &Arc<Tasks>,
    context: &Arc<C>,
    mut streams: IncomingStreams,
    serve: impl Fn(Arc<C>, PeerId, Stream) -> Option<F> + Send + 'static,
) {
    let (spawner, context) = (tasks.clone(), context.clone());
    tasks.spawn_until_stopped(async move {
        while let Some((peer, stream)) = streams.next().await {
            if let Some(task) = serve(context.clone(), peer, stream) {
                spawner.spawn(task);
            }
        }
    });
}
