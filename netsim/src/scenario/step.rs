//! The steps of a scenario.

use crate::{Chaos, Rate, ReaderKind};
use enroute_broker::RetentionPolicy;
use enroute_types::Mode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;

/// A step of a scenario. Times are virtual.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Step {
    /// Waits until the network has converged, then runs all checks.
    Settle {
        /// The time limit, whose excess is a violation. Default: one minute after the last `later` step, and after
        /// the last delivery of a backlog.
        within_ms: Option<u64>,
    },
    /// Lets time pass.
    Wait {
        /// The milliseconds to wait.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        ms: u64,
        /// Additional microseconds.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        us: u64,
    },
    /// Adds or replaces a subscription.
    Subscribe {
        /// The client's name.
        client: String,
        /// The subscription's name.
        name: String,
        /// The filter. Default: a random filter.
        filter: Option<String>,
        /// Whether to wait for the confirmation.
        #[serde(default = "yes")]
        wait: bool,
    },
    /// Withdraws a subscription, if it exists.
    Unsubscribe {
        /// The client's name.
        client: String,
        /// The subscription's name.
        name: String,
    },
    /// Withdraws all subscriptions of all clients, deletes the durable ones, and leaves all groups.
    UnsubscribeAll,
    /// Attaches to a durable subscription at the client's broker, and creates it if needed. The client attaches
    /// again after a reconnect.
    SubscribeDurably {
        /// The client's name.
        client: String,
        /// The durable subscription's name.
        name: String,
        /// The filter. Default: a random filter.
        filter: Option<String>,
        /// Whether several consumers share it. Each receives different events and acknowledges them automatically.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        shared: bool,
    },
    /// Acknowledges the events that a durable subscription has delivered since the client attached.
    Acknowledge {
        /// The client's name.
        client: String,
        /// The durable subscription's name.
        name: String,
        /// The number of most recent events to leave unacknowledged.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        but: usize,
    },
    /// Looks up the home of a durable subscription among the other brokers.
    FindDurable {
        /// The client's name.
        client: String,
        /// The durable subscription's name.
        name: String,
    },
    /// Deletes a durable subscription, even if it has consumers.
    Forget {
        /// The client's name.
        client: String,
        /// The durable subscription's name.
        name: String,
    },
    /// Joins a queue group, or changes the member's filter. Each event goes to one matching member.
    Join {
        /// The client's name.
        client: String,
        /// The group's name.
        group: String,
        /// The filter. Default: a random filter.
        filter: Option<String>,
        /// The ordering key. Events with the same value of this attribute go to the same member.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        by: Option<String>,
    },
    /// Leaves a group, if the client is a member.
    Leave {
        /// The client's name.
        client: String,
        /// The group's name.
        group: String,
    },
    /// Makes an advertisement.
    Advertise {
        /// The client's name.
        client: String,
        /// The advertisement's name.
        name: String,
        /// The filter. Default: a random filter.
        filter: Option<String>,
    },
    /// Withdraws an advertisement, if it exists.
    Unadvertise {
        /// The client's name.
        client: String,
        /// The advertisement's name.
        name: String,
    },
    /// Disconnects a client, which withdraws its subscriptions and advertisements until it reconnects.
    Disconnect {
        /// The client's name.
        client: String,
    },
    /// Reconnects a client, which restores its subscriptions and advertisements.
    Connect {
        /// The client's name.
        client: String,
    },
    /// Reconnects all disconnected clients.
    ConnectAll,
    /// Makes a client stop reading for a while. Its full queue postpones durable events, and drops the others.
    StallClient {
        /// The client's name.
        client: String,
        /// The duration in milliseconds.
        ms: u64,
        /// The capacity of its queue.
        #[serde(default = "queue")]
        queue: usize,
    },
    /// Publishes events.
    Publish {
        /// The publisher. Default: all clients in turn.
        client: Option<String>,
        /// The event as a line of JSON. Default: a random event.
        event: Option<String>,
        /// The delivery guarantee.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        mode: Mode,
        /// The number of events.
        #[serde(default = "crate::one", skip_serializing_if = "is_one")]
        count: u64,
        /// The interval between events.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        gap_us: u64,
    },
    /// Sends a request. Six of seven connections that receive it reply a few milliseconds later.
    Request {
        /// The requester.
        client: String,
        /// The event as a line of JSON. Default: a random event.
        event: Option<String>,
    },
    /// Publishes the events of a file in any format that `enroute pub` detects.
    Replay {
        /// The file, relative to the scenario's directory. It may be compressed with gzip.
        file: PathBuf,
        /// The attribute that selects the publisher. It may be empty if there is only one.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        by: String,
        /// The client for each value of that attribute. A file names a single publisher as `client = "NAME"`. Default:
        /// the client whose name is that value.
        #[serde(default, alias = "client", deserialize_with = "super::playback::clients")]
        clients: BTreeMap<String, String>,
        /// The delivery guarantee.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        mode: Mode,
        /// The interval between events.
        #[serde(default)]
        gap_us: u64,
        /// The most events to publish.
        limit: Option<usize>,
        /// The number of events to skip at the start.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        skip: usize,
        /// The attribute with the event's time, which determines the order and the intervals.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        time: Option<String>,
        /// The speed-up relative to those times.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        speed: Option<f64>,
        /// The topic on which each event is published as a message with a body. `{FIELD}` is the value of that field.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        topic: Option<String>,
    },
    /// Publishes for a while, at a rate that may change.
    Traffic(Stream),
    /// Schedules a fault or repair while the following steps run.
    Later {
        /// The delay in milliseconds.
        after_ms: u64,
        /// The fault or repair.
        step: Box<Step>,
    },
    /// Cuts a link. Like all faults, this has no effect where it does not apply.
    Cut {
        /// The brokers at its ends.
        link: [String; 2],
    },
    /// Repairs a link, and ends its slowness and flapping.
    Heal {
        /// The brokers at its ends.
        link: [String; 2],
    },
    /// Heals all links.
    HealAll,
    /// Opens a second connection over a link, as a broker does that has not noticed the other end's dial.
    DialAgain {
        /// The dialling broker and its neighbour.
        link: [String; 2],
    },
    /// Slows a link down until it is healed. With different delays, control and events overtake each other.
    Slow {
        /// The brokers at its ends.
        link: [String; 2],
        /// The extra delay per control message, in microseconds.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        control_us: u64,
        /// The extra delay per event, in microseconds.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        events_us: u64,
        /// Bytes per second or a string such as `"1 Mbit/s"`, for events and for control messages each. Default: the
        /// link's bandwidth.
        #[serde(default, deserialize_with = "super::units::rate")]
        bandwidth: Option<u64>,
    },
    /// Blocks a link for a while without closing it.
    Stall {
        /// The brokers at its ends.
        link: [String; 2],
        /// The duration in milliseconds.
        ms: u64,
    },
    /// Cuts and heals a link repeatedly while the following steps run. Healing the link stops this.
    Flap {
        /// The brokers at its ends.
        link: [String; 2],
        /// The number of cuts.
        times: u32,
        /// The duration of each cut, in milliseconds.
        down_ms: u64,
        /// The time between cuts, in milliseconds.
        up_ms: u64,
    },
    /// Cuts all links between groups. The brokers that are in no group form one more.
    Partition {
        /// Names of brokers.
        groups: Vec<Vec<String>>,
    },
    /// Crashes a broker.
    Crash {
        /// Its name.
        broker: String,
    },
    /// Starts a crashed broker again.
    Restart {
        /// Its name.
        broker: String,
    },
    /// Starts all crashed brokers again.
    RestartAll,
    /// Blocks a broker's disk for a while, as if it were full or hanging.
    FillDisk {
        /// The broker's name.
        broker: String,
        /// The duration in milliseconds.
        ms: u64,
    },
    /// Makes a broker's disk fail until the broker restarts.
    FailDisk {
        /// The broker's name.
        broker: String,
    },
    /// Makes one broker spoof another, and announces that the other has no links, publishers or subscribers.
    Lie {
        /// The spoofing broker.
        broker: String,
        /// The spoofed broker.
        of: String,
    },
    /// Runs random actions.
    Chaos(Chaos),
    /// Checks the exact number of events that a client has received since the start.
    Expect {
        /// The client's name.
        client: String,
        /// The number of events.
        received: u64,
    },
    /// Checks how many brokers have stopped because their identity is in use, and resets that count.
    ExpectInUse {
        /// The number of brokers.
        brokers: u64,
    },
    /// Checks that all tables equal those of a fresh build. All temporary state must have expired.
    CheckFresh,
    /// Checks that no broker holds any filter.
    CheckEmpty,
    /// Publishes durable events under the client's producer id, with consecutive sequence numbers.
    ///
    /// After a reconnect, the client resends every unacknowledged event. After a refusal, it waits for its next
    /// `produce` step or reconnect.
    #[non_exhaustive]
    Produce {
        /// The client. Its name is the producer id.
        client: String,
        /// The event as a line of JSON. Default: a random event.
        event: Option<String>,
        /// The number of events. Default: 1.
        #[serde(default = "crate::one")]
        count: u16,
    },
    /// Starts a replay: a subscription that also delivers earlier durable events. It resumes after a reconnect.
    #[non_exhaustive]
    SubscribeSince {
        /// The client, which has one replay at a time.
        client: String,
        /// The filter. Default: a random filter.
        filter: Option<String>,
        /// The age of the oldest event to deliver, in milliseconds.
        since_ms: u64,
    },
    /// Asks for a new filter on a durable subscription, without forcing the change.
    #[non_exhaustive]
    ChangeFilter {
        /// The client that asks.
        client: String,
        /// The durable subscription at that client's broker.
        name: String,
        /// The new filter. Default: a random filter.
        filter: Option<String>,
    },
    /// Discards the backlog of a durable subscription.
    #[non_exhaustive]
    Purge {
        /// The client that asks.
        client: String,
        /// The durable subscription at that client's broker.
        name: String,
    },
    /// Creates a durable subscription that starts with the oldest retained event, and attaches the client to it. If the
    /// name is in use, the step has no effect.
    #[non_exhaustive]
    CreateFromStart {
        /// The client.
        client: String,
        /// The durable subscription.
        name: String,
        /// The filter. Default: a random filter.
        filter: Option<String>,
    },
    /// Attaches a client to a shared durable subscription with an ordering key. All its consumers must use the same
    /// key.
    #[non_exhaustive]
    ConsumeByKey {
        /// The client.
        client: String,
        /// The durable subscription.
        name: String,
        /// The filter. Default: a random filter.
        filter: Option<String>,
        /// The attribute whose equal values are delivered in order.
        key: String,
    },
    /// Sets the retention limits of a broker's log, in place of the scenario's `log_parts`.
    #[non_exhaustive]
    SetRetention {
        /// The broker.
        broker: String,
        /// The size limit, in segments of ten entries. Default: no limit.
        segments: Option<NonZeroUsize>,
        /// The size limit in bytes of entries. A segment then takes an eighth of that. Default: no limit.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        bytes: Option<NonZeroU64>,
        /// The number of segments from which the disk is nearly full, so that unneeded ones are deleted. Default: never.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        disk_segments: Option<NonZeroUsize>,
        /// The age limit, in milliseconds of running time. Default: no limit.
        age_ms: Option<u64>,
        /// The bytes of waiting events that outlive their segments. Default: half of `bytes`, or none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        backlog_bytes: Option<u64>,
        /// The treatment of the other unacknowledged events. Default: `evict`.
        #[serde(default)]
        policy: RetentionPolicy,
    },
    /// Crashes and restarts a broker, if it takes a step of carrying within the next second.
    #[non_exhaustive]
    InterruptSweep {
        /// The broker.
        broker: String,
        /// The step.
        after: SweepStep,
        /// Whether it fails over instead, which makes it replicated for the whole scenario.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        fail_over: bool,
    },
    /// Copies a broker's data directory, whether the broker runs or not.
    #[non_exhaustive]
    Backup {
        /// The broker.
        broker: String,
        /// The name of the copy.
        #[serde(default)]
        name: String,
        /// Whether this is a plain file copy. Unlike `enroute backup`, it leaves no mark that reveals a restore.
        #[serde(default)]
        plain: bool,
    },
    /// Stops a broker and replaces its data directory with a copy. Without such a copy, the step has no effect.
    #[non_exhaustive]
    Restore {
        /// The broker. A `restart` step starts it again.
        broker: String,
        /// The name of the copy.
        #[serde(default)]
        name: String,
    },
    /// Stops a broker and destroys a part of its log. If the log has no such part, the broker only stops.
    #[non_exhaustive]
    DamageLog {
        /// The broker. A `restart` step starts it again.
        broker: String,
        /// The damage.
        damage: Damage,
    },
    /// Sets a broker's wall clock, which determines its next incarnation and its measured downtime.
    #[non_exhaustive]
    SetClock {
        /// The broker.
        broker: String,
        /// The difference from the true time in seconds, at most 12 hours unless the scenario is `signed`. It is
        /// negative for a clock that is behind.
        offset_s: i32,
    },
    /// Turns the archive of a core broker on or off, and restarts the broker if it is running.
    #[non_exhaustive]
    SetArchive {
        /// The broker.
        broker: String,
        /// The new value of its setting `archive`.
        enabled: bool,
    },
    /// Stops a broker cleanly, and waits for its goodbye to arrive.
    #[non_exhaustive]
    Stop {
        /// The broker. A `restart` step starts it again.
        broker: String,
    },
    /// Stops a broker cleanly, waits, and starts it again. In a converged network, that must cause no gap.
    #[non_exhaustive]
    Sleep {
        /// The broker.
        broker: String,
        /// The downtime, in milliseconds.
        ms: u32,
        /// A client that retires the broker after half of that time. Default: none.
        retired_by: Option<String>,
    },
    /// Suspends a broker's machine, while the following steps go on. It loses its connections and keeps its memory.
    #[non_exhaustive]
    Suspend {
        /// The broker.
        broker: String,
        /// The time until it wakes, in milliseconds. A crash, a stop or a failover wakes it earlier.
        ms: u32,
        /// What the broker and its clocks notice. Default: `suspend`.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        kind: SuspendKind,
    },
    /// Retires a broker, like `enroute fleet retire`. If that is refused, the step has no effect.
    #[non_exhaustive]
    Retire {
        /// The client that asks.
        client: String,
        /// The absent broker.
        broker: String,
        /// Whether it may discard what only that broker has. Without this, a retirement excuses no loss. Default: true.
        #[serde(default = "yes", skip_serializing_if = "Clone::clone")]
        force: bool,
    },
    /// Starts a hub that is down in another role: as a leaf of its peers without a listener, like
    /// `enroute fleet hand-over`, or as a hub again.
    #[non_exhaustive]
    ChangeRole {
        /// A broker that the scenario defines as a core broker.
        broker: String,
        /// Whether it becomes a leaf.
        leaf: bool,
    },
    /// Lets a client wait until its leaf's durable events are stored, like `enroute wait-uploaded`, while the following
    /// steps go on. The call may fail, but a success must be true.
    #[non_exhaustive]
    WaitUploaded {
        /// The client that asks.
        client: String,
        /// The timeout, in milliseconds.
        ms: u32,
        /// Whether it also waits for the events of the leaf's durable subscriptions, like `enroute sync`.
        #[serde(default)]
        sync: bool,
    },
    /// Calls `sync` and waits for the answer, which must be a success.
    #[non_exhaustive]
    ExpectSync {
        /// The client that asks.
        client: String,
        /// The timeout, in milliseconds.
        ms: u32,
    },
    /// Checks that a broker reports a stalled disk if a write has hung for half a minute, and not if its disk works.
    #[non_exhaustive]
    CheckDisks {},
    /// Waits two minutes, and checks that the readers have the archived events, even if their sources are away.
    #[non_exhaustive]
    CheckArchived {},
    /// Ends the measurement that `measure-links` has begun, and checks the bytes that have crossed one link.
    #[non_exhaustive]
    ExpectBytes {
        /// The brokers at its ends.
        link: [String; 2],
        /// The limit for both directions together.
        at_most: u64,
    },
    /// Moves a durable subscription, like `enroute durable seek --force`. Its consumers attach again afterwards.
    ///
    /// The step has no effect unless the subscription is confirmed and has no other seek pending. A seek that a crash
    /// interrupts is repeated after the restart.
    #[non_exhaustive]
    Seek {
        /// The client that asks.
        client: String,
        /// The durable subscription at that client's broker.
        name: String,
        /// The new position.
        to: SeekTarget,
    },
    /// Starts measuring the use of links by durable subscriptions and replays. The network must be a tree.
    #[non_exhaustive]
    MeasureLinks {},
    /// Stops measuring, and checks the bytes and the time that the deliveries took on links with a limited bandwidth.
    #[non_exhaustive]
    CheckLinks {},
    /// Starts measuring how subscribers recover from a fault while publishing continues.
    #[non_exhaustive]
    MeasureRecovery {
        /// The time after which no delivery may be late, in milliseconds.
        within_ms: u32,
        /// The latency above which a delivery is late, in milliseconds. Default: 2,000.
        #[serde(default = "default::<2_000>")]
        late_ms: u64,
        /// The core brokers that were cut off together. They may get two copies of an event between them.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        together: Vec<String>,
        /// The brokers whose deliveries may never be late.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        unaffected: Vec<String>,
        /// The brokers whose deliveries may always be late.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        exempt: Vec<String>,
        /// Whether the rules also cover each replay and each leaf's feed, which must share their copies.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        replays: bool,
    },
    /// Stops measuring, and checks the latencies and the copies on links with a limited bandwidth. Use it after `settle`.
    #[non_exhaustive]
    CheckRecovery {},
    /// Replaces the leader of a replicated broker. A successor recovers from the committed part of the log, while the
    /// old leader runs on with its links and can commit nothing. The broker is replicated for the whole scenario.
    #[non_exhaustive]
    FailOver {
        /// The broker.
        broker: String,
        /// The time until the successor starts, in milliseconds. Default: 500.
        #[serde(default = "default::<500>")]
        election_ms: u64,
        /// The time for which the old leader is frozen first, in milliseconds. Default: 0.
        #[serde(default)]
        frozen_ms: u64,
        /// The time for which it then runs, in milliseconds. With 0 it is killed. Default: 2,000.
        #[serde(default = "default::<2_000>")]
        runs_ms: u64,
    },
    /// Publishes a durable event with an idempotency key. Repeat the step to retry it.
    #[non_exhaustive]
    PublishOnce {
        /// The client, which has keys of its own.
        client: String,
        /// The key, of 1 to 255 bytes.
        key: String,
        /// The event as a line of JSON.
        event: String,
    },
    /// Publishes a retained message as a durable event. The client's broker needs no gateway.
    #[non_exhaustive]
    Retain {
        /// The client.
        client: String,
        /// The topic.
        topic: String,
        /// Whether the message is empty, which deletes that of the topic.
        #[serde(default)]
        delete: bool,
        /// The seconds after which the message expires.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        expiry_s: Option<u32>,
    },
    /// Gives a broker an MQTT gateway for the rest of the scenario, so that it keeps sessions and retained messages.
    #[non_exhaustive]
    StartGateway {
        /// The broker.
        broker: String,
        /// Whether a leaf has `retained = "wanted"`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        wanted_retained: bool,
        /// Whether a leaf has `client_ids = "site"`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        site_client_ids: bool,
    },
    /// Connects an MQTT client to a broker, whose gateway starts if necessary. It leaves its old connection silently.
    #[non_exhaustive]
    ConnectDevice {
        /// The client id.
        device: String,
        /// The broker.
        broker: String,
        /// Whether the device has a clean session with a will instead of a persistent one. All its steps must agree.
        #[serde(default)]
        clean: bool,
        /// A client id that devices at other sites may have too. Such a device has a persistent session, and stays at
        /// one leaf with `site_client_ids` or at core brokers. Default: a name that belongs to the whole network.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        client_id: Option<String>,
        /// The topics that a persistent session adds to its subscriptions.
        #[serde(default)]
        subscribe: Vec<String>,
    },
    /// Takes a device offline until its next `connect-device` step.
    #[non_exhaustive]
    DisconnectDevice {
        /// The client id.
        device: String,
        /// Whether the connection ends without DISCONNECT, so that a will is due.
        #[serde(default)]
        abrupt: bool,
    },
    /// Publishes a message with QoS 2, as soon as the device is connected.
    #[non_exhaustive]
    PublishFromDevice {
        /// The client id.
        device: String,
        /// The topic.
        topic: String,
        /// The message's other attributes as a line of JSON. Default: a random event.
        event: Option<String>,
    },
    /// Waits for sessions and retained messages to converge, and checks them. All brokers must be up and connected.
    #[non_exhaustive]
    CheckMqtt {},
    /// Puts or removes a filter of a broker's filter set. The first edit creates the set and starts its workers.
    #[non_exhaustive]
    EditSet {
        /// The broker.
        broker: String,
        /// The filter's name.
        name: String,
        /// The filter. Without one, the step removes the name.
        filter: Option<String>,
    },
    /// Waits for the workers of all filter sets, and checks their matches. All brokers must be up and connected.
    #[non_exhaustive]
    CheckSets {},
    /// Advances a broker's sequence number, as a long run of events without a subscriber would.
    #[non_exhaustive]
    SkipIds {
        /// The broker.
        broker: String,
        /// The number of event ids to use up.
        count: u32,
    },
    /// Changes a broker's settings, and restarts it if it is running.
    #[non_exhaustive]
    Configure {
        /// The broker.
        broker: String,
        /// Whether a leaf has `keep_unwanted_local`.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        keep_unwanted_local: bool,
        /// Whether it has the keep-alive interval of `link_profile = "metered"`.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        metered: bool,
        /// The share of `memory_limit` for the events of tombstones. Default: no limit.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        tombstone_bytes: Option<usize>,
        /// The share of `memory_limit` for the filters of other brokers. Default: no limit.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        remote_filter_bytes: Option<usize>,
        /// The share of `memory_limit` for idempotency keys. Default: no limit.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key_bytes: Option<usize>,
        /// The share of `memory_limit` for the events that readers hold ahead of their clients. Default: no limit.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reader_bytes: Option<usize>,
        /// The setting `peer_costs`, with the names of core brokers in place of their addresses.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        peer_costs: BTreeMap<String, u32>,
        /// Whether it runs without a data directory.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        no_log: bool,
        /// Whether it has a name, as a real broker does. Only then is a core broker in the roster from its start.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        named: bool,
        /// The `publish` filter of the access rule that the parents of a leaf have for it. The leaf does not know it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        publish_rule: Option<String>,
    },
    /// Checks the number of tombstones in a broker's map of retained messages.
    #[non_exhaustive]
    ExpectTombstones {
        /// The broker.
        broker: String,
        /// The number.
        count: u64,
    },
    /// Publishes messages while the following steps run. It skips those that are due while the client is disconnected.
    #[non_exhaustive]
    KeepPublishing {
        /// The client.
        client: String,
        /// The topic.
        topic: String,
        /// The delivery guarantee.
        mode: Mode,
        /// The number of messages.
        count: u32,
        /// The time between them, in milliseconds.
        interval_ms: u32,
        /// The bytes that are added to each.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        padding: u16,
        /// Their time to live in seconds, which only the oracle of readers takes into account. Default: no limit.
        ttl_s: Option<u32>,
    },
    /// Starts a reader: an application with one subscription, which reconnects and acknowledges by itself. Its oracle
    /// excuses no lost durable event, so the scenario must keep all logs intact.
    #[non_exhaustive]
    StartReader {
        /// A new name.
        reader: String,
        /// The broker.
        broker: String,
        /// The kind of its subscription.
        kind: ReaderKind,
        /// The filter.
        filter: String,
        /// Whether it starts with the oldest event. Plain subscriptions and clean sessions cannot.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        from_start: bool,
    },
    /// Disconnects a reader, which connects again while the following steps run.
    #[non_exhaustive]
    ReconnectReader {
        /// The reader.
        reader: String,
        /// The broker to which it moves, unless its subscription is stored. Default: the same broker.
        broker: Option<String>,
        /// The longest time until it connects, in milliseconds. A start of its broker ends the wait.
        #[serde(default)]
        after_ms: u32,
    },
    /// Moves a reader's stored subscription to the oldest event, if its creation has been confirmed.
    #[non_exhaustive]
    RewindReader {
        /// The reader.
        reader: String,
    },
    /// Starts five workers that share a durable subscription, with three attempts and an acknowledgement timeout of two
    /// seconds. Some of their jobs fail or time out. `check-readers` checks them.
    #[non_exhaustive]
    StartWorkers {
        /// The broker.
        broker: String,
        /// A new name for the subscription.
        name: String,
        /// The filter.
        filter: String,
        /// The ordering key.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<String>,
    },
    /// Returns the dead letters of a pool to its workers.
    #[non_exhaustive]
    Redeliver {
        /// The name of the pool.
        name: String,
    },
    /// Waits two minutes, and checks that all readers are complete. All brokers must be up and connected.
    #[non_exhaustive]
    CheckReaders {},
    /// Gives every running broker a new subscriber, and then a reliable and a durable event, which all must receive.
    #[non_exhaustive]
    CheckDelivery {},
    /// Lets the core brokers choose their links as real ones do, for the whole scenario. It must be the first step. The
    /// later broker of each link of the topology has the earlier one as a peer, and round trips are measured.
    #[non_exhaustive]
    ChooseLinks {
        /// The brokers of each region.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        regions: BTreeMap<String, Vec<String>>,
        /// Divides the other core brokers, in their order, into this many regions `r1`, `r2` and so on.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        split: usize,
        /// The one-way delay that is added between regions, in microseconds. Default: 40,000.
        #[serde(default = "default::<40_000>")]
        between_us: u64,
        /// The brokers that other regions cannot dial.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        firewalled: Vec<String>,
        /// The brokers that have `mesh = false`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        fixed: Vec<String>,
        /// The setting of that name. Default: 3.
        #[serde(default = "default::<3>")]
        min_links: u64,
        /// The setting of that name. Default: 8.
        #[serde(default = "default::<8>")]
        max_links: u64,
    },
    /// Crashes brokers at the ends of active links between regions.
    #[non_exhaustive]
    CrashGateways {
        /// The number of brokers. Default: 1.
        #[serde(default = "crate::one")]
        count: u16,
    },
    /// Checks that the links do not change for a while, that one link carries the traffic between two regions, and that
    /// the events between the last two `settle` steps have entered each region about once, and once more for the archives.
    #[non_exhaustive]
    CheckRegions {
        /// The idle time, in milliseconds. Default: 0.
        #[serde(default, skip_serializing_if = "crate::is_default")]
        idle_ms: u32,
    },
    /// Lets all brokers announce broader filters than their clients have, for the whole scenario.
    #[non_exhaustive]
    MergeInexactly {
        /// The brokers' `merge_filters`.
        filters: NonZeroUsize,
        /// Their `merge_false_interest`. Default: 0.01.
        false_interest: Option<f64>,
    },
}

