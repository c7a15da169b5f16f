//! The requests that obtain or restore a [claim](crate::publish::claim) on one connection.

use super::request::Request;
use super::request_queue::session_ended;
use crate::client::unexpected;
use crate::consume::handle::mismatch;
use crate::publish::claim::{Claim, Stage};
use crate::{ClientError, Response};
use enroute_protocol::{BrokerId, Command, CommandExt, ProducerClaim, ProducerInfo, RejectionKind, Reply, ReplyExt};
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
            self.call_if_supported(CommandExt::AllowSequenceGaps).await?;
        }
        Ok(granted)
    }

    async fn restore(&self) -> Result<ProducerClaim, ClientError> {
        // Looking first spares a successor at a broker that would grant the claim.
        if let Some(stored) = self.describe().await? {
            self.claim.verify(self.broker, stored)?;
        }
        let granted = self.request_claim().await?;
        self.claim.verify(self.broker, granted.stored)?;
        Ok(granted)
    }

    async fn request_claim(&self) -> Result<ProducerClaim, ClientError> {
        let (name, token) = (self.claim.name.clone(), self.claim.token(self.broker));
        match self.call_if_supported(CommandExt::ClaimProducer { name, token }).await? {
            Some(Response::Data(ReplyExt::ProducerClaim(granted))) => Ok(*granted),
            Some(response) => Err(mismatch(response)),
            None => self.request_unfenced_claim().await,
        }
    }

    async fn request_unfenced_claim(&self) -> Result<ProducerClaim, ClientError> {
        let command = Box::new(Command::Publisher { name: self.claim.name.clone() });
        let last = match self.call(|answer| Request::Command { command, answer }).await? {
            Reply::Publisher { last } => last,
            reply => return Err(unexpected(reply)),
        };
        let digest = self.describe().await?.filter(|stored| stored.last == last).and_then(|stored| stored.digest);
        let mut granted = ProducerClaim::default();
        (granted.stored.last, granted.stored.digest) = (last, digest);
        Ok(granted)
    }

    /// Returns `None` if the broker cannot describe producers.
    async fn describe(&self) -> Result<Option<ProducerInfo>, ClientError> {
        match self.call_if_supported(CommandExt::DescribeProducer { name: self.claim.name.clone() }).await? {
            Some(Response::Data(ReplyExt::Producer(stored))) => Ok(Some(stored.unwrap_or_default())),
            Some(response) => Err(mismatch(response)),
            None => Ok(None),
        }
    }

    async fn call_if_supported(&self, command: CommandExt) -> Result<Option<Response>, ClientError> {
        match self.call(|answer| Request::Extension { command: Box::new(command), answer }).await {
            Err(ClientError::Unsendable(_)) => Ok(None),
            Err(ClientError::Refused(refusal))
                if refusal.rejection().is_some_and(|it| it.kind == RejectionKind::Unsupported) =>
            {
                Ok(None)
            }
            response => response.map(Some),
        }
    }

    async fn call<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<T, ClientError>>) -> Request,
    ) -> Result<T, ClientError> {
        let (answer, reply) = oneshot::channel();
        self.requests.send(request(answer)).map_err(|_| session_ended())?;
        reply.await.map_err(|_| session_ended())?
    }
}
