//! The commands that need the replicas' crate.

use crate::commands::config::{Configuration, socket_address};
use crate::failure::{Context, Failure};
use crate::output::{print, tell};
use crate::platform::{is_public, make_output_private};
use crate::runtime::{Interrupts, current_thread};
use enroute_broker::ClientIds;
use enroute_client::ReplicaSetStatus;
use enroute_node::replication::memory_limit_bytes;
use enroute_node::{Invitation, NodeConfig, RelativeDataDir, Settings, read_invitation};
use enroute_replicas::SetFile;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

const WOULD_NOT_START: &str = "cannot start the replica";
const UNKNOWN_MEMBERSHIP: &str = "the settings do not say who may connect, and the stored ones cannot be read";
const SAME_SETTINGS: &str =
    "give all three replicas the same settings; those of a closed set are `invitation` and `require_client_invitation`";
/// The least `memory_limit` that has room for the program, a busy broker and the buffers of replication.
const MIN_MEMORY_LIMIT: u64 = 128 << 20;

pub(super) fn read(file: &Path) -> Result<SetFile, Failure> {
    SetFile::read(file).map_err(|error| Failure::new(error.to_string()))
}

pub(super) fn create(addresses: &[String], from: Option<&Path>) -> Result<(), Failure> {
    let set = match from {
        Some(data_dir) => SetFile::convert(addresses, data_dir).context("cannot convert the broker")?,
        None => SetFile::new(addresses).map_err(|error| Failure::usage(error.to_string()))?,
    };
    if let Err(error) = make_output_private() {
        tell(format_args!("warning: cannot make the output private: {error}"));
    }
    print(set.to_toml().trim_end())?;
    tell(format_args!(
        "created a replica set with the peer id {}. The file holds its private key: copy it to each replica, and run \
         `enroute run --data-dir DIR --replicas FILE` there",
        set.peer_id()
    ));
    if let Some(data_dir) = from {
        tell(format_args!("start one replica in {}, and the other two in empty directories", data_dir.display()));
    }
    Ok(())
}

fn warn_if_public(file: &Path) {
    if is_public(file) {
        let file = file.display();
        tell(format_args!("warning: every user can read the private key in {file}: run `chmod o-rwx {file}`"));
    }
}

/// Writes in place, which keeps the owner and the permissions. It truncates last, so that a full disk keeps the key.
fn overwrite(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    file.write_all(text.as_bytes())?;
    file.set_len(text.len() as u64)?;
    file.sync_all()
}

pub(crate) fn invitation(settings: &Settings) -> Option<Invitation> {
    Some(read_invitation(settings.invitation.as_deref()?).ok()?.0)
}

pub(super) fn query(file: &Path) -> Result<ReplicaSetStatus, Failure> {
    let (set, mut status) = (read(file)?, ReplicaSetStatus::default());
    current_thread(async {
        status = enroute_replicas::query_status(&set).await.context("cannot ask the replicas")?;
        Ok(())
    })?;
    Ok(status)
}

pub(super) fn move_replica(file: &Path, old: &str, new: &str) -> Result<(), Failure> {
    let set = read(file)?;
    current_thread(async {
        let moving = async {
            enroute_replicas::move_replica(&set, old, new).await.map_err(|error| Failure::new(error.to_string()))
        };
        let moved = Interrupts::new()?.interruptible(moving).await?;
        overwrite(file, &moved.to_toml()).map_err(|error| {
            Failure::new(format!("the replica has moved, but {} cannot be updated", file.display()))
                .because(&error)
                .hint(format!("replace {old} by {new} in every copy of the file"))
        })?;
        tell(format_args!("{new} has replaced {old}. Stop the old replica, and copy {} to the others", file.display()));
        Ok(())
    })
}

pub(super) fn detach(data_dir: &Path) -> Result<(), Failure> {
    let detached = enroute_replicas::detach(data_dir).context("cannot detach the replica")?;
    let (dir, peer) = (data_dir.display(), detached.peer);
    if !detached.was_replica {
        tell(format_args!("{dir} is already the data directory of the ordinary broker {peer}"));
        return Ok(());
    }
    let caveat = match detached.has_gap {
        true => "This replica may lack the last acknowledged events, so subscribers will be notified of a gap",
        false => "Unless this replica was the last one to run, it may lack the last acknowledged events",
    };
    tell(format_args!(
        "{dir} is now the data directory of the ordinary broker {peer}. Start it without --replicas, and never start \
         the other replicas again. {caveat}"
    ));
    Ok(())
}

