//! The start of a connection: CONNECT, authentication, and the claim on the client id.

use super::connection::Connection;
use super::delivery::Aliases;
use super::feed::Feed;
use super::holding::Holding;
use super::incoming::{Incoming, Sender};
use super::outgoing::Outgoing;
use super::packet::{Connect, ConnectAck, ConnectAckReason, MAX_SAFE_PACKET_BYTES, Malformed, Packet, Reason};
use super::service::Service;
use super::session::Session;
use super::shared;
use super::stored::{self, ClientEntry, Entries, seconds};
use super::system::SystemFeed;
use super::teardown::CLOSE_TIMEOUT;
use super::will::Will;
use super::wire::Wire;
use crate::access::Peer;
use crate::auth::{Denied, Login};
use crate::config::MqttLimits;
use crate::devices::Device;
use crate::publisher::Publisher;
use crate::token::random_bytes;
use enroute_client_core::{Client, ClientError, OpenMode, OpenSession, SessionChange, SessionState};
use enroute_types::Refusal;
use futures::stream::FuturesUnordered;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Time limit for receiving CONNECT.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for opening the session. The broker gives up on an unreachable home sooner, but not on a full disk.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);

/// The reason code and the explanation with which a CONNECT is refused.
struct Refused(ConnectAckReason, String);

/// An authenticated client.
struct Applicant {
    connect: Box<Connect>,
    device: Device,
    owner: ClientEntry,
    software: String,
    will: Option<Will>,
    limits: MqttLimits,
}

/// A claimed session, with the broker clients that the connection uses.
struct Claim {
    session: Session,
    state: SessionState,
    publisher: Publisher,
    client: Option<Client>,
}

/// Serves one client.
pub(super) fn serve(service: Arc<Service>, wire: Wire, peer: Peer) -> impl Future<Output = ()> {
    // The first and the last step are boxed, so that an established connection does not keep their memory.
    let establishing = Box::pin(establish(service, wire, peer));
    async move {
        let Some(mut connection) = establishing.await else { return };
        let reason = connection.run().await;
        Box::pin(connection.close(reason)).await;
    }
}

async fn establish(service: Arc<Service>, mut wire: Wire, peer: Peer) -> Option<Box<Connection>> {
    let stopping = service.app.stopping();
    let admit = async {
        let applicant = authenticate(&service, &mut wire, &peer).await?;
        Ok((claim(&service, &applicant).await?, applicant))
    };
    let stopped = || Err(Refused(ConnectAckReason::ServerUnavailable, "the broker is shutting down".to_owned()));
    match stopping.run_until_cancelled(admit).await.unwrap_or_else(stopped) {
        Ok((claim, applicant)) => Some(start(service, wire, applicant, claim).await),
        Err(refused) => {
            refuse(wire, refused).await;
            None
        }
    }
}

