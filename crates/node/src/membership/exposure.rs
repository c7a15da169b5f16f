//! Refuses a listener that other machines can reach, until the settings say who may connect to it.
//!
//! A listener has two ways in, and each needs an answer:
//!
//! | way in | answers |
//! | --- | --- |
//! | as a broker | `invitation`, `network`, `allow`, or `open_network` |
//! | as a client | either value of `require_client_invitation`, access rules, or `open_network` without gateway users |

use crate::{NodeConfig, NodeError, Settings};
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use std::net::IpAddr;

const INVITATION: &str = "    invitation = \"LINE\"  # or --invitation LINE, or ENROUTE_RUN_INVITATION=LINE";
const OPEN_NETWORK: &str = "    open_network = true  # or --open-network, or ENROUTE_RUN_OPEN_NETWORK=true";
const INVITED_CLIENTS: &str = "    require_client_invitation = true  # or --require-client-invitation, or \
                               ENROUTE_RUN_REQUIRE_CLIENT_INVITATION=true";
const ANY_CLIENT: &str = "    require_client_invitation = false  # or --require-client-invitation=false, or \
                          ENROUTE_RUN_REQUIRE_CLIENT_INVITATION=false";

impl NodeConfig {
    /// The first listen address at which other machines can connect. That includes WebSocket on loopback, which a
    /// reverse proxy or a web page in a local browser opens on their behalf.
    pub fn exposed_listener(&self) -> Option<&Multiaddr> {
        let is_exposed = |address: &&Multiaddr| match address.iter().next() {
            _ if enroute_transport::is_websocket(address) => true,
            Some(Protocol::Ip4(ip)) => !ip.is_loopback(),
            Some(Protocol::Ip6(ip)) => !IpAddr::from(ip).to_canonical().is_loopback(),
            Some(Protocol::Memory(_)) => false,
            _ => true,
        };
        self.listen.iter().find(is_exposed)
    }
}

impl Settings {
    /// Checks that the settings say who may connect from other machines, as a starting node does. Call
    /// [`Settings::restore_membership`] first. `has_rules` tells whether the broker has written access rules.
    ///
    /// # Errors
    /// [`NodeError::Config`] with the lines to choose from.
    pub fn check_exposure(&self, config: &NodeConfig, has_rules: bool) -> Result<(), NodeError> {
        let Some(listener) = config.exposed_listener() else { return Ok(()) };
        let has_network = self.network.is_some() || self.invitation.is_some();
        let has_broker_answer = has_network || !config.allow.is_empty() || self.open_network;
        let has_client_answer = self.require_client_invitation.is_some() || has_rules;
        let (who, choices) = if !has_broker_answer {
            ("", self.choices_for_both(has_client_answer, has_rules))
        } else if has_client_answer || self.open_network && !self.has_gateway_users {
            return Ok(());
        } else {
            (" as a client", self.choices_for_clients(has_network))
        };
        let how = if enroute_transport::is_websocket(listener) { " through a proxy or a web page" } else { "" };
        let reason = format!("other machines can reach {listener}{how}, but no setting says who may connect{who}.");
        Err(NodeError::Config(format!(
            "{reason}\n{}\nIn a file, these lines go above the first table.",
            choices.join("\n")
        )))
    }

    /// Only these name `open_network`, which would erase the stored invitation of a closed broker.
    fn choices_for_both(&self, has_client_answer: bool, has_rules: bool) -> Vec<&'static str> {
        let mut lines = vec![
            "To admit only those that you invite, run `enroute network init` once, get this broker's LINE from \
             `enroute invite --data-dir DIR`, and add:",
            INVITATION,
        ];
        lines.extend((!has_client_answer).then_some(INVITED_CLIENTS));
        lines.push(match (has_rules, self.has_gateway_users) {
            (true, _) => "To let anybody join as a broker, which bypasses the access rules, add:",
            (false, true) => "To let anybody read and publish all events there, without a token of the gateway, add:",
            (false, false) => "To let anybody read and publish all events, add:",
        });
        lines.push(OPEN_NETWORK);
        lines.extend((self.has_gateway_users && !has_client_answer).then_some(ANY_CLIENT));
        lines
    }

    fn choices_for_clients(&self, has_network: bool) -> Vec<&'static str> {
        let mut lines = match has_network {
            true => vec![
                "To admit only clients with an invitation from `enroute invite --role client`, add:",
                INVITED_CLIENTS,
            ],
            false => vec!["To admit only some clients, list them in access rules: `enroute config example` shows one."],
        };
        lines.push(match self.has_gateway_users {
            true => "To let any client read and publish all events there, without a token of the gateway, add:",
            false => "To let any client read and publish all events, add:",
        });
        lines.push(ANY_CLIENT);
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: &str = "12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo";

    /// The lines that the refusal offers, without their comments. `rules` and `users` stand for those.
    fn offered(listen: &str, words: &[&str]) -> Vec<String> {
        let lines: Vec<&str> = words.iter().copied().filter(|word| word.contains('=')).collect();
        let text = format!("listen = '{listen}'\n{}", lines.join("\n").replace("PEER", PEER));
        let (config, mut settings) = Settings::from_toml(&text).unwrap();
        settings.has_gateway_users = words.contains(&"users");
        let Err(error) = settings.check_exposure(&config, words.contains(&"rules")) else { return Vec::new() };
        error.to_string().lines().filter_map(|line| Some(line.split_once("  # ")?.0.trim().to_owned())).collect()
    }

    #[test]
    fn only_plain_loopback_needs_no_decision() {
        for listen in ["127.0.0.1:1", "127.0.0.9:1", "localhost:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            assert_eq!(offered(listen, &["users"]), [""; 0], "{listen}");
        }
        for listen in ["0.0.0.0:1", "[::]:1", "192.0.2.1:1", "169.254.0.1:1", "ws://127.0.0.1:1"] {
            assert_ne!(offered(listen, &[]), [""; 0], "{listen}");
        }
    }

    #[test]
    fn each_way_in_needs_an_answer_and_the_error_has_its_lines() {
        const INVITE: &str = "invitation = \"LINE\"";
        const OPEN: &str = "open_network = true";
        const INVITED: &str = "require_client_invitation = true";
        const ANY: &str = "require_client_invitation = false";
        const NETWORK: &str = "network = 'PEER'";
        const ALLOW: &str = "allow = ['PEER']";
        let cases: &[(&[&str], &[&str])] = &[
            (&[], &[INVITE, INVITED, OPEN]),
            (&["open_network = false", "leaf = 'hub:1'"], &[INVITE, INVITED, OPEN]),
            (&["users"], &[INVITE, INVITED, OPEN, ANY]),
            (&["rules", "users"], &[INVITE, OPEN]),
            (&[ANY], &[INVITE, OPEN]),
            (&[OPEN], &[]),
            (&[OPEN, "users"], &[ANY]),
            (&[OPEN, "users", ANY], &[]),
            (&[OPEN, "users", "rules"], &[]),
            (&[NETWORK], &[INVITED, ANY]),
            (&[NETWORK, INVITED], &[]),
            (&[NETWORK, ANY], &[]),
            (&[NETWORK, "rules"], &[]),
            (&[ALLOW], &[ANY]),
            (&[ALLOW, "rules"], &[]),
        ];
        for (words, lines) in cases {
            assert_eq!(offered("0.0.0.0:1", words), *lines, "{words:?}");
        }
    }
}
