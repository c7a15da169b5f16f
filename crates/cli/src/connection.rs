//! Connects commands to a broker, and reports the state of their subscriptions.

use crate::clock::unix_seconds;
use crate::failure::{Context, Failure};
use crate::input::read_text;
use crate::output::tell;
use crate::runtime::{Interrupts, current_thread};
use crate::values;
use clap::Args;
use enroute_client::{Builder, Client, ClientError, KEEP_ALIVE_RANGE, Keypair, Multiaddr, Notice, Subscribed};
use enroute_filter::Filter;
use enroute_node::read_keypair;
use enroute_types::BrokerId;
use enroute_types::software::Software;
use enroute_wire::RefusalCode;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, stream};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout, timeout_at};

/// The default listen address, which is also the default `--broker` of the other commands.
pub(crate) const DEFAULT_LISTEN: &str = "/ip4/127.0.0.1/tcp/7440";

/// The file in a client's identity directory that holds its invitation.
pub(crate) const IDENTITY_INVITATION: &str = "identity.invitation";

const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The limit on unconfirmed filters. Each confirmation takes a round trip to the other brokers.
const MAX_PENDING_FILTERS: usize = 1_000;
/// Up to this many subscriptions get a progress line each. Larger numbers are reported in ranges.
const MAX_LISTED_SUBSCRIPTIONS: usize = 10;

static COMMAND: OnceLock<String> = OnceLock::new();

/// The options that select a broker and identify the client.
#[derive(Args, Clone)]
pub(crate) struct BrokerOption {
    /// Broker address: HOST:PORT, a wss:// URL or a multiaddress, optionally with /p2p/ID. Repeat it for failover
    #[arg(
        long,
        value_name = "ADDRESS",
        env = "ENROUTE_BROKER",
        value_delimiter = ',',
        default_value = DEFAULT_LISTEN,
        value_parser = values::address
    )]
    broker: Vec<Multiaddr>,
    /// Authenticate with the key in this directory, which `enroute key` creates. Access rules refer to its peer id
    #[arg(long, value_name = "DIR", env = "ENROUTE_IDENTITY")]
    identity: Option<PathBuf>,
    /// Present this invitation from `enroute invite`. It must have been issued for the key of --identity
    #[arg(long, value_name = "LINE", env = "ENROUTE_INVITATION")]
    invitation: Option<String>,
    /// Present the invitation in this file, unless --invitation gives one [default: identity.invitation in the
    /// directory of --identity, if it exists]
    #[arg(long, value_name = "FILE", env = "ENROUTE_INVITATION_FILE")]
    invitation_file: Option<PathBuf>,
    /// Trust the certificates in this PEM file for wss:// addresses, instead of the system's
    #[arg(long, value_name = "FILE", env = "ENROUTE_CA_FILE")]
    ca_file: Option<PathBuf>,
    /// The name of this client in `status`, `top` and the dashboard [default: the command and its process id]
    #[arg(long, value_name = "NAME", env = "ENROUTE_CLIENT_NAME", value_parser = values::name)]
    client_name: Option<String>,
    /// The interval of heartbeats between this client and its broker, from 1s to 60s [default: 5s]
    #[arg(long, value_name = "DURATION", env = "ENROUTE_KEEP_ALIVE", value_parser = keep_alive)]
    keep_alive: Option<Duration>,
    #[arg(skip)]
    runtime: Option<Handle>,
}

/// Records the subcommand, which is part of the default client name.
pub(crate) fn set_command(name: &str) {
    let _ = COMMAND.set(name.to_owned());
}

impl BrokerOption {
    /// Opens a session that ends with its connection.
    pub(crate) async fn connect(&self) -> Result<Client, Failure> {
        Ok(self.session(false).await?.0)
    }

    /// Opens a session that reconnects and restores its subscriptions.
    pub(crate) async fn connect_persistent(&self) -> Result<Client, Failure> {
        Ok(self.session(true).await?.0)
    }