async fn authenticate(service: &Service, wire: &mut Wire, peer: &Peer) -> Result<Applicant, Refused> {
    let late = |_| Err(Malformed::new(Reason::UnspecifiedError, "no CONNECT within the time limit"));
    let mut connect = timeout(CONNECT_TIMEOUT, read_connect(wire)).await.unwrap_or_else(late).map_err(|malformed| {
        tracing::debug!(%peer, %malformed, "refused an MQTT connection: invalid CONNECT");
        Refused(malformed.refusal, malformed.detail)
    })?;
    wire.codec.limit_output(connect.max_packet_size.map_or(0, |limit| limit.get()));
    if connect.auth_method.is_some() {
        let detail = "enhanced authentication is not supported".to_owned();
        return Err(Refused(ConnectAckReason::BadAuthenticationMethod, detail));
    }
    let will = connect.last_will.take().map(Will::new).transpose().map_err(|malformed| {
        tracing::info!(%peer, client = ?connect.client_id, %malformed, "refused an MQTT connection: invalid will");
        Refused(malformed.refusal, malformed.detail)
    })?;
    let limits = service.policy.get().limits;
    if let Some((will, limit)) = will.as_ref().zip(limits.max_payload_size)
        && will.publish.payload.len() > limit
    {
        let detail = format!("a will of {} bytes, but max_payload_size is {limit}", will.publish.payload.len());
        tracing::info!(%peer, client = ?connect.client_id, detail, "refused an MQTT connection: invalid will");
        return Err(Refused(ConnectAckReason::PacketTooLarge, detail));
    }
    let expiry = limit_expiry(connect.session_expiry_interval_secs, &limits);
    let assigned = connect.client_id.is_empty().then(|| format!("{:016x}", u64::from_le_bytes(random_bytes())));
    let login = Login {
        client_id: assigned.as_deref().unwrap_or(&connect.client_id),
        user: connect.username.as_deref(),
        password: connect.password.as_deref(),
        version: wire.codec.level(),
        keep_alive: connect.keep_alive,
        is_persistent: expiry > 0,
    };
    let device = service.app.devices().admit(&service.policy, peer, login).await.map_err(|denied| {
        let reason = match denied {
            Denied::BadCredentials(_) => ConnectAckReason::BadUserNameOrPassword,
            Denied::NotAuthorized(_) => ConnectAckReason::NotAuthorized,
            Denied::BadClientId(_) => ConnectAckReason::ClientIdentifierNotValid,
            Denied::Busy(_) => ConnectAckReason::ServerBusy,
            Denied::OverQuota(_) => ConnectAckReason::QuotaExceeded,
        };
        Refused(reason, denied.detail().to_owned())
    })?;
    let caller = device.caller();
    // A will that is forbidden now is not worth storing. The rights are checked again when it is due.
    let will = will.filter(|will| will.authorized_event(caller).is_some());
    let will = will.map(|will| Will { token: caller.token_id(), ..will });
    let owner = ClientEntry {
        user: caller.name().map(str::to_owned),
        stated_user: device.stated_user().map(str::to_owned),
        id: device.client_id().to_owned(),
        expiry,
        port: service.policy.get().port_of(peer.listener),
        claims: caller.grant().map(|grant| Box::new(grant.stored_claims())),
    };
    let software = format!("mqtt{} {} {caller}", if wire.codec.is_5() { "5" } else { "3" }, owner.id);
    Ok(Applicant { connect, device, owner, software, will, limits })
}

/// Reads the first packet, which must be CONNECT.
async fn read_connect(wire: &mut Wire) -> Result<Box<Connect>, Malformed> {
    loop {
        match wire.take()? {
            Some(Packet::Connect(connect)) => return Ok(connect),
            Some(_) => return Err(Malformed::new(Reason::ProtocolError, "the first packet is not CONNECT")),
            None => drop(wire.transfer(true).await.map_err(|error| Malformed::new(Reason::UnspecifiedError, error))?),
        }
    }
}

async fn refuse(mut wire: Wire, Refused(reason, detail): Refused) {
    let plain = ConnectAck { reason_code: reason, ..ConnectAck::default() };
    if wire.put(ConnectAck { reason_string: Some(detail.into()), ..plain.clone() }.into()).is_err() {
        // The reason string exceeds the client's maximum packet size. If the bare CONNACK does too, just close.
        let _ = wire.put(plain.into());
    }
    let _ = timeout(CLOSE_TIMEOUT, wire.finish()).await;
}

/// Limits a session expiry interval that a client requests.
pub(super) fn limit_expiry(requested: u32, limits: &MqttLimits) -> u32 {
    requested.min(u32::try_from(limits.max_session_expiry.as_secs()).unwrap_or(u32::MAX))
}

/// The change that deletes a session after its expiry. It names the limit if that has cut the session short.
pub(super) fn expiry_change(expiry: u32, limits: &MqttLimits) -> SessionChange {
    let (limit, mut change) = (limit_expiry(u32::MAX, limits), SessionChange::default());
    change.alarm = (expiry >= limit).then_some(Some(seconds(limit)));
    change
}

