//! Reading a broker's map of retained messages.

use crate::client::unexpected;
use crate::{Client, ClientError};
use enroute_types::{Command, Reply, RetainedPage, RetainedQuery};

impl Client {
    /// Makes the broker keep the retained messages of the whole network until it stops. Returns when the broker has
    /// caught up with all reachable brokers, which can take long. Needs the admin right.
    ///
    /// A retained message is an event with `mqtt.retain = true`, a `topic` and that topic's levels.
    ///
    /// # Errors
    /// As [`Client::execute`].
    #[doc(hidden)]
    pub async fn keep_retained(&self) -> Result<(), ClientError> {
        self.execute(Command::KeepRetained).await.map(drop)
    }

    /// Returns one page of the retained messages that match a query and that this client may read.
    ///
    /// # Errors
    /// As [`Client::execute`]. The broker refuses the query unless it [keeps](Client::keep_retained) retained
    /// messages.
    #[doc(hidden)]
    pub async fn find_retained(&self, query: RetainedQuery) -> Result<RetainedPage, ClientError> {
        match self.execute(Command::FindRetained(query)).await? {
            Reply::Retained(page) => Ok(page),
            reply => Err(unexpected(reply)),
        }
    }
}