    /// Opens a session with each broker, and returns the results with the index of their address, in that order.
    ///
    /// The replicas of one broker count once, and one that answers represents those that are down.
    pub(crate) async fn connect_to_each(&self) -> Vec<(usize, Result<Client, Failure>)> {
        let connect = |(index, address): (usize, &Multiaddr)| {
            let single = self.with_addresses(vec![address.clone()]);
            async move { (index, single.session(false).await) }
        };
        let mut attempts: FuturesUnordered<_> = self.broker.iter().enumerate().map(connect).collect();
        let (mut results, mut sets) = (BTreeMap::new(), BTreeSet::new());
        let mut settled = vec![false; self.broker.len()];
        let mut failures = Vec::new();
        let mut is_covered = settled.clone();
        while settled.contains(&false)
            && let Some((index, result)) = attempts.next().await
        {
            settled[index] = true;
            match result {
                Err(failure) => failures.push((index, failure)),
                Ok((client, replicas)) if replicas.is_empty() => _ = results.insert(index, Ok(client)),
                Ok((client, replicas)) => {
                    let is_new = sets.insert(client.broker());
                    for other in replicas_among(&self.broker, &replicas, !is_new) {
                        (settled[other], is_covered[other]) = (true, true);
                    }
                    if is_new {
                        results.insert(index, Ok(client));
                    }
                }
            }
        }
        results
            .extend(failures.into_iter().filter(|(index, _)| !is_covered[*index]).map(|(index, it)| (index, Err(it))));
        results.into_iter().collect()
    }

    /// Runs a short command: connects, runs `work` unless it is interrupted, and closes the session.
    pub(crate) fn with_client(&self, work: impl AsyncFnOnce(&Client) -> Result<(), Failure>) -> Result<(), Failure> {
        current_thread(async {
            let mut interrupts = Interrupts::new()?;
            let client = interrupts.interruptible(self.connect()).await?;
            let result = interrupts.interruptible(work(&client)).await;
            close_session(&client).await;
            result
        })
    }

    pub(crate) fn addresses(&self) -> &[Multiaddr] {
        &self.broker
    }

    /// Whether the command line names brokers other than those of `ENROUTE_BROKER` or the default.
    pub(crate) fn is_given(&self) -> bool {
        let variable = std::env::var("ENROUTE_BROKER").ok().filter(|value| !value.is_empty());
        let implied = variable.as_deref().unwrap_or(DEFAULT_LISTEN);
        !implied.split(',').map(values::address).eq(self.broker.iter().cloned().map(Ok))
    }

    /// The same credentials for other addresses.
    pub(crate) fn with_addresses(&self, broker: Vec<Multiaddr>) -> BrokerOption {
        BrokerOption { broker, ..self.clone() }
    }

    /// Runs sessions on the command's own thread, which saves handing each event to another thread. The command must
    /// never block that thread for seconds.
    pub(crate) fn on_current_runtime(&self) -> BrokerOption {
        BrokerOption { runtime: Some(Handle::current()), ..self.clone() }
    }

    /// Also returns the addresses of the broker's replicas.
    async fn session(&self, reconnect: bool) -> Result<(Client, Vec<Multiaddr>), Failure> {
        let command = COMMAND.get().map_or("enroute", String::as_str);
        let name = self.client_name.clone().unwrap_or_else(|| format!("{command}[{}]", std::process::id()));
        let software = Software::client(concat!("enroute ", env!("CARGO_PKG_VERSION")), &name).to_string();
        let mut brokers = self.broker.iter().cloned();
        let first = brokers.next().ok_or_else(|| Failure::usage("--broker is empty"))?;
        let mut builder =
            brokers.fold(Builder::new(first), Builder::add_broker).software(software).reconnect(reconnect);
        if let Some(interval) = self.keep_alive {
            builder = builder.keep_alive(interval);
        }
        if let Some(runtime) = &self.runtime {
            builder = builder.runtime(runtime.clone());
        }
        if let Some(dir) = &self.identity {
            builder = builder.keypair(read_identity(dir)?);
        }
        if let Some(file) = &self.ca_file {
            builder = builder.ca_file(file);
        }
        let beside_key = self.identity.as_ref().map(|dir| dir.join(IDENTITY_INVITATION)).filter(|file| file.exists());
        let invitation = match (&self.invitation, self.invitation_file.as_ref().or(beside_key.as_ref())) {
            (None, Some(file)) => Some(read_text(file)?.trim().to_owned()),
            (line, _) => line.clone(),
        };
        if let Some(line) = &invitation {
            if let Ok((invitation, _)) = enroute_node::read_invitation(line)
                && let Some(warning) = invitation.expiry_warning(unix_seconds())
            {
                tell(format_args!("warning: {warning}"));
            }
            builder = builder.invitation(line);
        }
        builder.connect_and_list_replicas().await.map_err(|error| no_broker(&error))
    }
}

