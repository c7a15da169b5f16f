//! Expands a scenario's clients and steps to actions, for both simulated and real brokers.

use super::error::ensure;
use crate::oracle::recovery::RecoveryRules;
use crate::scenario::Step;
use crate::scenario::playback::Playback;
use crate::scenario::population::Zipf;
use crate::scenario::recording::Recording;
use crate::scenario::setup::{ClientSpec, initial_clients, network};
use crate::world::failover::Failover;
use crate::world::mqtt::messages::{check_topic, message};
use crate::world::mqtt::sites::SiteSettings;
use crate::world::network::mesh::MeshPlan;
use crate::world::profile::Profile;
use crate::world::readers::ReaderPlan;
use crate::world::storage::backup::MAX_CLOCK_OFFSET_S;
use crate::world::storage::retention::Retention;
use crate::{
    Action, Names, Order, ReaderKind, Runner, Scenario, ScenarioError, Settings, Traffic, World, read_event,
    read_filter, seeded,
};
use enroute_broker::MAX_FIXED_COST;
use enroute_filter::{Event, Filter};
use enroute_types::attribute::TTL;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The default time limit of a `settle` step.
pub(crate) const DEFAULT_SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Longer than any simulation, and short enough to add to a virtual time.
const MAX_REPLAY_AGE: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The longest phase of a failover.
const MAX_FAILOVER_MS: u64 = 3_600_000;

/// The actions of a step, in order. Random values are drawn lazily.
pub type Actions<'a> = Box<dyn Iterator<Item = Action> + Send + 'a>;

/// Expands a scenario's clients and steps to actions. One seed gives the same actions for every runner.
#[derive(Debug)]
pub struct Script {
    /// The indices of the named brokers, links and clients.
    pub names: Names,
    /// The initial clients that have not yet been added.
    initial_clients: Vec<ClientSpec>,
    pub(crate) clients: usize,
    links: usize,
    is_signed: bool,
    /// Set if the brokers choose their links.
    pub(crate) mesh: Option<MeshPlan>,
    /// Whether each device has a clean session.
    devices: BTreeMap<String, bool>,
    readers: BTreeMap<String, ReaderKind>,
    /// The brokers that `restart-all` starts.
    starters: Vec<usize>,
    /// The populations, with their topics if they have any.
    pub(crate) populations: BTreeMap<String, Option<Zipf>>,
    pub(crate) traffic: Traffic,
    /// The events of files, each read once.
    pub(crate) files: BTreeMap<PathBuf, Recording>,
    pub(crate) folder: PathBuf,
    pub(crate) seed: u64,
    /// The client that published last when clients take turns.
    pub(crate) turn: usize,
}

impl Script {
    /// Validates a scenario.
    ///
    /// # Errors
    /// If the scenario or one of its steps is invalid.
    pub fn new(scenario: &Scenario, seed: u64) -> Result<Script, ScenarioError> {
        Script::over(scenario, &network(scenario, seed)?)
    }

    pub(crate) fn over(scenario: &Scenario, settings: &Settings) -> Result<Script, ScenarioError> {
        let initial_clients = initial_clients(scenario, settings)?;
        let traffic = || Traffic::over(scenario.domain, seeded(settings.seed, "traffic"));
        let populations = scenario.populations.iter().map(|it| (it.name.clone(), it.topics.as_ref().map(Zipf::new)));
        let names = Names::of(settings, &initial_clients);
        let mut script = Script {
            mesh: super::mesh::plan(scenario, settings, &names).map_err(|error| scenario.lines.name_step(0, error))?,
            names,
            clients: initial_clients.len(),
            initial_clients,
            links: settings.pairs().count(),
            is_signed: settings.signed,
            devices: BTreeMap::new(),
            readers: BTreeMap::new(),
            starters: (0..settings.brokers.len()).filter(|broker| !settings.clones.contains_key(broker)).collect(),
            populations: populations.collect(),
            traffic: traffic(),
            files: BTreeMap::new(),
            folder: scenario.folder.clone(),
            seed: settings.seed,
            turn: 0,
        };
        for (number, step) in scenario.steps.iter().enumerate() {
            let read = script.expand(number, step.clone()).map(drop);
            read.map_err(|error| scenario.lines.name_step(number, error))?;
        }
        script.traffic = traffic();
        script.readers.clear();
        Ok(script)
    }