/// The way in which a machine stands still.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum SuspendKind {
    /// The clocks go on, and the broker is told of the suspend.
    #[default]
    Suspend,
    /// The clocks go on, and the broker is not told, as under `docker pause`.
    Freeze,
    /// Both clocks stand still, as in a paused virtual machine. The wall clock lags until a `set-clock` step.
    Pause,
}

/// The position that a seek moves a durable subscription to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum SeekTarget {
    /// The oldest event that any broker retains.
    Start,
    /// The next event to be published.
    End,
    /// The durable event with this index, from 0, among all that have a receipt. If the broker's log does not have that
    /// event, the subscription moves to the start.
    Event(usize),
}

/// A step in which retention carries waiting entries out of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum SweepStep {
    /// The broker appends a bundle.
    Copy,
    /// It appends the record of the deletion.
    Record,
    /// The segment is deleted.
    Release,
}

/// Damage to a broker's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Damage {
    /// The later half of the newest segment is cut off, and `enroute log repair` records the gap.
    Truncated,
    /// The newest segment is missing, and `enroute log repair` records the gap.
    LastSegmentMissing,
    /// An older segment is missing, and `enroute log repair` records the gap.
    SegmentMissing,
    /// An older segment is corrupt. The broker starts normally and finds the damage when it reads the segment.
    SegmentCorrupt,
}