/// Returns the indices of the addresses that are known to lead to a broker with these replicas.
///
/// A client may know the replicas under other names than they know each other. Three such addresses are taken for
/// those of the three replicas if two of them have led to the broker.
fn replicas_among(addresses: &[Multiaddr], replicas: &[Multiaddr], has_answered_twice: bool) -> Vec<usize> {
    let host_and_port = |address: &Multiaddr| {
        let text = address.to_string();
        let parts: Vec<&str> = text.split('/').collect();
        (parts.get(2).map(|host| host.to_ascii_lowercase()), parts.get(4).map(|port| (*port).to_owned()))
    };
    let is_replica = |index: &usize| replicas.iter().any(|it| host_and_port(it) == host_and_port(&addresses[*index]));
    let named: Vec<usize> = (0..addresses.len()).filter(is_replica).collect();
    if named.is_empty() && has_answered_twice && addresses.len() == 3 { vec![0, 1, 2] } else { named }
}

fn keep_alive(text: &str) -> Result<Duration, String> {
    let interval = values::duration(text)?;
    if KEEP_ALIVE_RANGE.contains(&interval) { Ok(interval) } else { Err("it must be from 1s to 60s".into()) }
}

fn read_identity(dir: &Path) -> Result<Keypair, Failure> {
    let keypair = read_keypair(dir).context("cannot read the identity")?;
    keypair.ok_or_else(|| {
        let dir = dir.display();
        Failure::new(format!("there is no key in {dir}")).hint(format!("`enroute key --data-dir {dir}` creates one"))
    })
}

fn no_broker(error: &ClientError) -> Failure {
    if let ClientError::HelloRefused(refused) = error {
        let hint = match refused.code {
            RefusalCode::Busy if refused.text.to_string().contains("majority of its replicas") => {
                "`enroute replicas status --replicas FILE` shows the state of each replica"
            }
            RefusalCode::Version => {
                "upgrade the older program, or choose another broker with --broker or ENROUTE_BROKER"
            }
            RefusalCode::Busy => "try again later, or choose another broker with --broker or ENROUTE_BROKER",
            _ if cfg!(feature = "gateway") && COMMAND.get().is_some_and(|command| command == "status") => {
                "check --identity and --invitation, or choose another broker with --broker or ENROUTE_BROKER; at a \
                 site of a fleet, pass its directory to --site"
            }
            _ => "check --identity and --invitation, or choose another broker with --broker or ENROUTE_BROKER",
        };
        return Failure::new("the broker refused the connection").because(error).hint(hint);
    }
    Failure::new("cannot connect to a broker")
        .because(error)
        .hint("start one with `enroute run`, or give its address with --broker or ENROUTE_BROKER")
}

/// Fails if `session` has not connected by the deadline.
pub(crate) async fn connect_before<T>(
    until: Option<Instant>,
    session: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let Some(until) = until else { return session.await };
    let late = |_| Err(Failure::new("timed out while connecting to the broker"));
    timeout_at(until, session).await.unwrap_or_else(late)
}

