//! The retained MQTT messages with which a new stored table starts. They outlive the events in the logs.

use crate::client::unexpected;
use crate::{Client, ClientError, RetainedQuery};
use enroute_filter::{Event, Filter, Limits};
use enroute_live::Table;
use enroute_types::{Command, Reply};
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::{Instant, timeout};

/// The longest wait until the broker has the retained messages of the others.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// Gives a table the retained messages of its scope. Returns false if the broker may lack some.
pub(super) async fn read_retained(
    client: &Client,
    scope: &Filter,
    table: &mut Table,
    started: Instant,
) -> Result<bool, ClientError> {
    let is_caught_up = timeout(CATCH_UP_TIMEOUT, client.keep_retained()).await.ok().transpose()?.is_some();
    let mut query = RetainedQuery::new(scope.clone(), None);
    loop {
        let page = client.find_retained(query.clone()).await?;
        table.advance(started.elapsed(), true);
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        for bytes in page.events {
            table.put_retained(&Event::from_bytes(bytes, &Limits::default()).map_err(ClientError::invalid)?, now);
        }
        let Some(next) = page.next else { break };
        query.from = next;
    }
    match client.execute(Command::Status).await? {
        Reply::Status(status) => Ok(is_caught_up && status.retained.dropped == 0),
        reply => Err(unexpected(reply)),
    }
}
