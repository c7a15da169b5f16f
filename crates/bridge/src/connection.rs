//! A connection to the Enroute broker.

use crate::failure::{Context, Failure, log};
use enroute_client::{Builder, Client, ClientError};

/// Returns a client that connects in the background.
pub(crate) async fn open(builder: &Builder) -> Result<Client, Failure> {
    builder.clone().connect().await.context("cannot use the broker's address")
}

/// Logs gaps and the changes of the connection to Enroute. Returns if the broker refuses the first connection.
pub(crate) async fn watch(client: &Client, label: &str) -> Failure {
    let mut connection = client.connection();
    let (mut has_connected, mut logged) = (false, String::new());
    loop {
        let status = connection.borrow_and_update().clone();
        has_connected |= status.is_connected();
        let line = match status.last_error() {
            _ if status.is_connected() => format!("connected to broker {}", client.broker()),
            Some(error @ ClientError::HelloRefused(_)) if !has_connected => {
                return error.clone().into();
            }
            Some(error) => format!("warning: {error}; retrying"),
            None => String::new(),
        };
        if line != logged && !line.is_empty() {
            log(label, &line);
            logged = line;
        }
        tokio::select! {
            Some(gap) = client.next_gap() => log(label, format_args!("error: events may not be exported: {gap}")),
            changed = connection.changed() => if changed.is_err() {
                return Failure::permanent("the session with the Enroute broker has ended");
            },
        }
    }
}
