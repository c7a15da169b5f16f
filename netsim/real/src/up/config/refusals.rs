//! The settings that would break a local network. Each function returns one line for each such setting.

use super::list;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use toml::{Table, Value};

const DEFAULT_MQTT_PORT: u16 = 1883;

/// The settings that no file may have.
pub(super) fn in_file(settings: &Table) -> Vec<String> {
    let gateway = settings.get("gateway").and_then(Value::as_table).into_iter().flat_map(Table::keys);
    let names = settings.keys().cloned().chain(gateway.map(|name| format!("gateway.{name}")));
    let mut refusals: Vec<String> = names.filter_map(|name| Some(format!("`{name}`: {}", reason(&name)?))).collect();
    for address in listeners(settings) {
        let reason = match parse_listener(address) {
            Some((false, _)) => "a local network listens only on loopback, so use 127.0.0.1",
            Some((_, 0)) => "your programs could not learn its port, so choose one",
            // The broker reports an invalid address.
            Some(_) | None => continue,
        };
        refusals.push(format!("`gateway.listeners` with the address {address}: {reason}"));
    }
    refusals
}

fn reason(name: &str) -> Option<&'static str> {
    Some(match name {
        "listen" => "netsim gives each broker a free port on loopback, which is in NETSIM_NAME_BROKER",
        "gateway.http" => "netsim gives each broker a free port on loopback, which is in NETSIM_NAME_HTTP",
        "gateway.mqtt" => "netsim gives each broker a free port on loopback, which is in NETSIM_NAME_MQTT",
        "announce" => "brokers and clients would dial an address outside the local network",
        "peers" => "the links come from the topology, and lead through the proxies that cause their faults",
        "peer_costs" => "it names the addresses in `peers`, which netsim chooses; give the link a delay instead",
        "leaf" => "the leaves and their uplinks come from --leaves, or from [[leaf]] in a scenario",
        "name" => "each broker has its name from the topology",
        "data_dir" | "data_dir_relative_to" => "each broker gets its own data directory; --keep chooses their place",
        "replicas" | "replica_listen" | "replica_http" | "replica_election_timeout" => {
            "a broker of a local network is one process, and not a replica set"
        }
        _ => return None,
    })
}

/// The settings that the scenario has given another value.
pub(super) fn against_scenario(settings: &Table, generated: &Table) -> Vec<String> {
    let differs = |name: &str, value: &Value| match (name, generated.get(name)) {
        // These are generated for every broker.
        ("mesh" | "gateway", _) | ("merge", Some(Value::Boolean(false))) => false,
        ("keep_alive", _) => generated.contains_key("keep_alive"),
        ("network" | "allow" | "open_network", _) => generated.contains_key("invitation"),
        (_, theirs) => theirs.is_some_and(|theirs| theirs != value),
    };
    let names = settings.iter().filter(|(name, value)| differs(name, value));
    names.map(|(name, _)| format!("`{name}`: the scenario sets it too, so remove one of the two")).collect()
}

/// The listeners and tables that two brokers would share.
pub(super) fn shared<'a>(brokers: impl Iterator<Item = (&'a str, &'a Table)>) -> Vec<String> {
    let mut owners: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (broker, settings) in brokers {
        let ports = listeners(settings).filter_map(parse_listener);
        let ports = ports.map(|(_, port)| format!("`gateway.listeners` with the port {port}"));
        let tables = list(settings.get("table")).iter().filter_map(|table| table.get("name")?.as_str());
        for what in ports.chain(tables.map(|name| format!("`table` with the name '{name}'"))) {
            let owners = owners.entry(what).or_default();
            if !owners.contains(&broker) {
                owners.push(broker);
            }
        }
    }
    let refusal = |(what, owners): (String, Vec<&str>)| {
        let [first, second, ..] = owners[..] else { return None };
        Some(format!("{what}: '{first}' and '{second}' cannot both have it; give it to one with --config BROKER=FILE"))
    };
    owners.into_iter().filter_map(refusal).collect()
}

fn listeners(settings: &Table) -> impl Iterator<Item = &str> {
    let listeners = list(settings.get("gateway").and_then(|gateway| gateway.get("listeners")));
    listeners.iter().filter_map(|listener| listener.get("address")?.as_str())
}

/// Returns whether a listener's address is on loopback, and its port. The host or the port may be missing.
fn parse_listener(text: &str) -> Option<(bool, u16)> {
    let text = text.trim();
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Some((address.ip().to_canonical().is_loopback(), address.port()));
    }
    if let Ok(host) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Some((host.to_canonical().is_loopback(), DEFAULT_MQTT_PORT));
    }
    Some((true, text.strip_prefix("localhost").unwrap_or(text).trim_start_matches(':').parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(text: &str) -> Table {
        text.parse().unwrap()
    }

    #[test]
    fn a_listener_needs_its_own_port_on_loopback() {
        let listener = |address: &str| table(&format!("gateway.listeners = [{{ address = '{address}' }}]"));
        for address in ["0.0.0.0:8883", "::", "192.0.2.1", "127.0.0.1:0", "0"] {
            assert_eq!(in_file(&listener(address)).len(), 1, "{address}");
        }
        let first = listener("127.0.0.1:1883");
        for (address, is_shared) in [("1883", true), ("localhost:1883", true), ("127.0.0.1", true), (":8883", false)] {
            let second = listener(address);
            assert!(in_file(&second).is_empty(), "{address}");
            assert_eq!(shared([("a", &first), ("b", &second)].into_iter()).len(), usize::from(is_shared), "{address}");
        }
    }

    #[test]
    fn a_file_cannot_contradict_the_scenario() {
        let generated = table("mesh = false\nmerge = false\nregion = 'eu'\nkeep_alive = '400ms'\ngateway.http = '1'");
        let agreeing = table("mesh = true\nmerge = true\nregion = 'eu'\ngateway.anonymous = true");
        assert!(against_scenario(&agreeing, &generated).is_empty());
        for text in ["region = 'us'", "keep_alive = '2s'"] {
            assert_eq!(against_scenario(&table(text), &generated).len(), 1, "{text}");
        }
    }
}
