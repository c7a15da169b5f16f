//! The limits of the HTTP server and the MQTT server.

use enroute_client_core::units;
use serde::{Deserialize, Deserializer};
use std::num::{NonZeroU16, NonZeroU64, NonZeroUsize};
use std::time::Duration;

/// The limits of the HTTP server. A reload applies them to new connections and requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct HttpLimits {
    /// Maximum connections. Further ones wait, except for probes. Default: derived from the open-file limit, and at
    /// least 2,048.
    pub max_connections: Option<NonZeroUsize>,
    /// Maximum streams, including live queries. Default: three quarters of `max_connections` if that is set, or else
    /// derived from the open-file limit, and at least 1,000.
    pub max_streams: Option<NonZeroUsize>,
    /// Maximum streams of one user. All anonymous clients count as one user. Default: only `max_streams` applies.
    pub max_streams_per_user: Option<NonZeroUsize>,
    /// Maximum live queries. Default: derived from the open-file limit, and at least 1,000.
    pub max_live_queries: Option<NonZeroUsize>,
    /// Maximum consumers. Default: derived from the open-file limit, and at least 1,000.
    pub max_consumers: Option<NonZeroUsize>,
    /// Maximum size to which a compressed request body may unpack, and of any OTLP request, in bytes. Default: 64 MiB.
    #[serde(deserialize_with = "optional_size")]
    pub max_unpacked_size: Option<usize>,
}

/// The limits of the MQTT server. A reload applies them to new connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct MqttLimits {
    /// Maximum connected clients, over all listeners. Default: 200,000.
    #[serde(deserialize_with = "count")]
    pub max_connections: usize,
    /// Maximum size of a packet from a client, in bytes. Default: the largest that the broker can forward.
    #[serde(deserialize_with = "optional_size")]
    pub max_packet_size: Option<usize>,
    /// Maximum size of a message's payload, in bytes. Default: the largest that the broker can forward.
    #[serde(deserialize_with = "optional_size")]
    pub max_payload_size: Option<usize>,
    /// Maximum unacknowledged QoS 1 and 2 messages to a client. Default: 512.
    #[serde(deserialize_with = "window")]
    pub max_inflight: u16,
    /// Maximum unacknowledged QoS 1 and 2 messages from a client. Default: 1,024.
    #[serde(deserialize_with = "window")]
    pub receive_maximum: u16,
    /// Maximum messages queued for one session, including those in flight. Default: 1,000,000.
    #[serde(deserialize_with = "optional_count")]
    pub max_queued_messages: Option<u64>,
    /// The longest time for which the session of a disconnected client is stored. Default: 7 days.
    #[serde(deserialize_with = "duration")]
    pub max_session_expiry: Duration,
    /// The longest keep-alive interval that a client may use, in seconds. Default: any.
    #[serde(deserialize_with = "keep_alive")]
    pub max_keep_alive: Option<u16>,
    /// Maximum topic aliases that a client may assign. Default: 64.
    pub max_topic_aliases: u16,
    /// Whether a client gets a fresh session, instead of a refusal, while the broker that stores its session is
    /// unreachable. Default: false.
    pub fresh_session_if_home_unreachable: bool,
    /// Whether a retained message with QoS 0 is a durable event. If not, it keeps its order among the other QoS 0
    /// messages on a saturated link. Default: true.
    pub durable_retained_qos_0: bool,
    /// The interval between updates of the `$SYS` topics. Zero disables them. Default: 10 seconds.
    #[serde(deserialize_with = "duration")]
    pub sys_interval: Duration,
}

impl Default for MqttLimits {
    fn default() -> MqttLimits {
        MqttLimits {
            max_connections: 200_000,
            max_packet_size: None,
            max_payload_size: None,
            max_inflight: 512,
            receive_maximum: 1_024,
            max_queued_messages: None,
            max_session_expiry: Duration::from_secs(7 * 86_400),
            max_keep_alive: None,
            max_topic_aliases: 64,
            fresh_session_if_home_unreachable: false,
            durable_retained_qos_0: true,
            sys_interval: Duration::from_secs(10),
        }
    }
}

/// Refuses 0, which means "unlimited" to Mosquitto and would mean "none" here.
fn count<'de, D: Deserializer<'de>>(from: D) -> Result<usize, D::Error> {
    NonZeroUsize::deserialize(from).map(NonZeroUsize::get)
}

fn optional_count<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    NonZeroU64::deserialize(from).map(|count| Some(count.get()))
}

fn window<'de, D: Deserializer<'de>>(from: D) -> Result<u16, D::Error> {
    NonZeroU16::deserialize(from).map(NonZeroU16::get)
}

fn optional_size<'de, D: Deserializer<'de>>(from: D) -> Result<Option<usize>, D::Error> {
    let size = Some(units::size(from)?).filter(|size| *size > 0);
    size.map(Some).ok_or_else(|| serde::de::Error::custom("the size is 0; remove it to use the default"))
}

/// Reads a duration of up to `u32::MAX` seconds, the longest that MQTT can express.
fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    Ok(units::optional_duration(from)?.unwrap_or_default().min(Duration::from_secs(u32::MAX.into())))
}

fn keep_alive<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u16>, D::Error> {
    let seconds = u16::try_from(duration(from)?.as_secs()).ok().filter(|seconds| *seconds > 0);
    seconds.map(Some).ok_or_else(|| serde::de::Error::custom("a keep-alive interval is between 1s and 65535s"))
}
