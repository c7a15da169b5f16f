//! Opens the sockets of a webhook, and lets a request watch the activity of the one that it uses.

use crate::silence::{Activity, Watched};
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use hyper::Uri;
use hyper::http::Extensions;
use hyper_util::client::legacy::connect::{CaptureConnection, Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use std::task::{Context, Poll};
use tower_service::Service;

#[derive(Clone)]
pub(super) struct Connector(HttpConnector);

impl Connector {
    pub(super) fn new() -> Connector {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        Connector(tcp)
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Watched>;
    type Error = <HttpConnector as Service<Uri>>::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        self.0.call(url).map_ok(|socket| TokioIo::new(Watched::new(socket.into_inner(), Activity::default()))).boxed()
    }
}

impl Connection for Watched {
    fn connected(&self) -> Connected {
        Connected::new().extra(self.activity.clone())
    }
}

/// Waits until a request has a connection, and returns its activity.
pub(super) async fn activity(mut connection: CaptureConnection) -> Activity {
    let mut extras = Extensions::new();
    if let Some(connected) = &*connection.wait_for_connection_metadata().await {
        connected.get_extras(&mut extras);
    }
    extras.remove().unwrap_or_default()
}
