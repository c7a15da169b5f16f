//! `enroute run --replicas`: follows the leader, and runs the broker during each period as the leader.

use super::reload::Reloader;
use super::{Announcer, Broker, SHUTTING_DOWN, Stop, identity_lines};
use crate::commands::config::Configuration;
use crate::commands::gateway::standby::Standby;
use crate::commands::replicas;
use crate::failure::{Context, Failure};
use crate::memory::SmallPages;
use crate::output::tell;
use crate::runtime::{Hangups, Interrupts};
use enroute_gateway::ReplicaProbes;
use enroute_node::{Invitation, Multiaddr};
use enroute_replicas::{Proxy, Replica, ReplicaConfig, Tenure};
use futures::FutureExt;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

/// The settings that may differ between replicas. Each can have an invitation with its own expiry date.
const LOCAL_SETTINGS: [&str; 6] = ["announce", "ca_file", "data_dir", "invitation", "listen", "name"];

pub(super) async fn run(
    configuration: Configuration,
    reloader: Reloader,
    hangups: Hangups,
    ignores_loss: bool,
    small_pages: SmallPages,
) -> Result<(), Failure> {
    let set = replicas::read_and_check(&configuration)?;
    replicas::check_exposure(&configuration, &set)?;
    let gateway = Standby::new(&configuration.gateway)?;
    let (peer, node) = (set.peer_id(), &configuration.node);
    let fixed = fixed_settings(&configuration);
    let mut config = ReplicaConfig::new(set, node.data_dir.clone().unwrap_or_default());
    config.bind = configuration.replicas.replica_listen;
    config.election_timeout = configuration.replicas.replica_election_timeout.unwrap_or(config.election_timeout);
    config.memory_limit = configuration.settings.memory_limit;
    config.settings = with_reloadable_settings(&fixed, &configuration);

    let mut interrupts = Interrupts::new()?;
    tokio::spawn(crate::memory::purge_while_growing());
    let start = async { Replica::start(config).await.context("cannot start the replica") };
    let replica = Arc::new(interrupts.interruptible(start).await?);
    let with_peer = |address: &Multiaddr| address.clone().with_p2p(peer).unwrap_or_else(|address| address);
    let mut lines = identity_lines(peer, &node.listen.iter().map(with_peer).collect::<Vec<_>>());
    let result = async {
        let proxy = gateway.start_proxy(&replica, &node.listen)?;
        lines.extend(gateway.announcements());
        let source = Arc::clone(&replica);
        let probes = configuration.replicas.replica_http;
        let probes = probes.map(|address| ReplicaProbes::start(address, Arc::new(move || source.status())));
        let probes = probes.transpose().context("cannot serve `replica_http`")?;
        lines.extend(probes.iter().map(|probes| format!("probes http://{}", probes.address())));
        lines.push(format!("replica {}", replica.local_addr()));
        let announcer = Announcer::new();
        announcer.print(lines);
        super::systemd::report_ready(|| std::future::ready(true));
        let observer = Arc::clone(&replica);
        let reloader = reloader.for_replica(replicas::invitation(&configuration.settings), move |new| {
            observer.set_settings(with_reloadable_settings(&fixed, new));
        });
        let mut process = Process {
            replica: &replica,
            configuration: &configuration,
            proxy,
            gateway,
            reloader: Arc::new(reloader),
            announcer,
            hangups,
            interrupts: &mut interrupts,
            ignores_loss,
            small_pages: Some(small_pages),
        };
        process.serve().await
    };
    let result = result.await;
    if !matches!(result, Err(Failure::Interrupted)) {
        // This hands the leadership over, also after a failure.
        interrupts.interruptible(replica.shutdown().map(Ok)).await?;
    }
    result
}

/// The state that outlives a change of leader.
struct Process<'a> {
    replica: &'a Arc<Replica>,
    configuration: &'a Configuration,
    proxy: Proxy,
    gateway: Standby,
    reloader: Arc<Reloader>,
    announcer: Announcer,
    hangups: Hangups,
    interrupts: &'a mut Interrupts,
    ignores_loss: bool,
    /// Absent only while a broker runs, which decides by itself. During its start, each thread and each size of
    /// allocation would otherwise make a huge page resident.
    small_pages: Option<SmallPages>,
}