/// The parameters of a `traffic` step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stream {
    /// The duration.
    pub seconds: f64,
    /// Events per second, for all clients together.
    pub rate: Rate,
    /// The client or population from which each event's publisher is drawn. Default: all clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The event as a line of JSON. Default: an event with one of the population's topics, or a random event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<String>,
    /// The delivery guarantee.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub mode: Mode,
    /// Whether the events are evenly spaced instead of a Poisson process.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub even: bool,
}

impl Step {
    /// The step's name in a scenario file.
    pub fn name(&self) -> String {
        let fields = serde_json::to_value(self).unwrap_or_default();
        fields["do"].as_str().unwrap_or_default().to_owned()
    }

    /// The step itself, or the one that it schedules.
    pub fn undeferred(&self) -> &Step {
        if let Step::Later { step, .. } = self { step } else { self }
    }

    /// The client that the step uses.
    pub(crate) fn client(&self) -> Option<&String> {
        match self {
            Step::Subscribe { client, .. }
            | Step::Unsubscribe { client, .. }
            | Step::SubscribeDurably { client, .. }
            | Step::Acknowledge { client, .. }
            | Step::Forget { client, .. }
            | Step::FindDurable { client, .. }
            | Step::Join { client, .. }
            | Step::Leave { client, .. }
            | Step::Request { client, .. }
            | Step::Advertise { client, .. }
            | Step::Unadvertise { client, .. }
            | Step::Disconnect { client }
            | Step::Connect { client }
            | Step::StallClient { client, .. }
            | Step::Expect { client, .. }
            | Step::Produce { client, .. }
            | Step::SubscribeSince { client, .. }
            | Step::Purge { client, .. }
            | Step::KeepPublishing { client, .. }
            | Step::PublishOnce { client, .. }
            | Step::Retain { client, .. }
            | Step::Retire { client, .. }
            | Step::WaitUploaded { client, .. }
            | Step::ExpectSync { client, .. }
            | Step::Sleep { retired_by: Some(client), .. }
            | Step::Seek { client, .. }
            | Step::CreateFromStart { client, .. }
            | Step::ConsumeByKey { client, .. }
            | Step::ChangeFilter { client, .. } => Some(client),
            Step::Publish { client, .. } => client.as_ref(),
            _ => None,
        }
    }

