//! An Enroute broker on libp2p and tokio, to run on its own or to embed in a program.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use enroute_node::Node;
//!
//! let node = Node::builder().listen("/ip4/127.0.0.1/tcp/7440".parse()?).start().await?;
//! let client = node.client().await?;
//! let mut late = client.consumer("kind = 'flight' AND dep_delay >= 60".parse()?).await?;
//! while let Some(message) = late.next().await {
//!     println!("{:?}", message?.event());
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A [`Node`] is a running broker. It runs on the tokio runtime on which it is started, handles no signals and
//! installs no tracing subscriber. A start changes two things for the whole process:
//!
//! - It raises the limit on open files, which all listeners of the process then share.
//! - With TLS, it installs a default crypto provider for rustls unless there is one. A program that wants its own
//!   default must install it before the start, because a process can have only one.
//!
//! # Features
//!
//! | feature | default | effect |
//! | --- | --- | --- |
//! | `tls` | on | offers TLS 1.3 beside Noise |
//! | `quic` | off | accepts addresses such as `/ip4/127.0.0.1/udp/7440/quic-v1` beside TCP |
//! | `mdns` | off | dials brokers that are discovered in the local network, in addition to the configured ones |
//! | `chrono`, `jiff` | off | converts the time types of these crates to attribute values |
//!
//! # Tasks
//!
//! | task | responsibility |
//! | --- | --- |
//! | swarm (`links/swarm.rs`) | listens, and dials with backoff |
//! | three acceptors (`links/acceptors.rs`) | only spawn a task per inbound stream, or streams would be lost |
//! | one per link (`links/`) | the handshake, then a reader and a writer each for control and events |
//! | one per client (`clients/`) | the handshake, [authorization](AccessRules) of requests, replies and deliveries |
//! | event loop (`event_loop/`) | owns the core, with bounded channels for inputs and bounded queues for outputs |
//! | neighbour selection (`neighbours/`) | periodically decides which links to open and to close |
//! | log and file writers (`storage/`) | write durable events, and the small files of the data directory |
//! | revocations and expiry (`revocation_client.rs`, `membership/`) | disconnect peers whose invitations have ended |
//!
//! Each kind of task gets only the handles that it needs (`handles.rs`), and reaches the others through `channels/`.
//!
//! The event loop never waits for a link or a client. Output for a slow neighbour stays in two queues. An overflow of
//! the control queue (`queues/control_queue.rs`) closes the link. An overflow of the event queue
//! (`queues/event_queue.rs`) drops and counts events, or applies backpressure. Output for a slow client stays in its
//! outbox (`queues/outbox/`), where the client's policy decides. Both share their limits and policies
//! (`queues/backlog.rs`), and hold events already encoded (`queues/frame_queue.rs`).

#![warn(missing_debug_implementations)]

mod advertisement;
mod builder;
mod cgroup;
mod channels;
mod clients;
mod clock;
mod config;
mod endpoints;
mod error;
mod event_loop;
mod fleet_client;
mod frames;
mod handles;
mod invitation;
mod links;
mod local;
#[doc(hidden)]
pub mod log_sink;
mod log_throttle;
mod membership;
mod memory;
mod neighbours;
mod node;
mod open_files;
mod platform;
mod problems;
mod queues;
mod releases;
mod revocation_client;
mod run_clock;
mod security;
mod sites;
mod status;
mod storage;
mod tasks;

pub use advertisement::Advertisement;
pub use builder::NodeBuilder;
pub use config::file::DataDirBase;
pub use config::links::{Compression, Signatures};
pub use config::memory_limit::MemoryLimit;
pub use config::settings::{RetainedMessages, Settings};
pub use config::{FullLink, LinkProfile, NodeConfig};
pub use enroute_broker::{ClientIds, Interested, RetentionPolicy};
pub use enroute_client_core::{
    AbsentSite, AccessStatus, Advertising, Answers, BrokerTrace, Client, ClientError, ClientStatus, ConnectionState,
    ConnectionStatus, Delivery, LinkCompression, LinkQueueStatus, LinkReason, MemberStatus, NodeStatus, Notice,
    Options, PeerStatus, Publication, Publisher, RefusedStatus, RequestError, SlowSubscriber, Subscribed,
    SubscriptionTrace, Trace, Verdict, WhenFull,
};
pub use enroute_client_core::{DiskUsage, LinkTraffic, ProducerInfo, Resources, Synced, chain_digest};
pub use enroute_client_core::{DroppedEvents, Health, HealthState, StatusReport};
pub use enroute_client_core::{
    DurableHandle, DurableInfo, DurableListing, DurableOptions, IncompleteReplay, InvalidResumeToken, ResumeToken,
    StartPosition, WaitingEvent,
};
pub use enroute_client_core::{KeyedReceipt, TraceContext};
pub use enroute_client_core::{consumer, filter_set, live};
pub use enroute_filter::{
    self as filter, ConvertError, Event, EventBuilder, EventError, Filter, FilterBuilder, JsonError, Limits,
    ParseError, Timestamp, Value, ValueRef,
};
pub use enroute_transport::{AddressError, parse_address, parse_peer_id};
pub use enroute_types::RevocationInfo;
pub use enroute_types::{
    BrokerId, Denial, EventId, Gap, Mode, Problem, Receipt, Refusal, Rejection, RejectionKind, Right, StatusExt,
};
pub use enroute_types::{FleetBroker, FleetInvitation, FleetRefusal, FleetStatus, Presence, SiteReport, Standing};
pub use error::NodeError;
pub use invitation::{HubList, Invitation, Invited, REVOCATION, read_invitation, read_revocation, revoke};
pub use libp2p::identity::Keypair;
pub use libp2p::{Multiaddr, PeerId};
pub use node::{Node, StopReason};
pub use security::access::{AccessRules, Permit, parse_who};
pub use storage::data_dir::{DataDir, read_keypair};
pub use storage::relative_dir::RelativeDataDir;
#[doc(hidden)]
pub use storage::replication;
pub use storage::{BackupReport, LogDamage, LogReport, LostRange, backup, check_log, repair_log};
