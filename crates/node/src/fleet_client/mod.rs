//! A hub's internal client for the states of sites and the orders for them. Both are retained [messages], so every hub
//! has them, also after a restart.
//!
//! 1. One hub [speaks for](enroute_broker::Broker::sites_to_review) each site. It compares the site's message with the
//!    roster and the last report, and publishes only a difference. A subscriber can therefore miss a brief state, or get
//!    one twice during a partition, but the stored state converges.
//! 2. Every hub verifies each order, and keeps the latest of each kind for each broker. If the map has an earlier one, as
//!    it can after a partition, the hub publishes the later one again.

mod messages;

use crate::channels::event_loop::ControlInput;
use crate::clients::{self, ClientContext};
use crate::membership::own_renewal::store_renewal;
use crate::membership::renewals::Renewals;
use crate::security::access::Principal;
use crate::sites::Contact;
use enroute_broker::Membership;
use enroute_client_core::{Client, ClientError, HealthState, Options, RetainedQuery};
use enroute_filter::{Event, Filter};
use enroute_types::attribute::{FLEET, FLEET_LEVEL};
use enroute_types::{BrokerId, Command, FleetBroker, Refusal, RejectionKind};
use messages::{Message, Order, State, parse_id, retained};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

/// Changes gather for this long.
const REVIEW_INTERVAL: Duration = Duration::from_millis(500);
/// Each time after this many reviews, the whole map is read and all sites are compared. That repairs a dropped message.
const REVIEWS_PER_READING: u64 = 120;
/// The longest wait for the maps of the other hubs.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Publishes states and follows orders until the node stops.
pub(crate) async fn follow(context: Arc<ClientContext>, renewals: Arc<Renewals>) {
    while let Err(error) = FleetClient::run(&context, &renewals).await
        && !context.tasks.stopping.is_cancelled()
    {
        tracing::warn!(%error, "cannot follow the states of the sites; retrying");
        sleep(RETRY_DELAY).await; // sleep: retry delay
    }
}

struct FleetClient<'a> {
    context: &'a ClientContext,
    renewals: &'a Renewals,
    client: Client,
    states: BTreeMap<BrokerId, State>,
    /// The latest order of each topic, with its text.
    orders: BTreeMap<String, (Order, String)>,
    /// The brokers whose messages have changed since the last review.
    changed: BTreeSet<BrokerId>,
    has_new_orders: bool,
    /// The topics to which rule 2 applies.
    outdated: BTreeSet<String>,
    /// The sites whose last states a full map has refused.
    refused: BTreeSet<BrokerId>,
}