    /// The actions that add the initial clients with their advertisements and subscriptions.
    pub fn begin(&mut self) -> Actions<'_> {
        let initial_clients = std::mem::take(&mut self.initial_clients).into_iter().enumerate();
        Box::new(initial_clients.flat_map(|(client, person)| {
            let ClientSpec { name, host: broker, advertise, subscribe, random } = person;
            let mut actions = vec![Action::Come { name, broker }];
            actions.extend(advertise.into_iter().map(|(name, filter)| Action::Advertise { client, name, filter }));
            let drawn = (1..=random).map(|number| (format!("s{number}"), self.traffic.filter()));
            let subscribe = subscribe.into_iter().chain(drawn);
            actions.extend(subscribe.map(|(name, filter)| Action::Subscribe { client, name, filter, wait: false }));
            actions
        }))
    }

    /// The actions of one step.
    ///
    /// # Errors
    /// If the step is invalid. [`Script::new`] has already validated the scenario's own steps.
    pub fn expand(&mut self, number: usize, step: Step) -> Result<Actions<'_>, ScenarioError> {
        let names = &self.names;
        // Most steps name a client, a link or a broker. The others ignore these indices.
        let client = step.client().map_or(Ok(0), |name| names.client(name))?;
        let link = step.link().map_or(Ok(0), |ends| names.link(ends))?;
        let mut brokers = step.brokers().into_iter().map(|name| names.broker(name));
        let mut next = || brokers.next().unwrap_or(Ok(0));
        let (broker, other) = (next()?, next()?);
        let action = match step {
            Step::Settle { within_ms } => {
                Action::Settle(within_ms.map_or(DEFAULT_SETTLE_TIMEOUT, Duration::from_millis))
            }
            Step::Wait { ms, us } => Action::Wait(Duration::from_millis(ms) + Duration::from_micros(us)),
            Step::Subscribe { name, filter, wait, .. } => {
                Action::Subscribe { client, name, filter: self.filter(filter)?, wait }
            }
            Step::Unsubscribe { name, .. } => Action::Unsubscribe { client, name },
            Step::UnsubscribeAll => Action::UnsubscribeAll,
            Step::SubscribeDurably { name, filter, shared, .. } => {
                Action::SubscribeDurably { client, name, filter: self.filter(filter)?, shared }
            }
            Step::Acknowledge { name, but, .. } => Action::Acknowledge { client, name, but },
            Step::FindDurable { name, .. } => simulator_only(move |world| world.find_durable(client, &name)),
            Step::Forget { name, .. } => simulator_only(move |world| world.forget(client, &name)),
            Step::Join { group, filter, by, .. } => {
                let filter = self.filter(filter)?;
                simulator_only(move |world| world.join(client, &group, filter, by.as_deref()))
            }
            Step::Leave { group, .. } => simulator_only(move |world| world.leave(client, &group)),
            Step::Advertise { name, filter, .. } => {
                let filter = filter.map_or_else(|| Ok(self.traffic.broad_filter()), |text| read_filter(&text))?;
                Action::Advertise { client, name, filter }
            }
            Step::Unadvertise { name, .. } => Action::Unadvertise { client, name },
            Step::Disconnect { .. } => Action::Disconnect(client),
            Step::Connect { .. } => Action::Connect(client),
            Step::ConnectAll => return Ok(Box::new((0..self.clients).map(Action::Connect))),
            Step::StallClient { ms, queue, .. } => {
                simulator_only(move |world| world.stall_client(client, Duration::from_millis(ms), queue))
            }
            Step::Publish { client: name, event, mode, count, gap_us } => {
                return self.publish(name.and(Some(client)), event, mode, count, gap_us);
            }
            Step::Request { event, .. } => {
                let event = event.map_or_else(|| Ok(self.traffic.event()), |line| read_event(&line))?;
                simulator_only(move |world| world.request(client, &event))
            }
            Step::Replay { file, by, clients, mode, gap_us, limit, skip, time, speed, topic } => {
                return self.replay(Playback { file, by, clients, mode, gap_us, limit, skip, time, speed, topic });
            }
            Step::Traffic(stream) => return self.stream(number, stream),
            Step::Later { after_ms, step } => {
                Runner::Later.check(&step.name())?;
                let actions: Vec<Action> = match *step {
                    Step::Stop { .. } => vec![simulator_only(move |world| world.stop_in_background(broker))],
                    step => self.expand(number, step)?.collect(),
                };
                let order: Order = Box::new(move |world| world.play(number, actions));
                simulator_only(move |world| world.plan(Duration::from_millis(after_ms), order))
            }
            Step::Cut { .. } => Action::Cut(link),
            Step::Heal { .. } => Action::Heal(link),
            Step::HealAll if self.mesh.is_some() => simulator_only(World::heal_all),
            Step::HealAll => return Ok(Box::new((0..self.links).map(Action::Heal))),
            Step::DialAgain { .. } => simulator_only(move |world| world.dial_again_from(link, broker)),
            Step::Slow { control_us, events_us, bandwidth, .. } => {
                simulator_only(move |world| world.slow(link, [control_us, events_us], bandwidth))
            }
            Step::Stall { ms, .. } => Action::Stall(link, Duration::from_millis(ms)),
            Step::Flap { times, down_ms, up_ms, .. } => {
                Action::Flap { link, times, down: Duration::from_millis(down_ms), up: Duration::from_millis(up_ms) }
            }
            Step::Partition { groups } => {
                let group = |group: &Vec<String>| group.iter().map(|name| names.broker(name)).collect();
                Action::Partition(groups.iter().map(group).collect::<Result<_, _>>()?)
            }
            Step::Crash { .. } => Action::Crash(broker),
            Step::Restart { .. } => Action::Restart(broker),
            Step::RestartAll => return Ok(Box::new(self.starters.iter().copied().map(Action::Restart))),
            Step::FillDisk { ms, .. } => {
                simulator_only(move |world| world.fill_disk(broker, Duration::from_millis(ms)))
            }
            Step::FailDisk { .. } => simulator_only(move |world| world.fail_disk(broker)),
            Step::Lie { .. } => simulator_only(move |world| world.lie(broker, other)),
            Step::Chaos(chaos) => {
                let seed = self.seed;
                simulator_only(move |world| chaos.run(world, seed, number as u64))
            }
            Step::Expect { received, .. } => Action::Expect { client, received },
            Step::ExpectInUse { brokers } => simulator_only(move |world| world.expect_in_use(brokers)),
            Step::CheckFresh if self.mesh.is_some() => {
                return Err(ScenarioError::value("`check-fresh` cannot be combined with `choose-links`"));
            }
            Step::CheckFresh => simulator_only(World::check_fresh),
            Step::CheckEmpty => simulator_only(World::check_empty),
            Step::Produce { event, count, .. } => {
                let event = event.map_or_else(|| Ok(self.traffic.event()), |line| read_event(&line))?;
                simulator_only(move |world| world.produce(client, event, count))
            }
            Step::SubscribeSince { filter, since_ms, .. } => {
                let (filter, since) = (self.filter(filter)?, Duration::from_millis(since_ms).min(MAX_REPLAY_AGE));
                simulator_only(move |world| world.subscribe_since(client, filter, since))
            }
            Step::ChangeFilter { name, filter, .. } => {
                let filter = self.filter(filter)?;
                simulator_only(move |world| world.change_filter(client, &name, filter))
            }
            Step::Purge { name, .. } => simulator_only(move |world| world.purge(client, &name)),
            Step::Seek { name, to, .. } => simulator_only(move |world| world.seek(client, &name, to)),
            Step::CreateFromStart { name, filter, .. } => {
                let filter = self.filter(filter)?;
                simulator_only(move |world| world.create_from_start(client, &name, filter))
            }
            Step::ConsumeByKey { name, filter, key, .. } => {
                let filter = self.filter(filter)?;
                simulator_only(move |world| world.consume_by_key(client, &name, filter, &key))
            }
            Step::SetRetention { segments, bytes, disk_segments, age_ms, backlog_bytes, policy, .. } => {
                let retention = Retention {
                    max_segments: segments,
                    max_bytes: bytes,
                    disk_segments,
                    max_age: age_ms.map(Duration::from_millis),
                    budget: backlog_bytes.or(bytes.map(|bytes| bytes.get() / 2)).unwrap_or(0),
                    policy,
                };
                simulator_only(move |world| world.set_retention(broker, retention))
            }
            Step::InterruptSweep { after, fail_over, .. } => {
                simulator_only(move |world| world.interrupt_sweep(broker, after, fail_over))
            }
            Step::PublishOnce { key, event, .. } => {
                ensure((1..=255).contains(&key.len()), "an idempotency key must have 1 to 255 bytes")?;
                let event = read_event(&event)?;
                simulator_only(move |world| world.publish_once(client, &key, &event))
            }
            Step::Retain { topic, delete, expiry_s, .. } => {
                check_topic(&topic)?;
                simulator_only(move |world| world.retain(client, &topic, delete, expiry_s))
            }
            Step::StartGateway { wanted_retained, site_client_ids, .. } => simulator_only(move |world| {
                world.start_gateway_with(broker, SiteSettings { wanted_retained, site_client_ids })
            }),
            Step::ConnectDevice { device, clean, client_id, subscribe, .. } => {
                let was_clean = *self.devices.entry(device.clone()).or_insert(clean);
                ensure(!device.is_empty(), "a device must have a name")?;
                ensure(clean == was_clean, "a device must have the same value of `clean` in all its steps")?;
                ensure(!clean || subscribe.is_empty(), "only a persistent session can subscribe")?;
                ensure(!clean || client_id.is_none(), "only a persistent session can have a `client_id`")?;
                subscribe.iter().try_for_each(|topic| check_topic(topic))?;
                simulator_only(move |world| {
                    if let Some(client_id) = client_id {
                        world.set_client_id(&device, broker, &client_id);
                    }
                    world.connect_device(&device, broker, clean, subscribe)
                })
            }
            Step::DisconnectDevice { device, abrupt } => {
                self.check_device(&device)?;
                simulator_only(move |world| world.disconnect_device(&device, abrupt))
            }
            Step::PublishFromDevice { device, topic, event } => {
                self.check_device(&device)?;
                let event = event.map_or_else(|| Ok(self.traffic.event()), |line| read_event(&line))?;
                let event = message(event.to_builder(), &topic)?;
                simulator_only(move |world| world.publish_from_device(&device, event))
            }
            Step::EditSet { name, filter, .. } => {
                ensure((1..=255).contains(&name.len()), "the name of a filter must have 1 to 255 bytes")?;
                let filter = filter.map(|text| self.filter(Some(text))).transpose()?;
                simulator_only(move |world| world.edit_set(broker, &name, filter))
            }
            Step::Configure {
                keep_unwanted_local,
                metered,
                tombstone_bytes,
                remote_filter_bytes,
                key_bytes,
                reader_bytes,
                peer_costs,
                no_log,
                named,
                publish_rule,
                ..
            } => {
                let is_valid = peer_costs.values().all(|cost| (1..=MAX_FIXED_COST).contains(cost));
                ensure(is_valid, format!("each of `peer_costs` must be from 1 to {MAX_FIXED_COST}"))?;
                let peer_costs = peer_costs.iter().map(|(peer, cost)| Ok((self.names.broker(peer)?, *cost)));
                let profile = Profile {
                    keep_unwanted_local,
                    metered,
                    tombstone_bytes,
                    remote_filter_bytes,
                    key_bytes,
                    reader_bytes,
                    peer_costs: peer_costs.collect::<Result<_, ScenarioError>>()?,
                    no_log,
                    named,
                    publish_rule: publish_rule.as_deref().map(read_filter).transpose()?,
                };
                simulator_only(move |world| world.set_profile(broker, profile))
            }
            Step::ExpectTombstones { count, .. } => simulator_only(move |world| world.expect_tombstones(broker, count)),
            Step::KeepPublishing { topic, mode, count, interval_ms, padding, ttl_s, .. } => {
                let mut content = Event::builder().attribute("padding", "x".repeat(padding.into()).as_str());
                if let Some(ttl_s) = ttl_s {
                    content = content.attribute(TTL, i64::from(ttl_s));
                }
                let (event, interval) = (message(content, &topic)?, Duration::from_millis(interval_ms.into()));
                simulator_only(move |world| world.keep_publishing(client, event, mode, count, interval))
            }
            Step::StartReader { reader, kind, filter, from_start, .. } => {
                ensure(self.readers.insert(reader.clone(), kind).is_none(), "each reader must have its own name")?;
                ensure(!from_start || kind.has_position(), "this kind of reader cannot have `from_start`")?;
                let plan = ReaderPlan { name: reader.into(), kind, filter: read_filter(&filter)?, from_start };
                simulator_only(move |world| world.start_reader(broker, plan))
            }
            Step::ReconnectReader { reader, broker: to, after_ms } => {
                ensure(!self.reader(&reader)?.is_stored() || to.is_none(), "a stored subscription cannot move")?;
                let (to, after) = (to.map(|_| broker), Duration::from_millis(after_ms.into()));
                simulator_only(move |world| world.reconnect_reader(reader, to, after))
            }
            Step::RewindReader { reader } => {
                ensure(self.reader(&reader)?.is_stored(), "only a stored subscription can be rewound")?;
                simulator_only(move |world| world.rewind_reader(&reader))
            }
            Step::StartWorkers { name, filter, key, .. } => {
                let is_new = self.readers.insert(name.clone(), crate::ReaderKind::Plain).is_none();
                ensure(is_new, "each reader and each pool of workers must have its own name")?;
                let filter = read_filter(&filter)?;
                simulator_only(move |world| world.start_workers(broker, name.into(), filter, key))
            }
            Step::Redeliver { name } => {
                self.reader(&name)?;
                simulator_only(move |world| world.redeliver(&name))
            }
            Step::CheckReaders {} => simulator_only(World::check_readers),
            Step::CheckDelivery {} => simulator_only(move |world| world.check_delivery(number)),
            Step::ChooseLinks { .. } => {
                ensure(number == 0, "`choose-links` must be the first step")?;
                simulator_only(|_| ())
            }
            Step::CrashGateways { .. } | Step::CheckRegions { .. } if self.mesh.is_none() => {
                return Err(ScenarioError::value("this step needs a scenario that begins with `choose-links`"));
            }
            Step::CrashGateways { count } => simulator_only(move |world| world.crash_gateways(count.into())),
            Step::CheckRegions { idle_ms } => {
                simulator_only(move |world| world.check_regions(Duration::from_millis(idle_ms.into())))
            }
            Step::MergeInexactly { .. } => simulator_only(|_| ()),
            Step::CheckSets {} => simulator_only(World::check_sets),
            Step::CheckMqtt {} => simulator_only(World::check_mqtt),
            Step::SetArchive { enabled, .. } => simulator_only(move |world| world.set_archive(broker, enabled)),
            Step::Stop { .. } => simulator_only(move |world| world.stop(broker)),
            Step::Retire { force: true, .. } => simulator_only(move |world| world.retire(client, broker)),
            Step::Retire { .. } => simulator_only(move |world| world.retire_if_dispensable(client, broker)),
            Step::ChangeRole { leaf, .. } => simulator_only(move |world| world.change_role(broker, leaf)),
            Step::WaitUploaded { ms, sync, .. } => {
                simulator_only(move |world| world.wait_uploaded(client, ms.into(), sync))
            }
            Step::ExpectSync { ms, .. } => simulator_only(move |world| world.expect_sync(client, ms.into())),
            Step::CheckDisks {} => simulator_only(World::check_disks),
            Step::CheckArchived {} => simulator_only(World::check_archived),
            Step::ExpectBytes { at_most, .. } => simulator_only(move |world| world.expect_bytes(link, at_most)),
            Step::Sleep { ms, retired_by, .. } => {
                let (span, retired_by) = (Duration::from_millis(ms.into()), retired_by.map(|_| client));
                simulator_only(move |world| world.sleep(broker, span, retired_by))
            }
            Step::Suspend { ms, kind, .. } => {
                simulator_only(move |world| world.suspend(broker, Duration::from_millis(ms.into()), kind))
            }
            Step::MeasureLinks {} => simulator_only(World::measure_links),
            Step::CheckLinks {} => simulator_only(World::check_links),
            Step::MeasureRecovery { within_ms, late_ms, together, unaffected, exempt, replays } => {
                let hosts = |names: Vec<String>| names.iter().map(|it| self.names.broker(it)).collect::<Result<_, _>>();
                let rules = RecoveryRules {
                    within: Duration::from_millis(within_ms.into()),
                    late: Duration::from_millis(late_ms),
                    together: hosts(together)?,
                    unaffected: hosts(unaffected)?,
                    exempt: hosts(exempt)?,
                    covers_replays: replays,
                };
                simulator_only(move |world| world.measure_recovery(rules))
            }
            Step::CheckRecovery {} => simulator_only(World::check_recovery),
            Step::Backup { name, plain, .. } => simulator_only(move |world| world.backup(broker, name, plain)),
            Step::Restore { name, .. } => simulator_only(move |world| world.restore(broker, &name)),
            Step::DamageLog { damage, .. } => simulator_only(move |world| world.damage_log(broker, damage)),
            Step::SkipIds { count, .. } => simulator_only(move |world| world.skip_ids(broker, count)),
            Step::SetClock { offset_s, .. } => {
                let limit = MAX_CLOCK_OFFSET_S;
                let message = format!("offset_s must be between -{limit} and {limit}, unless the scenario is signed");
                ensure(self.is_signed || offset_s.unsigned_abs() <= limit, message)?;
                simulator_only(move |world| world.set_clock(broker, offset_s))
            }
            Step::FailOver { election_ms, frozen_ms, runs_ms, .. } => {
                let times = [election_ms, frozen_ms, runs_ms];
                let message = format!("election_ms, frozen_ms and runs_ms must not exceed {MAX_FAILOVER_MS}");
                ensure(times.iter().all(|ms| *ms <= MAX_FAILOVER_MS), message)?;
                let [election, frozen, runs] = times.map(Duration::from_millis);
                simulator_only(move |world| world.fail_over(broker, Failover { election, frozen, runs }))
            }
        };
        Ok(Box::new(std::iter::once(action)))
    }

    fn reader(&self, name: &str) -> Result<ReaderKind, ScenarioError> {
        let unknown = || ScenarioError::value(format!("no earlier step starts the reader `{name}`"));
        self.readers.get(name).copied().ok_or_else(unknown)
    }

    fn check_device(&self, name: &str) -> Result<(), ScenarioError> {
        ensure(self.devices.contains_key(name), format!("no earlier step connects the device `{name}`"))
    }

    /// Parses a filter, or draws a random one.
    fn filter(&mut self, text: Option<String>) -> Result<Filter, ScenarioError> {
        text.map_or_else(|| Ok(self.traffic.filter()), |text| read_filter(&text))
    }
}

fn simulator_only<T>(act: impl FnOnce(&mut World) -> T + Send + 'static) -> Action {
    Action::OnlyVirtual(Box::new(move |world| _ = act(world)))
}
