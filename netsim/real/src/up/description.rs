//! The addresses and the state of a network, as JSON, as tables and as environment variables.

use super::control::line;
use super::registry::{Entry, unused};
use crate::network::{Link, Network};
use crate::process::multiaddress;
use enroute_netsim::layout::Layout;
use serde::{Serialize, Serializer};

#[derive(Serialize)]
pub(super) struct Description {
    name: String,
    file: String,
    #[serde(serialize_with = "by_name")]
    brokers: Vec<BrokerLine>,
    links: Vec<LinkLine>,
}

#[derive(Serialize)]
struct BrokerLine {
    #[serde(skip)]
    name: String,
    /// The beginning of the names of its variables.
    prefix: String,
    broker: String,
    http: String,
    mqtt: String,
    mqtt_port: u16,
    leaf: bool,
    region: Option<String>,
    log: String,
    state: &'static str,
}

#[derive(Serialize)]
struct LinkLine {
    ends: [String; 2],
    delay_us: u64,
    bandwidth: Option<u64>,
    loss: f64,
    /// This and the next field have one value for the data from each end.
    state: [&'static str; 2],
    wire_bytes: [u64; 2],
}

fn by_name<S: Serializer>(brokers: &[BrokerLine], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(brokers.iter().map(|it| (&it.name, it)))
}

impl Description {
    pub(super) fn of(network: &Network, layout: &Layout, entry: &Entry) -> Description {
        let brokers = keys(&layout.settings.brokers).into_iter().enumerate().filter_map(|(place, key)| {
            let plan = network.plan(place);
            let ports = plan.ports?;
            let secure = if plan.has_tls() { "s" } else { "" };
            Some(BrokerLine {
                name: plan.name.clone(),
                prefix: format!("NETSIM_{key}"),
                broker: multiaddress(ports.broker).to_string(),
                http: format!("http{secure}://{}", ports.http),
                mqtt: format!("mqtt{secure}://{}", ports.mqtt),
                mqtt_port: ports.mqtt.port(),
                leaf: layout.settings.uplinks.contains_key(&place),
                region: layout.regions.get(&place).cloned(),
                log: plan.folder.join("log").display().to_string(),
                state: match (network.runs(place), network.serves(place)) {
                    (false, _) => "down",
                    (true, false) => "frozen",
                    (true, true) => "up",
                },
            })
        });
        let links = network.all_links().iter().map(|link| LinkLine {
            ends: link.ends.map(|end| network.name(end).to_owned()),
            delay_us: link.wire.delay.as_micros() as u64,
            bandwidth: link.wire.bandwidth,
            loss: link.wire.loss,
            state: [0, 1].map(|side| state(link, side)),
            wire_bytes: link.wire_bytes(),
        });
        let (name, file) = (entry.name.clone(), entry.file().display().to_string());
        Description { name, file, brokers: brokers.collect(), links: links.collect() }
    }

    pub(super) fn json(&self) -> String {
        line(self)
    }

    pub(super) fn variables(&self) -> Vec<(String, String)> {
        let mut variables = vec![("NETSIM_NETWORK".to_owned(), self.file.clone())];
        variables.extend(self.brokers.first().map(|it| ("ENROUTE_BROKER".to_owned(), it.broker.clone())));
        for it in &self.brokers {
            let port = it.mqtt_port.to_string();
            let own = [("BROKER", &it.broker), ("HTTP", &it.http), ("MQTT", &it.mqtt), ("MQTT_PORT", &port)];
            variables.extend(own.map(|(name, value)| (format!("{}_{name}", it.prefix), value.clone())));
        }
        variables
    }

    /// The variables as commands for a POSIX shell.
    pub(super) fn exports(&self) -> String {
        let export = |(name, value): (String, String)| format!("export {name}='{}'\n", value.replace('\'', r"'\''"));
        self.variables().into_iter().map(export).collect()
    }

    pub(super) fn greeting(&self) -> String {
        format!("{}The network {} is ready: {}\n", self.broker_table(), self.name, self.file)
    }

    pub(super) fn status(&self) -> String {
        let rows = self.links.iter().map(|it| {
            let (delay, [there, back]) = (format!("{:.1} ms", it.delay_us as f64 / 1e3), it.wire_bytes);
            [it.ends.join(" - "), delay, it.state[0].into(), it.state[1].into(), there.to_string(), back.to_string()]
        });
        let head = ["link", "normal delay", "forward", "reverse", "bytes forward", "bytes reverse"];
        format!("{}\n{}", self.broker_table(), table(head, rows))
    }

    fn broker_table(&self) -> String {
        let rows = self.brokers.iter().map(|it| {
            let place = it.region.as_deref().or(it.leaf.then_some("leaf"));
            let name = place.map_or_else(|| it.name.clone(), |place| format!("{} ({place})", it.name));
            [name, it.state.into(), it.broker.clone(), it.http.clone(), it.mqtt.clone(), format!("{}_*", it.prefix)]
        });
        table(["name", "state", "BROKER", "HTTP", "MQTT", "variables"], rows)
    }
}

fn state(link: &Link, side: usize) -> &'static str {
    let faults = [(link.is_cut(), "cut"), (link.is_stalled(side), "stalled"), (link.is_slow(side), "slow")];
    faults.into_iter().find_map(|(is, name)| is.then_some(name)).unwrap_or("intact")
}

/// The distinct forms that the brokers' names have in their variables.
pub(super) fn keys(names: &[String]) -> Vec<String> {
    let key = |name: &String| {
        let words = name.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        let key = words.collect::<Vec<_>>().join("_").to_ascii_uppercase();
        if key.is_empty() { "BROKER".to_owned() } else { key }
    };
    let mut keys: Vec<String> = names.iter().map(key).collect();
    for place in 0..keys.len() {
        if keys[..place].contains(&keys[place]) {
            keys[place] = unused(&keys[place], '_', |key| keys.iter().any(|it| it == key));
        }
    }
    keys
}

fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let rows = rows.map(|row| row.map(|cell| cell.replace(char::is_control, "\u{fffd}")));
    let rows: Vec<[String; N]> = [head.map(str::to_owned)].into_iter().chain(rows).collect();
    let widths: [usize; N] =
        std::array::from_fn(|at| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0));
    let pad = |(cell, width): (&String, usize)| cell.clone() + &" ".repeat(width + 2 - cell.chars().count());
    rows.iter().map(|row| row.iter().zip(widths).map(pad).collect::<String>().trim_end().to_owned() + "\n").collect()
}
