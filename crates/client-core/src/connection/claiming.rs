//! The requests that obtain or restore a [claim](crate::publish::claim) on one connection.

use super::request::Request;
use super::request_queue::session_ended;
use crate::ClientError;
use crate::client::unexpected;
use crate::publish::claim::{Claim, Stage};
use enroute_types::{BrokerId, Command, ProducerClaim, ProducerInfo, Reply};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

pub(super) struct Claiming {
    pub(super) claim: Arc<Claim>,
    pub(super) broker: BrokerId,
    /// These requests overtake the events that wait for the claim.
    pub(super) requests: mpsc::UnboundedSender<Request>,
}

impl Claiming {
    pub(super) async fn run(self) -> Result<ProducerClaim, ClientError> {
        let granted = match self.claim.stage() {
            Stage::New => self.request_claim().await?,
            Stage::Home(_) | Stage::FailedOver => self.restore().await?,
            Stage::Replaced => return Err(self.claim.taken_over()),
        };
        self.claim.on_granted(self.broker, &granted);
        if self.claim.stage() == Stage::FailedOver {
            self.call(Command::AllowSequenceGaps).await?;
        }
        Ok(granted)
    }

    async fn restore(&self) -> Result<ProducerClaim, ClientError> {
        // Looking first spares a successor at a broker that would grant the claim.
        self.claim.verify(self.broker, self.describe().await?)?;
        let granted = self.request_claim().await?;
        self.claim.verify(self.broker, granted.stored)?;
        Ok(granted)
    }

    async fn request_claim(&self) -> Result<ProducerClaim, ClientError> {
        let (name, token) = (self.claim.name.clone(), self.claim.token(self.broker));
        match self.call(Command::ClaimProducer { name, token }).await? {
            Reply::ProducerClaim(granted) => Ok(*granted),
            reply => Err(unexpected(reply)),
        }
    }

    async fn describe(&self) -> Result<ProducerInfo, ClientError> {
        match self.call(Command::DescribeProducer { name: self.claim.name.clone() }).await? {
            Reply::Producer(stored) => Ok(stored.unwrap_or_default()),
            reply => Err(unexpected(reply)),
        }
    }

    async fn call(&self, command: Command) -> Result<Reply, ClientError> {
        let (answer, reply) = oneshot::channel();
        self.requests.send(Request::Command { command: Box::new(command), answer }).map_err(|_| session_ended())?;
        super::request::unless_refused(reply.await.map_err(|_| session_ended())??)
    }
}
