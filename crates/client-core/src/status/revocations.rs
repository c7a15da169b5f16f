//! Listing a broker's revocations.

use crate::{Client, ClientError};
use enroute_types::{Command, Reply, RevocationInfo};

impl Client {
    /// Lists the revocations that the broker enforces, with the latest one for each peer. Needs the admin right.
    ///
    /// # Errors
    /// [`ClientError::Refused`] without that right, or if the broker's release cannot list revocations.
    #[doc(hidden)]
    pub async fn revocations(&self) -> Result<Vec<RevocationInfo>, ClientError> {
        let mut all: Vec<RevocationInfo> = Vec::new();
        loop {
            let after = all.last().map(|last| last.peer.as_str().into());
            match self.execute(Command::ListRevocations { after }).await? {
                Reply::Revocations(page) if page.is_empty() => return Ok(all),
                Reply::Revocations(page) => all.extend(page),
                _ => return Err(ClientError::protocol("the reply is not a list of revocations")),
            }
        }
    }
}