impl FleetClient<'_> {
    async fn run(context: &Arc<ClientContext>, renewals: &Renewals) -> Result<(), ClientError> {
        let options = Options { software: "follows sites".into(), ..Options::default() };
        let client = clients::connect(context.clone(), Principal::Fleet, options).await?;
        let filter = Filter::parse(&format!("{FLEET} IS NULL AND topic.l1 = '{FLEET_LEVEL}'")).map_err(failed)?;
        client.execute(Command::FollowRetained).await?;
        client.advertise("sites", filter.clone()).await?;
        client.subscribe("sites", filter.clone()).await?;
        timeout(CATCH_UP_TIMEOUT, client.keep_retained()).await.unwrap_or(Ok(()))?;
        let (states, orders, changed, outdated, refused) = Default::default();
        FleetClient { context, renewals, client, states, orders, changed, has_new_orders: false, outdated, refused }
            .serve(filter)
            .await
    }

    async fn serve(&mut self, filter: Filter) -> Result<(), ClientError> {
        let mut applications = self.context.sites.inbox.lock().await;
        let mut ticks = interval(REVIEW_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut reviews = 0_u64;
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => {
                    let is_full = reviews.is_multiple_of(REVIEWS_PER_READING);
                    reviews += 1;
                    if is_full {
                        self.read_map(&filter).await?;
                    }
                    self.review(is_full).await?;
                }
                delivery = self.client.next() => self.on_message(&delivery.ok_or_else(|| failed("the session has ended"))?.event),
                Some((lines, answer)) = applications.recv() => {
                    let applied = match self.apply(lines).await {
                        Err(ClientError::Refused(refusal)) => Err(refusal),
                        result => Ok(result?),
                    };
                    // The operator may look at the list of the fleet next.
                    self.review(false).await?;
                    let _ = answer.send(applied);
                }
            }
        }
    }

    async fn read_map(&mut self, filter: &Filter) -> Result<(), ClientError> {
        let mut query = RetainedQuery::new(filter.clone(), Some(&format!("{FLEET_LEVEL}/#")));
        loop {
            let page = self.client.find_retained(query.clone()).await?;
            for bytes in page.events {
                self.on_message(&Event::from_bytes(bytes, &self.context.local.limits).map_err(failed)?);
            }
            let Some(next) = page.next else { return Ok(()) };
            query.from = next;
        }
    }

    fn on_message(&mut self, event: &Event) {
        match Message::read(event) {
            Some(Message::State(site, state)) if self.states.get(&site) != Some(&state) => {
                self.states.insert(site, state);
                self.changed.insert(site);
            }
            Some(Message::Order(topic, line)) if self.orders.get(topic).is_none_or(|(_, known)| *known != line) => {
                let order = self.verify(&line).filter(|it| it.topic() == topic);
                match order.as_ref().map(Order::rank).cmp(&self.rank_of(topic)) {
                    std::cmp::Ordering::Greater => order.into_iter().for_each(|it| self.keep(it, &line)),
                    std::cmp::Ordering::Less => _ = self.outdated.insert(topic.to_owned()),
                    std::cmp::Ordering::Equal => {}
                }
            }
            _ => {}
        }
    }

    fn verify(&self, line: &str) -> Option<Order> {
        Order::read(line).filter(|it| self.context.admission.trusts(it.network()))
    }

    fn rank_of(&self, topic: &str) -> Option<(u64, u64)> {
        self.orders.get(topic).map(|(order, _)| order.rank())
    }

    fn keep(&mut self, order: Order, line: &str) {
        self.changed.insert(order.broker());
        self.has_new_orders = true;
        self.orders.insert(order.topic(), (order, line.to_owned()));
    }

    /// Publishes those of an operator's orders that are new, unless any is invalid. Returns their number.
    async fn apply(&mut self, lines: Vec<String>) -> Result<u64, ClientError> {
        let orders: Option<Vec<Order>> = lines.iter().map(|line| self.verify(line)).collect();
        let invalid = RejectionKind::InvalidArgument.refusal("an order is not signed by the key of this network");
        let mut applied = 0;
        for (order, line) in orders.ok_or(ClientError::Refused(invalid))?.into_iter().zip(&lines) {
            if Some(order.rank()) > self.rank_of(&order.topic()) {
                self.publish(retained(&order.topic(), line)?).await?;
                self.keep(order, line);
                applied += 1;
            }
        }
        Ok(applied)
    }

    /// Also takes the messages that have arrived, so that a long run of publications overflows no queue.
    async fn publish(&mut self, event: Event) -> Result<(), ClientError> {
        self.client.publish(event).await?;
        while let Some(delivery) = self.client.try_next() {
            self.on_message(&delivery.event);
        }
        Ok(())
    }

    /// Returns false if the map is full, which is a problem of its own.
    async fn try_publish(&mut self, event: Event) -> Result<bool, ClientError> {
        match self.publish(event).await {
            Err(ClientError::Refused(refusal)) if refusal != Refusal::ShuttingDown => Ok(false),
            result => result.map(|()| true),
        }
    }

    async fn review(&mut self, is_full: bool) -> Result<(), ClientError> {
        if std::mem::take(&mut self.has_new_orders) {
            self.pass_on_orders().await;
        }
        for topic in std::mem::take(&mut self.outdated) {
            self.try_publish(retained(&topic, &self.orders[&topic].1)?).await?;
        }
        let contacts = self.context.sites.take_contacts(is_full);
        let changed = std::mem::take(&mut self.changed);
        let retried = if is_full { std::mem::take(&mut self.refused) } else { BTreeSet::new() };
        let stored = self.states.keys().take_while(|_| is_full);
        let also = changed.iter().chain(contacts.keys()).chain(stored).copied().collect();
        let sites = self.context.core.query(|answer| ControlInput::SitesToReview { also, answer }).await;
        let mut shown = changed;
        for (id, site) in sites.unwrap_or_default() {
            let contact = contacts.get(&id).cloned().or_else(|| self.context.sites.linked(id));
            let state = current_state(site, contact, self.states.get(&id));
            if self.states.get(&id) != Some(&state) || retried.contains(&id) {
                if !self.try_publish(state.to_event(id)?).await? {
                    self.refused.insert(id);
                }
                self.states.insert(id, state);
                shown.insert(id);
            }
        }
        for site in shown {
            self.show(site).await;
        }
        Ok(())
    }

    /// Gives the links the orders for their sites. This hub's own renewal takes effect at its next start.
    async fn pass_on_orders(&self) {
        let (mut invitations, mut lists) = (Vec::new(), BTreeMap::new());
        for (order, _) in self.orders.values() {
            match order {
                Order::Invitation(signed) => invitations.push((**signed).clone()),
                Order::Hubs(list, signed) => _ = lists.insert(order.broker(), ((**list).clone(), signed.clone())),
            }
        }
        let local = &self.context.local;
        let own = local.invitation.get().and_then(|own| invitations.iter().find(|it| it.invitation.renews(&own)));
        if let Some((dir, renewal)) = local.config.data_dir.as_deref().zip(own) {
            store_renewal(dir, renewal).await;
        }
        self.renewals.set_ordered(invitations);
        self.context.sites.lists.send_replace(lists);
    }

    /// Tells the core what its list of the fleet is to show for a site.
    async fn show(&self, leaf: BrokerId) {
        let State { hub, report, hubs_issued_ms, .. } = self.states.get(&leaf).cloned().unwrap_or_default();
        let has_pending_hubs =
            self.context.sites.lists.borrow().get(&leaf).is_some_and(|(list, _)| list.issued_ms > hubs_issued_ms);
        let reported = Membership::Reported { leaf, hub: hub.as_deref().and_then(parse_id), report, has_pending_hubs };
        // The node may be stopping.
        let _ = self.context.core.control.send(ControlInput::Membership(Box::new(reported))).await;
    }
}

/// The state of a site. It keeps its stored health until it reports again.
fn current_state(site: FleetBroker, contact: Option<Contact>, stored: Option<&State>) -> State {
    let FleetBroker { id, name, hub, state, .. } = site;
    let mut current = State { id, name, hub, state, ..stored.cloned().unwrap_or_default() };
    let Some(Contact { version, askers, report, .. }) = contact else { return current };
    if askers.is_none() {
        current.report = Default::default();
    } else if let Some(report) = report {
        let health = if report.problems.is_empty() { HealthState::Healthy } else { HealthState::Degraded };
        current.report.health = Some(health.to_string());
        current.report.problems = report.problems;
        current.hubs_issued_ms = report.hubs.current;
    }
    current.report.version = version;
    current
}

fn failed(reason: impl ToString) -> ClientError {
    ClientError::Disconnected { reason: reason.to_string() }
}