/// Closes a session gracefully, within [`CLOSE_TIMEOUT`].
pub(crate) async fn close_session(client: &Client) {
    // After a timeout, the broker sees the connection drop instead.
    let _ = timeout(CLOSE_TIMEOUT, client.close()).await;
}

/// Creates advertisements named 1, 2, …, and reports the progress of each.
pub(crate) async fn advertise_all(client: &Client, filters: Vec<Filter>) -> Result<(), Failure> {
    let requests =
        (1u64..).zip(filters).map(|(name, filter)| async move { client.advertise(&name.to_string(), filter).await });
    let mut answers = pin!(stream::iter(requests).buffered(MAX_PENDING_FILTERS));
    while let Some(answer) = answers.next().await {
        let answer = answer.context("cannot advertise")?;
        tell(progress("advertised", &answer, client.broker()));
    }
    Ok(())
}

/// Creates subscriptions named 1, 2, …, and reports the progress of each. `placed` counts the confirmed ones.
pub(crate) async fn subscribe_all(client: &Client, filters: Vec<Filter>, placed: &Cell<usize>) -> Result<(), Failure> {
    let (are_few, is_only) = (filters.len() <= MAX_LISTED_SUBSCRIPTIONS, filters.len() == 1);
    let requests = (1u64..).zip(filters).map(|(name, filter)| async move {
        let name = name.to_string();
        (client.subscribe(&name, filter).await, name)
    });
    let mut answers = pin!(stream::iter(requests).buffered(MAX_PENDING_FILTERS).ready_chunks(MAX_PENDING_FILTERS));
    while let Some(batch) = answers.next().await {
        let (mut progress_lines, mut refusal) = (Vec::new(), None);
        for (answer, name) in batch {
            match answer {
                Ok(answer) => progress_lines.push(progress("subscribed", &answer, client.broker())),
                Err(error) => refusal = refusal.or(Some((name.clone(), error))),
            }
            report_narrowed(client, &name);
        }
        report_progress(placed.get() + 1, &progress_lines, are_few, is_only);
        placed.set(placed.get() + progress_lines.len());
        if let Some((name, error)) = refusal {
            let which = if is_only { String::new() } else { format!(" to filter {name}") };
            return Err(Failure::new(format!("cannot subscribe{which}")).because(&error));
        }
    }
    Ok(())
}

/// Reports the progress of consecutive subscriptions, numbered from `first`. Equal lines are merged unless `are_few`.
fn report_progress(mut first: usize, progress_lines: &[String], are_few: bool, is_only: bool) {
    for same in progress_lines.chunk_by(|one, next| !are_few && one == next) {
        match same {
            [one] if is_only => tell(one),
            [one] => tell(format_args!("{one} (filter {first})")),
            [one, ..] => tell(format_args!("{one} (filters {first} to {})", first + same.len() - 1)),
            [] => {}
        }
        first += same.len();
    }
}

/// Reports if the broker's access rules have narrowed a subscription.
fn report_narrowed(client: &Client, name: &str) {
    if let Some(filter) = client.narrowed(name) {
        tell(format_args!("the broker's access rules narrow subscription {name} to: {filter:#}"));
    }
}

pub(crate) fn report_subscribed(client: &Client, name: &str, answer: &Subscribed) {
    report_narrowed(client, name);
    tell(progress("subscribed", answer, client.broker()));
}

/// Returns `done`, such as "subscribed", or else what is still pending. `own` is the client's broker.
fn progress(done: &str, answer: &Subscribed, own: BrokerId) -> String {
    match pending_brokers(answer, own) {
        None => done.to_owned(),
        Some(pending) => format!("not {done} everywhere yet: {pending}"),
    }
}

