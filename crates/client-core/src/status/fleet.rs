//! Listing, asking, steering and retiring the brokers of a network.

use crate::client::{expect_stored, unexpected};
use crate::{Client, ClientError, StatusReport};
use enroute_types::{Command, FleetBroker, RejectionKind, Reply, TABLE_SUBSCRIPTION_PREFIX};

/// The orders in one request. Each has at most 2.7 kB.
const ORDERS_PER_REQUEST: usize = 200;

impl Client {
    /// Lists all brokers of the network in the order of their ids, including the absent ones. Needs the admin right,
    /// or the name `enroute.fleet` in the `owns` of the access rule.
    ///
    /// # Errors
    /// [`ClientError::Refused`] without that right, at a leaf broker, or if the broker's release has no roster.
    pub async fn fleet(&self) -> Result<Vec<FleetBroker>, ClientError> {
        let mut all: Vec<FleetBroker> = Vec::new();
        loop {
            let after = all.last().map(|last| last.id.as_str().into());
            match self.fleet_command(Command::ListFleet { after }).await? {
                page if page.is_empty() => return Ok(all),
                page => all.extend(page),
            }
        }
    }

    /// Declares that the absent broker with this name, broker id or peer id will not return.
    ///
    /// That frees the names of its MQTT sessions and durable subscriptions, and replays no longer expect it. Subscribers
    /// get a gap unless everything up to its goodbye has arrived. If it returns after all, nothing is repeated.
    ///
    /// # Errors
    /// As [`Client::fleet`], and if the broker is online or unknown, or several absent brokers have the name. A hub that
    /// may hold durable events or stored subscriptions is refused with [`RejectionKind::WouldDiscard`].
    pub async fn retire_broker(&self, broker: &str) -> Result<FleetBroker, ClientError> {
        self.retire(broker, false).await
    }

    /// Like [`Client::retire_broker`], but also retires such a hub, and so discards what only that hub has.
    ///
    /// # Errors
    /// The others of [`Client::retire_broker`].
    pub async fn force_retire_broker(&self, broker: &str) -> Result<FleetBroker, ClientError> {
        self.retire(broker, true).await
    }

    async fn retire(&self, broker: &str, force: bool) -> Result<FleetBroker, ClientError> {
        let mut retired = self.fleet_command(Command::RetireBroker { broker: broker.into(), force }).await?;
        retired.pop().ok_or_else(|| ClientError::protocol("the reply names no broker"))
    }

    /// Returns the status of the connected site with this name, broker id or peer id. A client that is connected over a
    /// network goes to the site's hub for it. Needs the admin right there.
    ///
    /// # Errors
    /// [`ClientError::Refused`] without that right, if the site is absent or unknown, if several have the name, or if its
    /// hub lacks the setting `site_reports`.
    pub async fn site_status(&self, site: &str) -> Result<StatusReport, ClientError> {
        StatusReport::from_json(&self.site_status_json(site).await?)
    }

    /// The same as JSON. The site has written it, and it is not validated.
    ///
    /// # Errors
    /// As [`Client::site_status`].
    #[doc(hidden)]
    pub async fn site_status_json(&self, site: &str) -> Result<String, ClientError> {
        let command = Command::SiteStatus { site: site.into() };
        let reply = match self.execute(command.clone()).await? {
            Reply::SiteElsewhere { hub, .. } if self.redirector.is_some() => {
                let session = self.session_with(hub).await?;
                let reply = session.execute(command).await;
                session.close().await;
                reply?
            }
            reply => reply,
        };
        match reply {
            Reply::SiteStatus(json) => Ok(json),
            Reply::SiteElsewhere { name, .. } => Err(ClientError::Refused(
                RejectionKind::HomeUnreachable
                    .refusal(format_args!("the site '{site}' is connected to {name}; ask that hub")),
            )),
            reply => Err(unexpected(reply)),
        }
    }

    /// Hands signed invitations and lists of hubs to the fleet, as `enroute fleet apply` does. Returns the number of those
    /// that were newer than the fleet's. Needs the admin right.
    ///
    /// # Errors
    /// [`ClientError::Refused`] without that right, if the network's key has not signed a line for a broker, or if the hub
    /// lacks the setting `site_reports`. Earlier lines may have been applied, and repeating them does no harm.
    pub async fn apply_orders(&self, lines: &[String]) -> Result<u64, ClientError> {
        let mut applied = 0;
        for lines in lines.chunks(ORDERS_PER_REQUEST) {
            match self.execute(Command::ApplyOrders(lines.to_vec())).await? {
                Reply::Count(count) => applied += count,
                reply => return Err(unexpected(reply)),
            }
        }
        Ok(applied)
    }

    /// Makes a stored table stop reporting its losses so far. A client that is connected over a network goes to the
    /// table's broker for that. Needs the admin right there.
    ///
    /// # Errors
    /// [`ClientError::Refused`] without that right, or if no reachable broker stores the table.
    pub async fn accept_losses(&self, table: &str) -> Result<(), ClientError> {
        let session = match self.find_durable(&format!("{TABLE_SUBSCRIPTION_PREFIX}{table}")).await? {
            Some(home) => self.session_with(home).await?,
            None => self.clone(),
        };
        expect_stored(session.command(Command::AcceptLosses { table: table.into() }).await?)
    }

    async fn fleet_command(&self, command: Command) -> Result<Vec<FleetBroker>, ClientError> {
        match self.execute(command).await? {
            Reply::Fleet(brokers) => Ok(brokers),
            _ => Err(ClientError::protocol("the reply is not a list of brokers")),
        }
    }
}
