//! Failover: a session tries its brokers in turn.

use super::{Connection, Liveness, Transport};
use crate::{ClientError, Options};
use enroute_wire::{HelloRefused, MAX_TEXT, RefusalCode};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The bounds of the exponential backoff between handshake attempts. The actual delay is a random fraction of it, which
/// spreads out clients whose handshakes have collided.
const INITIAL_HANDSHAKE_DELAY: Duration = Duration::from_millis(20);
const MAX_HANDSHAKE_DELAY: Duration = Duration::from_secs(6);

/// The broker that a session is about to dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DialTarget {
    /// The broker's index, starting at 0.
    pub broker: usize,
    /// Whether the previous stream ended during the handshake. Its underlying connection may still work.
    pub again: bool,
}

/// The addresses that a session's latest broker has given for its replicas. Clones share the list.
#[derive(Clone, Debug, Default)]
pub struct ReplicaAddresses(Arc<Mutex<Vec<String>>>);

impl ReplicaAddresses {
    /// The addresses, each with the broker's peer id. There are none unless the broker is replicated.
    pub fn get(&self) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, addresses: Vec<String>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = addresses;
    }
}

impl PartialEq for ReplicaAddresses {
    fn eq(&self, other: &ReplicaAddresses) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for ReplicaAddresses {}

/// The brokers that a session can connect to.
pub(crate) struct Failover<C> {
    count: usize,
    /// The index of the broker that was tried last.
    current: usize,
    pub(crate) liveness: Liveness,
    /// The invitation that the session presents.
    pub(crate) invitation: Option<String>,
    pub(crate) invitation_file: Option<&'static str>,
    pub(crate) replicas: Option<ReplicaAddresses>,
    connect: C,
}

impl<C, F, T> Failover<C>
where
    C: FnMut(DialTarget) -> F + Send + 'static,
    F: Future<Output = Result<T, ClientError>> + Send + 'static,
    T: Transport,
{
    pub(crate) fn new(count: usize, needs_heartbeats: bool, connect: C) -> Failover<C> {
        let count = count.max(1);
        let liveness = Liveness { needs_heartbeats, interval: None, progress: None };
        Failover {
            count,
            current: count - 1,
            liveness,
            invitation: None,
            invitation_file: None,
            replicas: None,
            connect,
        }
    }

    /// Tries each broker once, starting after the one that was tried last. The first connection therefore follows the
    /// configured order, and a reconnect prefers another broker.
    pub(crate) async fn connect(&mut self, options: &Options) -> Result<Box<Connection<T>>, ClientError> {
        let mut errors = Vec::new();
        for _ in 0..self.count {
            self.current = (self.current + 1) % self.count;
            match self.connect_current(options).await {
                Ok(connection) => {
                    if let Some(replicas) = &self.replicas {
                        replicas.set(connection.replicas.as_ref().map(|it| it.addresses.clone()).unwrap_or_default());
                    }
                    return Ok(connection);
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot connect to this broker");
                    errors.push(error);
                }
            }
        }
        Err(combine_errors(errors))
    }

    /// Retries if the stream ends during the handshake, because a broker silently drops some streams when many clients
    /// connect at the same time.
    async fn connect_current(&mut self, options: &Options) -> Result<Box<Connection<T>>, ClientError> {
        let (mut wait, mut again) = (INITIAL_HANDSHAKE_DELAY, false);
        loop {
            let dialed = (self.connect)(DialTarget { broker: self.current, again }).await?;
            match Connection::open(dialed, self.liveness.clone(), options, self.invitation.as_deref()).await {
                Err(ClientError::Disconnected { reason }) if wait <= MAX_HANDSHAKE_DELAY => {
                    tracing::debug!(reason, "the hello was not answered");
                }
                Err(ClientError::HelloRefused(refused)) if let Some(file) = self.invitation_file => {
                    return Err(ClientError::HelloRefused(naming_invitation_file(refused, file)));
                }
                result => return result,
            }
            tokio::time::sleep(random_part(wait)).await; // sleep: before trying again
            wait *= 2;
            again = true;
        }
    }
}

/// The user may not know that an invitation was presented. The remedy depends on the broker's reason.
fn naming_invitation_file(refused: HelloRefused, file: &str) -> HelloRefused {
    if refused.code != RefusalCode::NotAllowed {
        return refused;
    }
    let hint = format!("; see {file} beside the key");
    let reason = refused.text.as_str();
    let end = reason.floor_char_boundary(MAX_TEXT.saturating_sub(hint.len()));
    HelloRefused::new(refused.code, format!("{}{hint}", &reason[..end]))
}

/// Combines the errors of all brokers. A specific refusal is more useful than the fact that other brokers are
/// unreachable.
fn combine_errors(mut errors: Vec<ClientError>) -> ClientError {
    if let Some(specific) = errors.iter().position(|error| !matches!(error, ClientError::Unreachable { .. })) {
        return errors.swap_remove(specific);
    }
    let (mut addresses, mut reasons) = (Vec::new(), Vec::new());
    for error in errors {
        if let ClientError::Unreachable { address, reason } = error {
            addresses.push(address);
            if !reasons.contains(&reason) {
                reasons.push(reason);
            }
        }
    }
    ClientError::Unreachable { address: addresses.join(" or "), reason: reasons.join("; ") }
}

/// Returns a random part of a delay. The function is not generic, so that callers do not compile the generator again.
fn random_part(wait: Duration) -> Duration {
    wait.mul_f64(rand::random())
}
