//! Listing and retiring the brokers of a network.

use crate::{Client, ClientError};
use enroute_types::{Command, FleetBroker, Reply};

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
    /// As [`Client::fleet`], and if the broker is online or unknown, or several absent brokers have the name.
    pub async fn retire_broker(&self, broker: &str) -> Result<FleetBroker, ClientError> {
        let mut retired = self.fleet_command(Command::RetireBroker { broker: broker.into() }).await?;
        retired.pop().ok_or_else(|| ClientError::protocol("the reply names no broker"))
    }

    async fn fleet_command(&self, command: Command) -> Result<Vec<FleetBroker>, ClientError> {
        match self.execute(command).await? {
            Reply::Fleet(brokers) => Ok(brokers),
            _ => Err(ClientError::protocol("the reply is not a list of brokers")),
        }
    }
}
