//! Warns of a closed broker that lets clients without credentials read or publish.

use super::{Configuration, socket_address};
use enroute_node::{Filter, Multiaddr, Right};

/// The name under which the access rules see an anonymous client of the gateway.
const ANONYMOUS_USER: &str = "gateway";
/// A name that only the wildcard matches.
const UNKNOWN_CLIENT: &str = "";

impl Configuration {
    /// Returns one warning for each way in. The stored membership must have been restored.
    pub(super) fn open_access_warnings(&self) -> Vec<String> {
        let has_network = self.settings.invitation.is_some() || self.settings.network.is_some();
        if !has_network && self.node.allow.is_empty() {
            return Vec::new();
        }
        // A core broker has the events of the whole network, and its `listen` may come from the command line.
        let is_core = self.node.leaf.is_empty();
        let exposed = if self.settings.archive { "its events and its archive" } else { "its events" };
        let mut warnings = Vec::new();
        if (is_core || self.node.listen.iter().any(is_remote))
            && self.settings.require_client_invitation != Some(true)
            && self.has_rights(UNKNOWN_CLIENT)
        {
            let remedy = if has_network { "set `require_client_invitation = true`, or add" } else { "add" };
            warnings.push(format!(
                "this broker admits only known brokers, but any client that reaches its port has access to {exposed}: \
                 {remedy} access rules that list the clients"
            ));
        }
        let serves_anybody = |address: std::net::SocketAddr| is_core || !address.ip().is_loopback();
        if self.gateway.anonymous_addresses().into_iter().any(serves_anybody) && self.has_rights(ANONYMOUS_USER) {
            warnings.push(format!(
                "this broker admits only known brokers, but any client that reaches its gateway has access to \
                 {exposed}: add users with `enroute token`, and do not set `anonymous`"
            ));
        }
        warnings
    }

    fn has_rights(&self, client: &str) -> bool {
        let permit = self.access.permit(&[client.to_owned()]);
        [Right::Publish, Right::Subscribe].into_iter().any(|right| permit.may(right) != Filter::never())
    }
}

/// A reverse proxy connects to a WebSocket listener from loopback, on behalf of other machines.
fn is_remote(address: &Multiaddr) -> bool {
    enroute_transport::is_websocket(address)
        || socket_address(&address.to_string()).is_none_or(|socket| !socket.ip().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::super::parse;

    const PEER: &str = "12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo";

    /// Checks the ways in that the warnings name.
    fn check(text: &str, expected: &[&str]) {
        let text = text.replace("CLOSED", &format!("network = '{PEER}'")).replace("PEER", PEER);
        let warnings = parse(&text).unwrap().0.open_access_warnings();
        let is_named = |way: &&str| warnings.iter().any(|warning| warning.contains(&format!("reaches its {way}")));
        assert_eq!(["port", "gateway"].into_iter().filter(is_named).collect::<Vec<_>>(), expected, "{text}");
    }

    #[test]
    fn a_closed_broker_needs_invitations_or_rules_for_its_clients() {
        let rule = "CLOSED\n[[access.rule]]\nname = 'a'\nsubscribe = 'TRUE'";
        check("archive = true", &[]);
        check("CLOSED", &["port"]);
        check("allow = ['PEER']", &["port"]);
        check("CLOSED\nrequire_client_invitation = true", &[]);
        check(&format!("{rule}\nwho = ['*']"), &["port"]);
        check(&format!("{rule}\nwho = ['PEER']"), &[]);
        check("CLOSED\nleaf = ['hub:7440']", &[]);
        check("CLOSED\nleaf = ['hub:7440']\nlisten = ['0.0.0.0:7440']", &["port"]);
    }

    #[cfg(feature = "gateway")]
    #[test]
    fn its_gateway_needs_users() {
        let hub = "CLOSED\nrequire_client_invitation = true\n[gateway]\nmqtt = '127.0.0.1:1883'";
        let user = format!("[[gateway.users]]\nname = 'ann'\ntoken = 'sha256:{}'", "0".repeat(64));
        let listener = "[[gateway.listeners]]\naddress = '0.0.0.0:8883'";
        check(hub, &["gateway"]);
        check(&format!("{hub}\n{user}\n{listener}"), &[]);
        check(&format!("{hub}\nanonymous = true\n{user}"), &["gateway"]);
        check(&format!("{hub}\n{user}\n{listener}\nanonymous = true"), &["gateway"]);
        check(&format!("{hub}\n[[access.rule]]\nname = 'a'\nwho = ['user:ann']\nsubscribe = 'TRUE'"), &[]);
        check(&format!("leaf = ['hub:7440']\n{hub}"), &[]);
    }
}