    /// The link that the step acts on.
    pub(crate) fn link(&self) -> Option<&[String; 2]> {
        match self {
            Step::Cut { link }
            | Step::Heal { link }
            | Step::DialAgain { link }
            | Step::Slow { link, .. }
            | Step::Stall { link, .. }
            | Step::ExpectBytes { link, .. }
            | Step::Flap { link, .. } => Some(link),
            Step::Later { step, .. } => step.link(),
            _ => None,
        }
    }

    /// The brokers that the step depends on.
    pub(crate) fn brokers(&self) -> Vec<&String> {
        match self {
            Step::Crash { broker }
            | Step::Restart { broker }
            | Step::FillDisk { broker, .. }
            | Step::FailDisk { broker }
            | Step::SetRetention { broker, .. }
            | Step::InterruptSweep { broker, .. }
            | Step::Backup { broker, .. }
            | Step::Stop { broker }
            | Step::Configure { broker, .. }
            | Step::ExpectTombstones { broker, .. }
            | Step::StartReader { broker, .. }
            | Step::StartWorkers { broker, .. }
            | Step::ReconnectReader { broker: Some(broker), .. }
            | Step::EditSet { broker, .. }
            | Step::SetArchive { broker, .. }
            | Step::Sleep { broker, .. }
            | Step::Suspend { broker, .. }
            | Step::Retire { broker, .. }
            | Step::ChangeRole { broker, .. }
            | Step::Restore { broker, .. }
            | Step::DamageLog { broker, .. }
            | Step::FailOver { broker, .. }
            | Step::StartGateway { broker, .. }
            | Step::ConnectDevice { broker, .. }
            | Step::SkipIds { broker, .. }
            | Step::SetClock { broker, .. } => vec![broker],
            Step::Lie { broker, of } => vec![broker, of],
            Step::Later { step, .. } => step.brokers(),
            _ => self.link().into_iter().flatten().collect(),
        }
    }
}

fn default<const VALUE: u64>() -> u64 {
    VALUE
}

pub(crate) fn yes() -> bool {
    true
}

pub(crate) fn is_one(number: &u64) -> bool {
    *number == 1
}

/// The default capacity of a stalled client's queue.
pub(crate) fn queue() -> usize {
    64
}
