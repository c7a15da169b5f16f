//! The clients' requests to their brokers, and the recording of the replies.

use crate::client::SharedOracle;
use crate::run::Run;
use enroute_client::{Client, ClientError, Mode, Subscribed};
use enroute_filter::{Event, Filter};

impl Run {
    /// Sends a request without waiting for the reply. The first poll queues it in the session, which keeps requests in
    /// order.
    async fn ask(&mut self, request: impl Future<Output = ()> + Send + 'static) {
        let mut request = Box::pin(request);
        if futures::poll!(&mut request).is_pending() {
            self.pending.spawn(request);
        }
    }

    /// The session of a client, if it is connected.
    fn session(&self, client: usize) -> Option<Client> {
        self.clients[client].session.as_ref().map(|session| session.client.clone())
    }

    pub(crate) async fn subscribe(&mut self, client: usize, name: &str, filter: Filter) {
        self.clients[client].subscriptions.insert(name.to_owned(), filter.clone());
        let Some(session) = self.session(client) else { return };
        let number = self.oracle.with(|oracle| oracle.history.subscribe(client, name.into(), filter.clone()));
        let (oracle, name) = (self.oracle.clone(), name.to_owned());
        self.ask(async move {
            match oracle.answer("subscription", &name, session.subscribe(&name, filter).await) {
                Some(Subscribed::InForce { .. }) => oracle.with(|oracle| oracle.history.answer(number, true)),
                Some(Subscribed::Partial { .. }) => oracle.with(|oracle| {
                    oracle.history.answer(number, false);
                    oracle.partial += 1;
                }),
                None => {}
            }
        })
        .await;
    }

    pub(crate) async fn unsubscribe(&mut self, client: usize, name: &str) {
        let known = self.clients[client].subscriptions.remove(name).is_some();
        let Some(session) = self.session(client).filter(|_| known) else { return };
        self.oracle.with(|oracle| oracle.history.withdraw(client, name));
        let (oracle, name) = (self.oracle.clone(), name.to_owned());
        self.ask(async move {
            if let Some(()) = oracle.answer("withdrawal", &name, session.unsubscribe(&name).await) {
                oracle.with(|oracle| oracle.history.withdrawn(client, &name));
            }
        })
        .await;
    }

    pub(crate) async fn advertise(&mut self, client: usize, name: &str, filter: Filter) {
        self.clients[client].advertisements.insert(name.to_owned(), filter.clone());
        let Some(session) = self.session(client) else { return };
        let (oracle, name) = (self.oracle.clone(), name.to_owned());
        self.ask(async move {
            oracle.answer("advertisement", &name, session.advertise(&name, filter).await);
        })
        .await;
    }

    pub(crate) async fn unadvertise(&mut self, client: usize, name: &str) {
        let known = self.clients[client].advertisements.remove(name).is_some();
        let Some(session) = self.session(client).filter(|_| known) else { return };
        let (oracle, name) = (self.oracle.clone(), name.to_owned());
        self.ask(async move {
            oracle.answer("withdrawal of advertisement", &name, session.unadvertise(&name).await);
        })
        .await;
    }

    /// Publishes an event, if the client is connected.
    pub(crate) async fn publish(&mut self, client: usize, mode: Mode, event: &Event) {
        let person = &self.clients[client];
        let Some(session) = &person.session else { return self.oracle.with(|oracle| oracle.skipped += 1) };
        let (number, event) = self.oracle.with(|oracle| oracle.publish(client, mode, event));
        let advertised = &person.advertisements;
        let allowed = advertised.is_empty() || advertised.values().any(|filter| filter.matches(&event));
        if allowed {
            let disconnected = self.clients.iter().filter(|it| it.session.is_none());
            let count = disconnected.filter(|it| it.subscriptions.values().any(|it| it.matches(&event))).count();
            self.oracle.with(|oracle| oracle.while_disconnected += count as u64);
        }
        // This waits only while too many receipts are outstanding.
        let Ok(publication) = session.client.publish_as_nowait(mode, event).await else { return };
        let oracle = self.oracle.clone();
        self.pending.spawn(async move {
            let answer = publication.await;
            oracle.with(|oracle| match answer {
                Ok(receipt) if allowed => oracle.answered(number, receipt.id, receipt.complete),
                Err(ClientError::Refused(_)) if !allowed => oracle.refused(number),
                Err(ClientError::Disconnected { .. }) => {}
                other => oracle.history.complain(format!("an unexpected reply to publication {number}: {other:?}")),
            });
        });
        // Reap the requests that have completed.
        while self.pending.try_join_next().is_some() {}
    }
}

impl SharedOracle {
    /// Unwraps a reply. Returns `None` after a disconnect, and also records a violation after a refusal.
    pub(crate) fn answer<T>(&self, what: &str, name: &str, answer: Result<T, ClientError>) -> Option<T> {
        match answer {
            Ok(answer) => Some(answer),
            Err(ClientError::Disconnected { .. }) => None,
            Err(error) => {
                self.complain(format!("{what} {name}: {error}"));
                None
            }
        }
    }
}
