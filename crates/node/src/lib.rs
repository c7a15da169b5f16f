//! A broker on libp2p and tokio, to run or to embed.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use enroute_node::Node;
//!
//! let node = Node::builder().listen("/ip4/127.0.0.1/tcp/7440".parse()?).start().await?;
//! let client = node.client().await?;
//! let mut late = client.subscription("late", "kind = 'flight' AND dep_delay >= 60".parse()?).await?;
//! while let Some(delivery) = late.next().await {
//!     println!("{:?}", delivery.event);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A node keeps no global state, handles no signals, installs no tracing subscriber, and runs on whatever tokio runtime it is
//! started on.
//!
//! # Features
//!
//! All but `tls` are off. `chrono` and `jiff` make values of the times of these crates. `quic` makes addresses such as
//! `/ip4/127.0.0.1/udp/7440/quic-v1` possible beside TCP; `mdns` dials whatever brokers are found in the local network, in addition to the
//! configured ones.
//!
//! # The tasks
//!
//! | task | what it does |
//! | --- | --- |
//! | swarm (`swarm.rs`) | listens, dials with backoff, tells whom it has reached |
//! | mesh (`mesh/mod.rs`) | has the swarm's task decide, now and then, which links to make and to give up |
//! | disk (`disk.rs`) | writes what must outlive a restart |
//! | three acceptors (`acceptors.rs`) | take streams and give each a task; nothing else, as streams that come meanwhile are lost |
//! | one for each handshake, then link (`handshake.rs`, `link.rs`) | hellos, then four tasks: read and write, control and events |
//! | one for each client (`clients.rs`) | hello, then read requests as far as its [rule](AccessRules) lets it, write answers and deliveries |
//! | event loop (`event_loop.rs`) | owns the core; inputs come by bounded channels, outputs go into bounded queues |
//!
//! The event loop awaits nobody. What a neighbour does not take stays in its two queues: control (`control_queue.rs`), where
//! too much closes the link, and events (`event_queue.rs`), where too much is dropped and counted, or holds up its sources.
//! What a client does not take stays in its outbox (`outbox.rs`), where its policy decides. Bounds and policies are the same for both
//! (`backlog.rs`), and events wait as the bytes that will be written (`encoded.rs`).

#![warn(missing_debug_implementations)]

mod acceptors;
mod access;
mod admission;
mod advertisement;
mod backlog;
mod batches;
mod builder;
mod clients;
mod clock;
mod config;
mod context;
mod control_queue;
mod disk;
mod encoded;
mod error;
mod event_loop;
mod event_queue;
mod files;
mod frames;
mod handshake;
mod health;
mod identity;
mod letters;
mod link;
mod long_filters;
mod mesh;
mod node;
mod outbox;
mod peers;
mod problems;
mod questions;
mod remote_addresses;
mod reporting;
mod revocations;
mod settings;
mod signatures;
mod storage;
mod swarm;
mod transport;
mod typed;

pub use access::{AccessRules, Permit, parse_who};
pub use admission::{Invitation, Invited, read_invitation, revoke};
pub use advertisement::Advertisement;
pub use builder::NodeBuilder;
pub use config::{FullLink, NodeConfig};
pub use enroute_broker::{
    BrokerId, Denial, EventId, Gap, Interested, Mode, Problem, Receipt, Refusal, Rejection, RejectionKind,
    RetentionPolicy, Right, StatusExt,
};
pub use enroute_filter::{
    self as filter, ConvertError, Event, EventBuilder, EventError, Filter, FilterBuilder, Limits, ParseError,
    Timestamp, Value, ValueRef,
};
pub use enroute_session::{
    AccessStatus, Advertising, Answers, BrokerTrace, Client, ClientError, ClientStatus, ConnectionState,
    ConnectionStatus, Delivery, DurableSubscription, Job, LinkQueueStatus, LinkReason, Member, MemberStatus,
    NodeStatus, Notice, Options, PeerStatus, Portion, Publication, Publisher, RefusedStatus, Replay, RequestError,
    SharedSubscription, Sharing, SlowSubscriber, Subscribe, Subscribed, Subscription, SubscriptionTrace, Task, Trace,
    Verdict, WhenFull,
};
pub use enroute_session::{
    ConsumerOptions, DurableHandle, DurableInfo, DurableListing, DurableOptions, GroupMessage, GroupOptions,
    IncompleteReplay, InvalidResumeToken, Message, ResumeToken, StartPosition, WaitingEvent,
};
pub use enroute_session::{DroppedEvents, Health, HealthState, StatusReport};
pub use enroute_session::{ProducerInfo, chain_digest};
pub use enroute_transport::{AddressError, parse_address, parse_peer_id};
pub use error::NodeError;
pub use identity::{DataDir, read_keypair};
pub use libp2p::identity::Keypair;
pub use libp2p::{Multiaddr, PeerId};
pub use node::{Node, StopReason};
pub use revocations::REVOCATION;
pub use settings::Settings;
pub use signatures::Signatures;
pub use storage::{BackupReport, LogDamage, LogReport, LostRange, backup, check_log, repair_log};
