//! Replicated brokers: three processes that act as one broker.
//!
//! Raft replicates the broker's log, and only the leader runs the broker's node. A *tenure* is one such run, and a
//! failover is a restart on another machine. An acknowledged event is synced on two of the three machines.
//!
//! ```no_run
//! # async fn example() -> Result<(), enroute_replicas::Error> {
//! use enroute_node::Node;
//! use enroute_replicas::{Replica, ReplicaConfig, SetFile};
//!
//! let set = SetFile::read("/etc/enroute/orders.set".as_ref())?;
//! let replica = Replica::start(ReplicaConfig::new(set, "/var/lib/enroute")).await?;
//! loop {
//!     let mut tenure = replica.next_tenure().await?;
//!     if let Some(node) = tenure.start(Node::builder()).await? {
//!         node.stopped().await;
//!     }
//! }
//! # }
//! ```
//!
//! | module | job |
//! | --- | --- |
//! | `store` | the data directory: the Raft log, snapshots, detection of damage, conversion |
//! | `machine` | the state machine, which is the broker's ordinary log, and the leader's proposals |
//! | `limits` | the sizes of the buffers, which follow from `memory_limit` |
//! | `lineage` | the comparison of two replicas' logs |
//! | `net` | the connections between replicas |
//! | `wire` | the encoding of Raft's values, which does not depend on the release of openraft |
//! | `proxy` | passes the connections of clients and brokers to the leader |
//! | `set` | formation, membership, tenures and status |
//!
//! # Rules
//!
//! `crates/tools/mutations` breaks each rule in turn, and shows that a test fails.
//!
//! 1. `sync`: A replica syncs votes and entries before it confirms them.
//! 2. `sequence`: A batch takes effect only if it has the next number. Raft refuses proposals while the leader's lease
//!    has lapsed and accepts later ones, which would otherwise leave a hole.
//! 3. `clock`: A tenure's incarnation is the median of three clocks or the earlier of two, unless the last is later.
//! 4. `tenure`: A batch takes effect only if it belongs to the current tenure, so a deposed leader gets no receipt.
//! 5. `halt`: A leader halts its node when it sees a later term, or when no majority has confirmed it for 2 s. Safety
//!    does not depend on this rule, which only sends the clients elsewhere.
//! 6. `hand-over`: A leader that shuts down transfers its leadership to a replica that has caught up.
//! 7. `full-disk`: So does a leader whose disk is full, if another replica has room.
//! 8. `all-answer`: A set forms only when all its addresses answer, and all set files list the same ones.
//! 9. `no-state`: A set forms only when no replica has Raft state. A damaged replica counts as having some.
//! 10. `converted`: If the set continues a broker, its founder is the replica that holds that broker's log.
//! 11. `founder-snapshot`: The founder takes a snapshot and purges its Raft log before it adds learners, because a
//!     converted log reaches them only in a snapshot.
//! 12. `three-voters`: The first tenure begins when the set has three voters.
//! 13. `abandoned`: If the founder loses its data before that, the others discard theirs, and formation starts again.
//! 14. `learner`: A replica with a new id joins as a learner, and replaces the voter at its address once it catches up.
//! 15. `scrub`: A replica verifies all its files at each start and then daily, and is not ready before the first pass.
//!     If it finds damage, it stops voting and leading, sets its directory aside, and rejoins under a new id.
//! 16. `last-copy`: A damaged replica keeps its directory in place until two other replicas are ready, or show that the
//!     set has not formed yet.
//! 17. `copy`: A replica counts as damaged if another process answers with its id at the address of that id.
//! 18. `stalled-disk`: A leader whose disk has stalled hands over.
//! 19. `timers`: A replica without a leader lengthens an election timeout that is too short for the disks or links.
//! 20. `locate`: Raft's connections follow a voter to the address at which it answers.
//! 21. `longest-log`: A replica that has just started helps to elect only the replica with the longest log.
//! 22. `diverged`: A replica whose log diverges from those of the other two is replaced, once the leader has stored a gap.
//!
//! The core has rules of its own for a deposed leader and for failovers, which its `failover` tests check.

mod error;
mod latency;
mod limits;
mod lineage;
mod machine;
mod net;
mod proxy;
mod set;
mod store;
mod types;
mod wire;

pub use error::Error;
pub use proxy::{Bytestream, GatewayPort, Incoming, Proxy, ProxyLink, Serving};
pub use set::{DEFAULT_PORT, Replica, ReplicaConfig, SetFile, Tenure, move_replica, query_status};
pub use store::{Detached, backup, detach, is_replica, stored_membership};
pub use types::ReplicaId;
