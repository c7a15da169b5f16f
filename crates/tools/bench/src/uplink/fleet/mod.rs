//! The bytes on the uplink of one site in a busy fleet. Both systems serve the same MQTT clients.
//!
//! In each round, every site publishes three readings and a retained state, which an office at the hub wants, and a
//! retained snapshot, which nobody wants. In every fifth round, the office sends each site a command. All messages have
//! QoS 1, and all sessions are persistent. The count starts after the first round, so it omits the cost of joining.

mod brokers;

use super::records;
use super::site::{Setup, System};
use crate::Failure;
use brokers::Fleet;
use enroute_real::Proxy;
use enroute_testkit::mqtt::{Client, Connect, Kind, Message, Packet};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

const READINGS: usize = 3;
const COMMAND_ROUNDS: usize = 5;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the TCP payload of both directions of the first site's uplink, for each round. It fails unless every wanted
/// message arrives.
pub(super) async fn bytes_per_round(
    system: System,
    setup: &Setup,
    link: &Proxy,
    [sites, rounds]: [usize; 2],
    pause: Duration,
) -> Result<u64, Failure> {
    let fleet = Fleet::start(system, setup, link, sites).await?;
    let bytes = tokio::task::block_in_place(|| {
        let mut clients = Clients::connect(&fleet)?;
        let (readings, snapshots) = (records::readings((rounds + 1) * READINGS), records::bulky(rounds + 1));
        let mut counts = Vec::new();
        for (round, (readings, snapshot)) in readings.chunks(READINGS).zip(&snapshots).enumerate() {
            clients.play(round, readings, snapshot)?;
            std::thread::sleep(pause); // sleep: a scenario runs in real time
            counts.push(link.traffic().bytes);
        }
        Ok((counts[rounds] - counts[0]) / rounds as u64)
    });
    fleet.stop().await;
    bytes
}

struct Clients {
    office: Client,
    /// It sends the commands, because a new bridge may repeat a retained message to the office at any time.
    operator: Client,
    devices: Vec<Client>,
}

impl Clients {
    fn connect(fleet: &Fleet) -> Result<Clients, Failure> {
        let open = |port: u16, id: &str, filter: &str| -> Result<Client, Failure> {
            let mut client = Client::open((Ipv4Addr::LOCALHOST, port), TIMEOUT)?;
            client.connect(&Connect { is_clean: false, ..Connect::new(id) })?;
            client.subscribe(filter, 1)?;
            Ok(client)
        };
        let office = open(fleet.hub_port, "office", "up/#")?;
        let operator = open(fleet.hub_port, "operator", "none")?;
        let device = |(site, port): (usize, &u16)| open(*port, &format!("device-{site}"), &format!("down/{site}/#"));
        Ok(Clients {
            office,
            operator,
            devices: fleet.site_ports.iter().enumerate().map(device).collect::<Result<_, _>>()?,
        })
    }

    fn play(&mut self, round: usize, readings: &[String], snapshot: &str) -> Result<(), Failure> {
        let mut wanted = BTreeSet::new();
        for (site, device) in self.devices.iter_mut().enumerate() {
            for reading in readings {
                wanted.insert(publish(device, format!("up/{site}/reading"), reading, false)?);
            }
            let state = format!(r#"{{"door":"closed","cycles":{round}}}"#);
            wanted.insert(publish(device, format!("up/{site}/state"), &state, true)?);
            publish(device, format!("camera/{site}"), snapshot, true)?;
        }
        receive(&mut self.office, wanted)?;
        if round.is_multiple_of(COMMAND_ROUNDS) {
            let command = format!(r#"{{"setpoint":{round}}}"#);
            for (site, device) in self.devices.iter_mut().enumerate() {
                receive(device, [publish(&mut self.operator, format!("down/{site}/valve"), &command, false)?].into())?;
            }
        }
        Ok(())
    }
}

/// Waits for the acknowledgement, and returns the topic and the payload.
fn publish(client: &mut Client, topic: String, payload: &str, retain: bool) -> Result<(String, String), Failure> {
    client.send_message(&Message { qos: 1, id: 1, retain, ..Message::new(&topic, payload) })?;
    client.expect(Kind::PubAck)?;
    Ok((topic, payload.to_owned()))
}

fn receive(client: &mut Client, mut missing: BTreeSet<(String, String)>) -> Result<(), Failure> {
    let mut packet = Packet::default();
    while let Some((topic, _)) = missing.first() {
        client.receive_and_acknowledge(&mut packet).map_err(|error| format!("no message on {topic}: {error}"))?;
        let message = packet.message()?;
        missing.remove(&(message.topic.to_owned(), message.text()));
    }
    Ok(client.flush()?)
}
