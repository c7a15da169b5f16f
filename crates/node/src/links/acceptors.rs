//! Accepts inbound streams, and spawns a task for each.

use crate::clients::{self, ClientContext};
use crate::endpoints::connection::{Connection, Connections, InboundStreams};
use crate::links::handshake::{self, PendingDataStreams};
use crate::links::swarm::report_handshake_error;
use crate::links::{self, LinkContext};
use crate::security::access::Principal;
use crate::tasks::Tasks;
use enroute_transport::ConnectionMeter;
use enroute_wire::{BROKER_PROTOCOL, CLIENT_PROTOCOL, EVENT_PROTOCOL};
use libp2p::Stream;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio_util::compat::FuturesAsyncReadCompatExt;

/// The most inbound broker streams in their handshake at a time. Further ones are dropped, and their diallers retry.
const MAX_PENDING_HANDSHAKES: usize = 512;

/// The inbound streams of the broker and client protocols. They are registered before the node listens.
pub(crate) struct Acceptors {
    control: InboundStreams,
    data: InboundStreams,
    clients: InboundStreams,
}

impl Acceptors {
    pub(crate) fn register(connections: &mut Connections) -> Acceptors {
        Acceptors {
            control: connections.accept(BROKER_PROTOCOL),
            data: connections.accept(EVENT_PROTOCOL),
            clients: connections.accept(CLIENT_PROTOCOL),
        }
    }

    /// Spawns one task per protocol. It does nothing but accept, because only a few streams can wait for it.
    pub(crate) fn spawn(self, context: &Arc<LinkContext>, clients: &Arc<ClientContext>) {
        let awaited = Arc::new(PendingDataStreams::default());
        let slots = Arc::new(Semaphore::new(MAX_PENDING_HANDSHAKES));
        let control_awaited = awaited.clone();
        let control_slots = slots.clone();
        accept(&context.tasks, context, self.control, move |context, connection, stream| {
            let slot = control_slots.clone().try_acquire_owned().ok()?;
            let awaited = control_awaited.clone();
            let peer = connection.peer;
            Some(async move {
                let established = handshake::accept(&context, &awaited, connection, stream).await;
                drop(slot);
                match established {
                    Ok(established) => links::run(context, established, None).await,
                    Err(error) => report_handshake_error(&context, peer, &error),
                }
            })
        });
        accept(&context.tasks, context, self.data, move |context, connection, stream| {
            let slot = slots.clone().try_acquire_owned().ok()?;
            let awaited = awaited.clone();
            Some(async move {
                let _slot = slot;
                let peer = connection.peer;
                if let Err(error) = handshake::accept_data(&awaited, connection, stream).await {
                    report_handshake_error(&context, peer, &error);
                }
            })
        });
        accept(&context.tasks, clients, self.clients, move |context, connection, mut stream| {
            let principal = Principal::Peer(connection.peer.to_string(), None);
            let meter = ConnectionMeter::of(&mut stream);
            Some(clients::serve(context, principal, stream.compat(), meter))
        });
    }
}

/// Spawns the task that `serve` returns for each incoming stream. If it returns `None`, the stream is dropped.
fn accept<C: Send + Sync + 'static, F: Future<Output = ()> + Send + 'static>(
    tasks: &Arc<Tasks>,
    context: &Arc<C>,
    mut streams: InboundStreams,
    serve: impl Fn(Arc<C>, Connection, Stream) -> Option<F> + Send + 'static,
) {
    let spawner = tasks.clone();
    let context = context.clone();
    tasks.spawn_until_stopped(async move {
        while let Some((connection, stream)) = streams.recv().await {
            if let Some(task) = serve(context.clone(), connection, stream) {
                spawner.spawn(task);
            }
        }
    });
}