/// The reason why a filter has not reached all brokers, if it has not.
pub(crate) fn pending_brokers(answer: &Subscribed, own: BrokerId) -> Option<String> {
    match answer {
        Subscribed::InForce { .. } => None,
        Subscribed::Partial { missing } if missing.is_empty() => Some("the filter is propagating".to_owned()),
        Subscribed::Partial { missing } if missing.contains(&own) => {
            Some("waiting for the broker's connection, or for its parent if it is a leaf".to_owned())
        }
        Subscribed::Partial { missing } => {
            let missing: Vec<_> = missing.iter().map(ToString::to_string).collect();
            Some(format!("waiting for confirmation from {}", missing.join(", ")))
        }
    }
}

/// Reports connection changes until the session ends.
pub(crate) async fn report_notices(client: &Client) {
    while report_notices_until_refused(client).await {}
}

/// Reports connection changes while `work` runs a table or a live query, whose subscriptions have internal names.
pub(crate) async fn reporting_notices<T>(client: &Client, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    tokio::select! {
        result = &mut work => result,
        () = report_notices_without_names(client) => work.await,
    }
}

async fn report_notices_without_names(client: &Client) {
    while let Some(notice) = client.next_notice().await {
        match &notice {
            Notice::Disconnected { .. } | Notice::Reconnected { .. } => tell(describe(&notice, client)),
            Notice::Resubscribed { name, result: Ok(answer) } => {
                tell(progress("subscribed", answer, client.broker()));
                if let Some(filter) = client.narrowed(name) {
                    tell(format_args!("the broker's access rules narrow the subscription to: {filter:#}"));
                }
            }
            Notice::Resubscribed { result: Err(error), .. } => tell(format_args!("cannot subscribe again: {error}")),
            Notice::Readvertised { result: Ok(_), .. } => {}
            Notice::Readvertised { result: Err(error), .. } => tell(format_args!("cannot advertise again: {error}")),
        }
    }
}

/// Reports connection changes. Returns `true` if an active subscription is refused after a reconnect, and `false` when
/// the session ends.
pub(crate) async fn report_notices_until_refused(client: &Client) -> bool {
    while let Some(notice) = client.next_notice().await {
        tell(describe(&notice, client));
        match &notice {
            Notice::Resubscribed { result: Err(ClientError::Refused(_)), .. } => return true,
            Notice::Resubscribed { name, .. } => report_narrowed(client, name),
            _ => {}
        }
    }
    false
}

fn describe(notice: &Notice, client: &Client) -> String {
    let own = client.broker();
    match notice {
        Notice::Disconnected { reason } => format!("{reason}; trying again"),
        Notice::Reconnected { broker } => match client.connection().borrow().broker_name().filter(|_| *broker == own) {
            Some(name) => format!("connected again, to broker {name} ({broker})"),
            None => format!("connected again, to broker {broker}"),
        },
        Notice::Resubscribed { name, result: Ok(answer) } => {
            format!("{} (subscription {name})", progress("subscribed", answer, own))
        }
        Notice::Resubscribed { name, result: Err(error) } => format!("subscription {name} was refused: {error}"),
        Notice::Readvertised { name, result: Ok(answer) } => {
            format!("{} (advertisement {name})", progress("advertised", answer, own))
        }
        Notice::Readvertised { name, result: Err(error) } => format!("advertisement {name} was refused: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_addresses_of_a_set_are_taken_for_its_replicas() {
        let parse = |list: &str| list.split(' ').map(|it| values::address(it).unwrap()).collect::<Vec<_>>();
        let replicas = parse("/dns4/a/tcp/1 /dns4/b/tcp/1 /ip4/192.0.2.3/tcp/1");
        for (addresses, has_answered_twice, expected) in [
            ("a:1 B:1 192.0.2.3:1", false, &[0, 1, 2][..]),
            ("a:1 b:1 other:1", true, &[0, 1]),
            ("a:1 a:2", false, &[0]),
            ("x:1 y:1 z:1", false, &[]),
            ("x:1 y:1 z:1", true, &[0, 1, 2]),
            ("w:1 x:1 y:1 z:1", true, &[]),
        ] {
            assert_eq!(replicas_among(&parse(addresses), &replicas, has_answered_twice), expected, "{addresses}");
        }
    }
}