impl Process<'_> {
    async fn serve(&mut self) -> Result<(), Failure> {
        while let Some(tenure) = self.follow().await? {
            if self.lead(tenure).await?.is_break() {
                return Ok(());
            }
        }
        tell(SHUTTING_DOWN);
        Ok(())
    }

    /// Waits until this replica is the leader. Returns `None` if the process is asked to stop.
    async fn follow(&mut self) -> Result<Option<Tenure>, Failure> {
        loop {
            tokio::select! {
                biased;
                () = self.interrupts.next() => return Ok(None),
                has_terminal = self.hangups.next() => match has_terminal {
                    true => self.reloader.handle_hangup(|| self.reloader.reload_standby(&self.gateway)),
                    false => return Ok(None),
                },
                tenure = self.replica.next_tenure() => return tenure.map(Some).context("the replica has failed"),
            }
        }
    }

    /// Runs the broker until the tenure ends, or until the process has to stop.
    async fn lead(&mut self, mut tenure: Tenure) -> Result<ControlFlow<()>, Failure> {
        // `enroute access reload` reaches only the leader. Without this, a failover would bring back revoked rights.
        let reloaded = self.reloader.reload_standby(&self.gateway);
        let Configuration { node, settings, tables, .. } = self.configuration;
        let builder = self.reloader.builder(node.clone(), settings.clone());
        let builder = self.proxy.prepare(builder).await;
        let Some(node) = tenure.start(builder).await.context("cannot start the broker")? else {
            return Ok(ControlFlow::Continue(()));
        };
        let replica = Arc::clone(self.replica);
        node.report_replicas(move || replica.set_status());
        let (serving, incoming) = self.proxy.serve(&node);
        // The end of a tenure stops the node, and with it the tables and the gateway. That is not a failure.
        let has_ended = || tenure.ended().now_or_never().is_some();
        let started = tokio::select! {
            () = tenure.ended() => None,
            started = Broker::start(&node, tables, self.gateway.start(&node, incoming), &self.reloader) => Some(started),
        };
        if let Some(started) = started.filter(|_| !has_ended()) {
            let mut broker = started?;
            if let Err(error) = reloaded {
                tracing::error!("reload failed, keeping the previous configuration: {error}");
                self.reloader.report_failure(&error);
            }
            self.announcer.print(vec!["leading".to_owned()]);
            self.small_pages = None;
            let stop = tokio::select! {
                () = tenure.ended() => None,
                stop = broker.serve(&self.reloader, &mut self.hangups, self.interrupts) => Some(stop),
            };
            self.small_pages = Some(SmallPages::begin());
            if let Some(stop) = stop.filter(|stop| matches!(stop, Stop::Requested) || !has_ended()) {
                // New connections wait for the successor while this broker drains the old ones.
                drop(serving);
                return broker.finish(stop, self.interrupts, self.ignores_loss).await.map(ControlFlow::Break);
            }
            self.announcer.print(vec!["following".to_owned()]);
        }
        drop(serving);
        node.stopped().await;
        match node.failure() {
            Some(failure) => Err(Failure::new(format!("the broker stopped: {failure}"))),
            None => Ok(ControlFlow::Continue(())),
        }
    }
}

/// The settings that must be equal on all replicas, and that only a restart changes.
fn fixed_settings(Configuration { node, settings, gateway, tables, .. }: &Configuration) -> BTreeMap<String, String> {
    let fields = [toml::Table::try_from(node), toml::Table::try_from(settings)].into_iter().flatten().flatten();
    let fields = fields.filter(|(name, _)| !LOCAL_SETTINGS.contains(&name.as_str()));
    let mut fixed: BTreeMap<String, String> = fields.map(|(name, value)| (name, value.to_string())).collect();
    // Replicas compare checksums of these texts, so the following values need the forms that release 0.1.7 gives them.
    fixed.insert("keep_alive".to_owned(), node.keep_alive_ms.to_string());
    for name in ["full_link", "slow_subscriber"] {
        fixed.entry(name.to_owned()).and_modify(|policy| *policy = policy.replace("block", "push_back"));
    }
    fixed.remove("history_age");
    fixed.insert("retention_age".to_owned(), settings.max_age().as_millis().to_string());
    // That release has one age, so another entry is needed only for an erasure that comes later.
    if let Some(age) = settings.retention_age.filter(|age| *age != settings.max_age()) {
        fixed.insert("retention_age beyond history_age".to_owned(), age.as_millis().to_string());
    }
    // A failover must not open a closed broker.
    if let Some(Invitation { network, role, publish, subscribe, .. }) = replicas::invitation(settings) {
        fixed.insert("invitation".to_owned(), format!("{network} {role:?} {publish:?} {subscribe:?}"));
    }
    fixed.insert("tables".to_owned(), format!("{tables:?}"));
    let listeners: Vec<&str> = gateway.listen_addresses().map(|(name, _)| name).collect();
    fixed.insert("gateway.listeners".to_owned(), listeners.join(" "));
    fixed
}

fn with_reloadable_settings(fixed: &BTreeMap<String, String>, new: &Configuration) -> BTreeMap<String, String> {
    let access = ("access".to_owned(), format!("{:?}", new.access));
    let mut all: BTreeMap<_, _> =
        fixed.clone().into_iter().chain(new.gateway.shared_settings()).chain([access]).collect();
    if fixed.get("leaf").is_some_and(|parents| parents == "[]") {
        let mut now = fixed_settings(new);
        for name in ["peers", "peer_costs"] {
            all.remove(name);
            all.extend(now.remove_entry(name));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use enroute_node::Settings;

    #[test]
    fn the_compared_settings_keep_their_names_and_texts() {
        let text = "keep_alive = '2s'\nfull_link = 'block'\nslow_subscriber = 'block'\nretention_size = '1 GiB'";
        let (node, settings) = Settings::from_toml(text).unwrap();
        let fixed = fixed_settings(&Configuration { node, settings, ..Configuration::default() });
        for (name, value) in [
            ("keep_alive", "2000"),
            ("full_link", "\"push_back\""),
            ("slow_subscriber", "\"push_back\""),
            ("allow_block", "true"),
            ("retention_size", "1073741824"),
            ("retention_age", "604800000"),
        ] {
            assert_eq!(fixed[name], value, "{name}");
        }
    }
}
