//! Explanations of how a broker would route an event.

use serde::{Deserialize, Serialize};

/// The route that an event would take if it were published at a broker now, with the reasons. The event is not sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Trace {
    /// Whether the subscriptions of all reachable brokers are known for such events. If not, some subscribers may be
    /// missing.
    pub complete: bool,
    /// The subscriptions of the broker's clients: all that match, followed by some near misses. Up to 1,000 matching
    /// stored sessions come first, and the near misses among durable subscriptions and members of groups come last.
    pub subscriptions: Vec<SubscriptionTrace>,
    /// The names of this broker's durable subscriptions that would store it.
    pub durable: Vec<String>,
    /// The names of the queue groups in which one member would receive it.
    pub groups: Vec<String>,
    /// The other core brokers.
    pub brokers: Vec<BrokerTrace>,
    /// The leaf brokers below.
    pub leaves: Vec<BrokerTrace>,
    /// For a leaf broker, its parent, which would forward the event to the subscribers beyond it.
    pub parent: Option<BrokerTrace>,
    /// The absent sites whose invitations let them receive it. Only they know their subscriptions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub absent: Vec<AbsentSite>,
}

/// A site that gets a durable event on its return, if it has a stored subscription for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AbsentSite {
    /// Its id in hexadecimal.
    pub id: String,
    /// Its name, which may be empty.
    pub name: String,
    /// The running time since the last contact.
    pub absent_seconds: u64,
}

/// A client's subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SubscriptionTrace {
    /// The number of the client, or 0 for a stored session that matches or a durable subscription that does not.
    pub client: u64,
    /// The client's name for it, or the name of the durable subscription or group.
    pub name: String,
    /// Whether it matches.
    #[serde(flatten)]
    pub verdict: Verdict,
}

/// Another broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerTrace {
    /// Its id in hexadecimal.
    pub id: String,
    /// The route to it as hexadecimal broker ids, from the first hop to the broker itself. Empty if there is no route.
    pub path: Vec<String>,
    /// Whether it wants the event.
    #[serde(flatten)]
    pub verdict: Verdict,
}

/// Whether a subscription or broker wants an event, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verdict {
    /// Whether the event is wanted.
    pub wants: bool,
    /// The filter that matches, or else the closest one. `None` if no filter is known.
    pub filter: Option<String>,
    /// The conditions of that filter that the event fails.
    pub fails: Vec<String>,
}
