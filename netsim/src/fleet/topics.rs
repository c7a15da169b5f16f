//! The MQTT topics of a fleet.

use super::{HUBS, Plan, name};

/// The layout of a fleet's topics. Both layouts have the same levels, so their messages have the same size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topics {
    /// `up/SITE/…` and `down/SITE/…`.
    Open,
    /// `SITE/up/…` and `SITE/down/…`, because an invitation confines each site to the topics below its name.
    Confined {
        /// The site whose device subscribes to all topics, and must still receive only those of its site.
        prying: usize,
    },
}

impl Topics {
    pub fn of(plan: &Plan) -> Topics {
        if plan.is_closed() { Topics::Confined { prying: plan.leaves().end - 1 } } else { Topics::Open }
    }

    /// The topic filter of a client.
    pub fn subscription(self, client: usize) -> String {
        match self {
            Topics::Open if client < HUBS => "up/#".into(),
            Topics::Confined { .. } if client < HUBS => "+/up/#".into(),
            _ if self.is_prying(client) => "#".into(),
            _ => self.topic("down", client, "#"),
        }
    }

    pub(super) fn is_prying(self, client: usize) -> bool {
        self == Topics::Confined { prying: client }
    }

    pub(super) fn topic(self, direction: &str, site: usize, last_level: &str) -> String {
        match self {
            Topics::Open => format!("{direction}/{}/{last_level}", name(site)),
            Topics::Confined { .. } => format!("{}/{direction}/{last_level}", name(site)),
        }
    }
}

/// The topic filter of a client in an open fleet.
pub fn subscription(client: usize) -> String {
    Topics::Open.subscription(client)
}
