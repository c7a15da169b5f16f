//! A broker process, and commands that connect to it.

use super::{Finished, Running, run, until};
use serde_json::Value;

/// A running broker.
pub(crate) struct Broker {
    pub(crate) running: Running,
    pub(crate) id: String,
    /// Includes /p2p/ID.
    pub(crate) address: String,
}

impl Broker {
    /// Starts a broker on a free port.
    pub(crate) fn start(more: &[&str]) -> Broker {
        Broker::start_at("/ip4/127.0.0.1/tcp/0", more)
    }

    pub(crate) fn start_at(listen: &str, more: &[&str]) -> Broker {
        Broker::of(Running::start(&[&["run", "--listen", listen], more].concat()))
    }

    /// Reads the announcement of a broker that has just started.
    pub(crate) fn of(mut running: Running) -> Broker {
        let id = running.line().strip_prefix("id ").unwrap().to_owned();
        let peer = running.line().strip_prefix("peer ").unwrap().to_owned();
        let address = running.line().strip_prefix("listening ").unwrap().to_owned();
        assert!(address.ends_with(&format!("/p2p/{peer}")), "{address}");
        Broker { running, id, address }
    }

    /// The address without the peer id.
    pub(crate) fn plain_address(&self) -> &str {
        self.address.split("/p2p/").next().unwrap()
    }

    /// Starts a subscriber, and waits until its subscription is active.
    pub(crate) fn subscriber(&self, arguments: &[&str]) -> Running {
        let mut running = Running::start(&[&["sub", "--broker", &self.address], arguments].concat());
        running.wait_until_subscribed();
        running
    }

    /// Runs a client command against this broker.
    pub(crate) fn run(&self, arguments: &[&str], input: impl AsRef<[u8]>) -> Finished {
        run(&[arguments, &["--broker", &self.address]].concat(), input)
    }

    /// Runs a client command with the shortest `--timeout` that leaves this machine the time to connect.
    pub(crate) fn run_until_timeout(&self, arguments: &[&str]) -> Finished {
        let mut milliseconds = 50;
        let attempt = || {
            milliseconds *= 2;
            self.run(&[arguments, &["--timeout", &format!("{milliseconds}ms")]].concat(), "")
        };
        until("a connection", attempt, |finished| !finished.stderr.contains("timed out while connecting"))
    }

    pub(crate) fn status(&self) -> Value {
        self.run(&["status", "--json"], "").json()
    }
}