/// Claims the client id in the network, which ends any other connection that has it.
async fn claim(service: &Service, applicant: &Applicant) -> Result<Claim, Refused> {
    let (reason, detail) = match timeout(OPEN_TIMEOUT, open(service, applicant)).await {
        Ok(Ok(claim)) => return Ok(claim),
        Ok(Err(error)) => {
            let reason = match &error {
                ClientError::Refused(Refusal::NotPermitted(_)) => ConnectAckReason::NotAuthorized,
                // A rejection, such as that for an unreachable home, has the form of a limit.
                ClientError::Refused(refusal @ Refusal::Limit { .. }) if refusal.rejection().is_none() => {
                    ConnectAckReason::QuotaExceeded
                }
                _ => ConnectAckReason::ServerUnavailable,
            };
            (reason, error.to_string())
        }
        Err(_) => (ConnectAckReason::ServerUnavailable, "the broker has not stored the session in time".to_owned()),
    };
    tracing::info!(client = applicant.software, reason = detail, "refused an MQTT connection: no session");
    Err(Refused(reason, detail))
}

async fn open(service: &Service, applicant: &Applicant) -> Result<Claim, ClientError> {
    let Applicant { connect, device, owner, software, will, limits } = applicant;
    let publisher = service.app.sessions(device.caller()).await?.publisher.clone();
    // A session that has no queue needs no broker client of its own.
    let may_have_queue = owner.expiry > 0 || !connect.clean_start;
    let client = if may_have_queue { Some(service.client(device.caller(), software).await?) } else { None };

    let mut options = OpenSession::default();
    options.mode = if connect.clean_start { OpenMode::Clean } else { OpenMode::Resume };
    options.fresh_if_unreachable = limits.fresh_session_if_home_unreachable;
    let unstored = options.clone();
    let change = &mut options.change;
    let alarm = will.as_ref().map(|will| will.due_after(owner.expiry));
    let alarm = alarm.or((owner.expiry > 0).then(|| seconds(owner.expiry)));
    (change.is_persistent, change.alarm) = (Some(owner.expiry > 0), Some(alarm));
    change.put.extend(alarm.map(|_| owner.entry()));
    match will {
        Some(will) => stored::put_will(will, change),
        None => stored::remove_will(change),
    }
    change.max_queued = limits.max_queued_messages.map(|limit| u32::try_from(limit).unwrap_or(u32::MAX));

    let opener = client.as_ref().unwrap_or(&publisher.client);
    let mut session = match service.sessions.open(opener, owner, options.clone()).await {
        // A failed disk should not lock out a clean session only because it has a will.
        Err(ClientError::Refused(Refusal::StorageFailed { .. })) if !may_have_queue => {
            service.sessions.open(opener, owner, unstored).await?
        }
        result => result?,
    };
    let mut state = session.take_state();
    // After a restart, the home may not have got to deleting an expired session yet.
    if let Some(expiry) = elapsed_expiry(&state, limits) {
        session.delete(expiry_change(expiry, limits)).await?;
        session = service.sessions.open(opener, owner, options).await?;
        (state.is_present, state.backlog) = (false, 0);
    }
    // A session also resumes on a full disk, but a QoS 2 exchange may continue only from a state that is stored.
    if state.is_present && state.entries.iter().any(|(key, value)| stored::is_exactly_once(key, value)) {
        session.update(SessionChange::default()).await?;
    }
    Ok(Claim { session, state, publisher, client })
}

/// The expiry interval of a session that has been idle for that long.
fn elapsed_expiry(state: &SessionState, limits: &MqttLimits) -> Option<u32> {
    let expiry = limit_expiry(stored::client(&state.entries)?.expiry, limits);
    (state.is_present && state.idle >= seconds(expiry)).then_some(expiry)
}