/// Reads the set's file, and checks all that a broker would check when it starts. Otherwise a follower would run with
/// a bad configuration, and fail when it is needed.
pub(crate) fn read_and_check(configuration: &Configuration) -> Result<SetFile, Failure> {
    let Configuration { node, settings, gateway, replicas, .. } = configuration;
    let refuse = |what: String, hint: &str| Err(Failure::new(what).hint(hint));
    let file = replicas.file.as_deref().unwrap_or(Path::new(""));
    let set = read(file)?;
    warn_if_public(file);
    if node.data_dir.is_none() {
        return refuse("a replica needs a data directory".into(), "pass --data-dir DIR or set `data_dir`");
    }
    if !node.leaf.is_empty() || settings.keep_unwanted_local || settings.client_ids == ClientIds::Site {
        let hint = "remove `leaf`, `keep_unwanted_local` and `client_ids`, and join the network with `peers`";
        return refuse("a replicated broker cannot be a leaf".into(), hint);
    }
    let mut addresses: Vec<_> = gateway.listen_addresses().collect();
    addresses.extend(replicas.replica_listen.map(|address| ("replica_listen", address)));
    for address in &node.listen {
        let Some(socket) = socket_address(&address.to_string()) else {
            let hint = "followers proxy only TCP and WebSocket connections: listen on IP:PORT or ws://IP:PORT";
            return refuse(format!("a replica cannot listen on {address}"), hint);
        };
        addresses.push(("listen", socket));
    }
    if let Some((name, _)) = addresses.iter().find(|(_, address)| address.port() == 0) {
        let hint = "clients and other replicas must find it after a restart: choose a port";
        return refuse(format!("`{name}` has port 0, but a replica needs fixed ports"), hint);
    }
    configuration.check_ports().map_err(Failure::new)?;
    node.check().context(WOULD_NOT_START)?;
    settings.check_ca_file().context(WOULD_NOT_START)?;
    // The settings must be consistent by themselves, because a new replica has no stored membership.
    let mut stateless = NodeConfig { data_dir: None, ..node.clone() };
    settings.clone().restore_membership(&mut stateless, Some(set.peer_id())).context(WOULD_NOT_START)?;
    configuration.check_invited(Some(set.peer_id()))?;
    if let Some(invitation) = invitation(settings) {
        configuration.access.check_with_invitation(&invitation).context(WOULD_NOT_START)?;
    }
    warn_of_small_memory_limit(settings);
    Ok(set)
}

/// Checks that the settings, or the membership that this stopped replica has stored, say who may connect.
pub(crate) fn check_exposure(configuration: &Configuration, set: &SetFile) -> Result<(), Failure> {
    // This spares most starts the reading of the Raft log.
    if configuration.check_exposure().is_ok() {
        return Ok(());
    }
    let mut node = configuration.node.clone();
    let mut settings = configuration.settings.clone();
    let own = Some(set.peer_id());
    let restored = match replica_dir(configuration) {
        Some(data_dir) => {
            let stored = enroute_replicas::stored_membership(data_dir);
            let stored =
                stored.map_err(|error| Failure::new(UNKNOWN_MEMBERSHIP).because(&error).hint(SAME_SETTINGS))?;
            settings.restore_membership_from(|_| Ok(stored), &mut node, own)
        }
        // The directory is new, or belongs to a broker that has not been converted.
        None => settings.restore_membership(&mut node, own),
    };
    let checked = restored.and_then(|_| settings.check_exposure(&node, configuration.access.count() > 0));
    checked.map_err(|error| Failure::new(WOULD_NOT_START).because(&error).hint(SAME_SETTINGS))
}

/// As [`check_exposure`], without opening a directory in which the replica may be running, or that may be another one.
pub(super) fn check_stated_exposure(configuration: &Configuration, set: &SetFile) -> Result<(), Failure> {
    let may_be_elsewhere = configuration.relative_data_dir.as_ref().is_some_and(RelativeDataDir::may_be_elsewhere);
    if replica_dir(configuration).is_none() && !may_be_elsewhere {
        return check_exposure(configuration, set);
    }
    configuration.warn_of_exposure();
    Ok(())
}

/// The data directory, if it holds a replica already.
fn replica_dir(configuration: &Configuration) -> Option<&Path> {
    configuration.node.data_dir.as_deref().filter(|data_dir| enroute_replicas::is_replica(data_dir))
}

/// A limit that is unknown here is left to the replica's start, which refuses it.
fn warn_of_small_memory_limit(settings: &Settings) {
    let limit = settings.memory_limit.and_then(|limit| memory_limit_bytes(limit).ok());
    if let Some(limit) = limit.filter(|limit| *limit < MIN_MEMORY_LIMIT) {
        tell(format_args!(
            "warning: memory_limit is {} MiB, but a replica needs at least {} MiB; under load, it may exceed this \
             limit and refuse new sessions and subscriptions",
            limit >> 20,
            MIN_MEMORY_LIMIT >> 20
        ));
    }
}
