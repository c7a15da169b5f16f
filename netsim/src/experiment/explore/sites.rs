//! The settings of sites in MQTT schedules, and devices that have the same client id at each site.

use crate::scenario::Step;
use crate::{LeafPlan, Random, pick, seeded};
use rand::RngExt;

const CLIENT_ID: &str = "local";

/// The generator of these steps. It has its own random generator, so it does not change the schedule's other draws.
pub(super) struct SiteSteps {
    random: Random,
    /// The brokers with such a device: the sites, and one core broker if there are any sites.
    brokers: Vec<String>,
}

fn device_at(broker: &str) -> String {
    format!("{CLIENT_ID}-{broker}")
}

impl SiteSteps {
    /// Starts the gateways. Each leaf among them has each setting in half of the schedules.
    pub(super) fn begin(seed: u64, gateways: &[String], leaves: &[LeafPlan], steps: &mut Vec<Step>) -> SiteSteps {
        let (mut random, mut brokers) = (seeded(seed, "explored sites"), Vec::new());
        let is_leaf = |broker: &String| leaves.iter().any(|leaf| leaf.name == *broker);
        for broker in gateways {
            let [wanted_retained, site_client_ids] = [(); 2].map(|()| is_leaf(broker) && random.random_bool(0.5));
            steps.push(Step::StartGateway { broker: broker.clone(), wanted_retained, site_client_ids });
            brokers.extend(site_client_ids.then(|| broker.clone()));
        }
        if !brokers.is_empty() {
            brokers.extend(gateways.iter().find(|broker| !is_leaf(broker)).cloned());
        }
        let mut sites = SiteSteps { random, brokers };
        sites.connect_all(steps);
        sites
    }

    /// Sometimes connects or disconnects a device.
    pub(super) fn act(&mut self, steps: &mut Vec<Step>) {
        let Some(broker) = pick(&mut self.random, &self.brokers) else { return };
        match self.random.random_range(0..20) {
            0 | 1 => steps.push(self.connect(broker)),
            2 => {
                let abrupt = self.random.random_bool(0.5);
                steps.push(Step::DisconnectDevice { device: device_at(&broker), abrupt });
            }
            _ => {}
        }
    }

    pub(super) fn connect_all(&mut self, steps: &mut Vec<Step>) {
        steps.extend(self.brokers.clone().into_iter().map(|broker| self.connect(broker)));
    }

    fn connect(&mut self, broker: String) -> Step {
        let (client_id, subscribe) = (Some(CLIENT_ID.into()), vec![format!("t/{}", self.random.random_range(0..3))]);
        Step::ConnectDevice { device: device_at(&broker), broker, clean: false, client_id, subscribe }
    }
}
