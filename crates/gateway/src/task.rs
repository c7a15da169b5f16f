//! Background tasks. They are boxed, because tokio generates kilobytes of code for each type of future.

use futures::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Spawns a task on the current runtime.
pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(Box::pin(task) as BoxFuture<'static, ()>)
}

/// Spawns a task that is dropped when a token is cancelled.
pub(crate) fn spawn_until(stop: CancellationToken, task: impl Future<Output = ()> + Send + 'static) {
    spawn(until(stop, Box::pin(task)));
}

async fn until(stop: CancellationToken, task: BoxFuture<'static, ()>) {
    stop.run_until_cancelled(task).await;
}
