//! The requests that obtain or restore a [claim](crate::publish::claim) on one connection.

use super::request::Request;
use super::request_queue::session_ended;
use crate::consume::handle::mismatch;
use crate::publish::claim::{Claim, Stage};
use crate::{ClientError, Response};
use enroute_protocol::{BrokerId, CommandExt, ProducerClaim, ProducerInfo, ReplyExt};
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
            self.call(CommandExt::AllowSequenceGaps).await?;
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
        match self.call(CommandExt::ClaimProducer { name, token }).await? {
            Response::Data(ReplyExt::ProducerClaim(granted)) => Ok(*granted),
            response => Err(mismatch(response)),
        }
    }

    async fn describe(&self) -> Result<ProducerInfo, ClientError> {
        match self.call(CommandExt::DescribeProducer { name: self.claim.name.clone() }).await? {
            Response::Data(ReplyExt::Producer(stored)) => Ok(stored.unwrap_or_default()),
            response => Err(mismatch(response)),
        }
    }

    async fn call(&self, command: CommandExt) -> Result<Response, ClientError> {
        let (answer, reply) = oneshot::channel();
        self.requests.send(Request::Extension { command: Box::new(command), answer }).map_err(|_| session_ended())?;
        reply.await.map_err(|_| session_ended())?
    }
}