/// Restores the session's state and sends CONNACK.
async fn start(service: Arc<Service>, mut wire: Wire, applicant: Applicant, claim: Claim) -> Box<Connection> {
    let Applicant { connect, device, owner, software, will, limits } = applicant;
    let Claim { session, state, publisher, client } = claim;
    let caller = device.caller().clone();
    let mut entries = Entries::read(&state.entries);
    // The previous connection has ended without its will, as in a crash. It must precede what this one publishes.
    if let Some(will) = entries.will.take().filter(|will| !state.is_present || state.idle >= seconds(will.delay))
        && let Some(will) = will.unless_revoked(&service.policy.get().access, &owner.id)
        && let Some(event) = will.authorized_event(&caller)
    {
        let _ = timeout(CLOSE_TIMEOUT, service.publish_will(&publisher, &session, &will, event)).await;
    }
    if !state.is_present {
        for (_, queue) in std::mem::take(&mut entries).shares {
            shared::leave(&service, queue, &owner.session_name());
        }
    }
    // The client is told that it has no session, so that it subscribes again. It then reuses its packet ids.
    let is_incomplete = state.is_present && entries.is_incomplete;
    if is_incomplete && !entries.inbound.is_empty() {
        let mut change = SessionChange::default();
        change.remove =
            std::mem::take(&mut entries.inbound).iter().map(|id| stored::key(stored::INBOUND, id)).collect();
        drop(session.update(change));
    }
    let is_at_home = state.home == publisher.client.broker();
    log_lost(&session, &state, entries.lost, &software);

    let (session, is_stored) = (Arc::new(session), state.is_present || owner.expiry > 0);
    let stored = is_stored.then(|| Arc::clone(&session));
    let keep_alive = match limits.max_keep_alive {
        Some(limit) if connect.keep_alive == 0 || connect.keep_alive > limit => limit,
        _ => connect.keep_alive,
    };
    let max_packet_size =
        limits.max_packet_size.map_or(MAX_SAFE_PACKET_BYTES, |limit| limit.min(MAX_SAFE_PACKET_BYTES));
    let connack = ConnectAck {
        session_present: state.is_present && !is_incomplete,
        session_expiry_interval_secs: Some(owner.expiry).filter(|it| *it != connect.session_expiry_interval_secs),
        receive_max: NonZeroU16::new(limits.receive_maximum).unwrap_or(NonZeroU16::MIN),
        max_packet_size: Some(max_packet_size as u32),
        assigned_client_id: connect.client_id.is_empty().then(|| owner.id.as_str().into()),
        topic_alias_max: limits.max_topic_aliases,
        server_keepalive_sec: (keep_alive != connect.keep_alive).then_some(keep_alive),
        ..ConnectAck::default()
    };
    wire.max_packet_size = limits.max_packet_size;
    let sender = Sender {
        service: Arc::clone(&service),
        name: software.clone(),
        caller: caller.clone(),
        publisher,
        session: stored.clone(),
        has_reason_codes: wire.codec.is_5(),
    };
    let window = connect.receive_max.map_or(u16::MAX, NonZeroU16::get).min(limits.max_inflight);
    let mut connection = Box::new(Connection {
        system: SystemFeed::default(),
        holding: Holding::new(service.app.memory()),
        software,
        owner,
        will: will.map(Box::new),
        wire,
        service,
        device,
        caller,
        session,
        is_stored,
        is_clean_start: connect.clean_start,
        is_incomplete,
        is_at_home,
        subscriptions: Default::default(),
        shares: entries.shares.into_iter().collect(),
        feed: Feed::new(client, stored.clone()),
        incoming: Incoming::new(sender, limits, entries.inbound),
        outgoing: Outgoing::new(stored, window),
        aliases: Aliases::new(connect.topic_alias_max),
        pending: FuturesUnordered::new(),
        idle_timeout: (keep_alive > 0).then(|| seconds(keep_alive.into()) * 3 / 2),
        last_request: Instant::now(),
        last_read: Instant::now(),
        since: Instant::now(),
        offline_backlog: state.backlog,
        held_up_since: None,
        closes_by: None,
    });
    connection.resume(entries.subscriptions, entries.retained).await;
    connection.put(connack.into());
    for release in connection.outgoing.resume(entries.outbound) {
        connection.put(release);
    }
    connection
}

/// Logs the messages that the session has lost since its last connection.
fn log_lost(session: &Session, state: &SessionState, logged: u64, client: &str) {
    if state.is_present && state.lost > logged {
        tracing::warn!(client, events = state.lost - logged, "dropped messages of a persistent MQTT session");
        let mut change = SessionChange::default();
        change.put.push(stored::lost_entry(state.lost));
        drop(session.update(change));
    }
}
