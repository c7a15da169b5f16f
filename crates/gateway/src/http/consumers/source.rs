//! The options of a consumer, and the kind of subscription that they select.

use crate::access::Caller;
use crate::http::durable;
use crate::http::filters::{BoundFilter, Params, PartJson};
use crate::http::input::{Count, check_name, count, duration};
use crate::http::output::View;
use crate::problem::Problem;
use enroute_client_core::consumer::Consumer;
use enroute_client_core::{Client, Subscribed};
use enroute_filter::Filter;
use serde::Deserialize;
use std::time::Duration;

const DEFAULT_ACK_WAIT: Duration = Duration::from_secs(30);
const MAX_ACK_WAIT: Duration = Duration::from_secs(3_600);
/// The default of `max_in_flight` for a consumer that shares its events with others.
const DEFAULT_SHARED_IN_FLIGHT: u16 = 16;
const MAX_IN_FLIGHT: u16 = 4_096;
/// The broker's limit on a group's name and key together. Its own refusal would look like a temporary one.
const MAX_GROUP_BYTES: usize = 200;

/// The body that creates a consumer.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Definition {
    filter: Option<String>,
    params: Option<Params>,
    narrowed_by: Option<Vec<PartJson>>,
    pub(super) durable: Option<String>,
    group: Option<String>,
    shared: Option<bool>,
    max_in_flight: Option<Count>,
    key: Option<String>,
    ack_wait: Option<String>,
    force: Option<bool>,
    document: Option<bool>,
    attributes: Option<bool>,
}

/// The options that apply to every kind of consumer.
pub(super) struct Settings {
    pub(super) max_in_flight: u16,
    pub(super) ack_wait: Duration,
    pub(super) view: View,
}

impl Definition {
    fn is_shared(&self) -> bool {
        self.shared == Some(true)
    }

    /// Checks that every option has an effect.
    pub(super) fn settings(&self) -> Result<Settings, Problem> {
        let (is_durable, is_group) = (self.durable.is_some(), self.group.is_some());
        let conflicts = [
            (is_durable && is_group, "a consumer has either durable or group"),
            (self.is_shared() && !is_durable, "shared needs durable"),
            (self.force == Some(true) && !is_durable, "force needs durable"),
            (self.key.is_some() && !self.is_shared() && !is_group, "key needs shared or group"),
        ];
        if let Some((_, detail)) = conflicts.into_iter().find(|(applies, _)| *applies) {
            return Err(Problem::bad("options", detail)
                .hint("consumers that share stored events set durable and shared; a group stores nothing"));
        }
        if self.filter.is_none() && !is_durable {
            return Err(Problem::no_filter());
        }
        let names = [("a durable subscription", &self.durable), ("a group", &self.group), ("a key", &self.key)];
        for (what, name) in names {
            name.as_deref().map(|name| check_name(what, name)).transpose()?;
        }
        if is_group && self.group.iter().chain(&self.key).map(String::len).sum::<usize>() > MAX_GROUP_BYTES {
            let detail = format!("a group's name and key must not exceed {MAX_GROUP_BYTES} bytes together");
            return Err(Problem::bad("name", detail));
        }
        let in_flight = if self.is_shared() || is_group { DEFAULT_SHARED_IN_FLIGHT } else { MAX_IN_FLIGHT };
        let ack_wait = duration("ack_wait", self.ack_wait.as_deref(), Duration::from_secs(1)..=MAX_ACK_WAIT)?;
        Ok(Settings {
            max_in_flight: count("max_in_flight", self.max_in_flight, 1..=MAX_IN_FLIGHT)?.unwrap_or(in_flight),
            ack_wait: ack_wait.unwrap_or(DEFAULT_ACK_WAIT),
            view: View::new(self.document == Some(true), self.attributes == Some(true)),
        })
    }

    /// Returns the filter, and the warnings about likely mistakes in it.
    pub(super) fn filter(&self) -> Result<(Option<Filter>, Vec<String>), Problem> {
        match BoundFilter::of_fields(self.filter.as_deref(), self.params.as_ref(), self.narrowed_by.as_deref())? {
            Some(bound) => Ok((Some(bound.parse()?), bound.warnings())),
            None => Ok((None, Vec::new())),
        }
    }

    pub(super) async fn subscribe(
        &self,
        client: &Client,
        caller: &Caller,
        filter: Option<Filter>,
        settings: &Settings,
    ) -> Result<(Consumer, Subscribed), Problem> {
        let mut builder = if let Some(name) = &self.durable {
            // The log then keeps the events that the client has not asked for yet.
            client.narrow_window();
            durable::authorize_change(caller, name)?;
            let filter = filter.map(|filter| caller.authorize_exclusive(filter)).transpose()?;
            let handle = durable::open(client, caller, name, filter.is_some()).await?.force(self.force == Some(true));
            if filter.is_none() || self.force != Some(true) {
                durable::authorize_backlog(caller, &handle).await?;
            }
            if self.is_shared() {
                handle.consumer(filter).shared().max_in_flight(settings.max_in_flight)
            } else {
                // The gateway applies the limit too, so it may use a broker that ignores it.
                handle.prefetch(settings.max_in_flight).consumer(filter)
            }
        } else {
            let filter = filter.ok_or_else(Problem::no_filter)?;
            let Some(name) = &self.group else {
                let subscribed = client.subscribe("consumer", caller.authorize_subscription(filter)?).await?;
                return Ok((Consumer::of_session(client.clone()), subscribed));
            };
            caller.authorize_groups()?;
            client.consumer(caller.authorize_exclusive(filter)?).group(name).max_in_flight(settings.max_in_flight)
        };
        if let Some(key) = &self.key {
            builder = builder.key(key);
        }
        // The task reads the session's gaps, also while the client has no room for events.
        let consumer = builder.ignore_losses().await?;
        let subscribed = consumer.subscribed().clone();
        Ok((consumer, subscribed))
    }
}
