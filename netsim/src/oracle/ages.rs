//! Records the ages that deliveries state. Tests ask for this, because a wrong wall clock may distort an age.

use crate::World;
use enroute_broker::output::Output;
use enroute_types::Time;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct StatedAge {
    client: Option<usize>,
    at: Time,
    /// `None` if the broker does not know it.
    age: Option<Duration>,
}

impl World {
    /// Records the ages of all later deliveries. Only tests use it, and it may change.
    pub fn record_ages(&mut self) {
        self.oracle.ages = Some(Vec::new());
    }

    /// The time and the age of each recorded delivery to a client. Only tests use it, and it may change.
    pub fn ages(&self, client: usize) -> Vec<(Time, Duration)> {
        self.stated_ages(client).filter_map(|it| Some((it.at, it.age?))).collect()
    }

    fn stated_ages(&self, client: usize) -> impl Iterator<Item = &StatedAge> {
        self.oracle.ages.iter().flatten().filter(move |it| it.client == Some(client))
    }

    pub(crate) fn note_ages(&mut self, host: usize, outputs: &[Output]) {
        let Some(ages) = &mut self.oracle.ages else { return };
        let Some(core) = &self.hosts[host].core else { return };
        let stated = |client, id, age| StatedAge {
            client: self.clients.of(client),
            at: self.now,
            age: core.knows_age(id).then_some(age),
        };
        for output in outputs {
            match output {
                Output::DeliverDurably { client, delivery, age, .. } => ages.push(stated(*client, delivery.id, *age)),
                Output::FanOutWithAge { id, recipients, age, .. } => {
                    ages.extend(recipients.iter().map(|(client, _)| stated(*client, *id, *age)));
                }
                Output::Rewound { client, id, age, .. } => ages.push(stated(*client, *id, *age)),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;
    use crate::world::storage::UNSET_CLOCK_S;
    use enroute_filter::{Event, Filter};
    use enroute_types::Mode;

    const HUB: usize = 0;
    const FAR_HUB: usize = 1;
    const SITE: usize = 2;
    const FAR_SITE: usize = 3;
    const DOWNTIME_S: i32 = 300;
    const SETTLING: Duration = Duration::from_secs(40);

    fn network(has_archives: bool) -> World {
        let topology = crate::Topology::new(crate::Shape::Line, 2);
        let mut world = World::new(Settings {
            brokers: ["hub", "far-hub", "site", "far-site"].map(String::from).into(),
            links: topology.edges(&mut crate::seeded(1, "topology")).unwrap(),
            uplinks: [(SITE, vec![HUB]), (FAR_SITE, vec![FAR_HUB])].into(),
            ..Settings::default()
        });
        for hub in [HUB, FAR_HUB] {
            world.hosts[hub].has_archive = has_archives;
        }
        world.start_all();
        world.record_ages();
        world
    }

    fn consume(world: &mut World, name: &str, host: usize) -> usize {
        let client = world.add_client(name, host);
        world.subscribe_durably(client, name, Filter::parse("n > 0").unwrap(), false);
        world.run_for(SETTLING);
        client
    }

    fn publish(world: &mut World, n: i64) {
        let client = world.add_client(&format!("sensor-{n}"), SITE);
        world.publish_as(client, &Event::builder().attribute("n", n).build().unwrap(), Mode::Durable);
        world.run_for(SETTLING);
    }

    fn restart(world: &mut World, host: usize, clock_error_s: i32) {
        world.crash(host);
        world.run_for(Duration::from_secs(DOWNTIME_S as u64));
        world.set_clock(host, clock_error_s);
        world.start(host);
        world.run_for(SETTLING);
    }

    /// Publishes one event online, one before a restart without an uplink, and one after it.
    fn publish_around_restart(world: &mut World, error_at_boot_s: i32, error_at_upload_s: i32) {
        publish(world, 1);
        world.cut(world.link_between(SITE, HUB).unwrap());
        publish(world, 2);
        restart(world, SITE, error_at_boot_s);
        world.set_clock(SITE, error_at_upload_s);
        publish(world, 3);
    }

    fn heal(world: &mut World) {
        world.heal_all();
        world.run_for(3 * SETTLING);
    }

    fn known(world: &World, client: usize) -> Vec<bool> {
        world.stated_ages(client).map(|it| it.age.is_some()).collect()
    }

    #[test]
    fn only_an_event_that_has_waited_through_an_unmeasured_downtime_lacks_its_age() {
        for at_boot in [0, UNSET_CLOCK_S, -DOWNTIME_S, 3_600] {
            for at_upload in [0, at_boot.min(0)] {
                let mut world = network(false);
                let consumers =
                    [("a", HUB), ("b", FAR_HUB), ("c", FAR_SITE)].map(|(name, host)| consume(&mut world, name, host));
                publish_around_restart(&mut world, at_boot, at_upload);
                heal(&mut world);
                for client in consumers {
                    assert_eq!(known(&world, client), [true, at_boot == 0, true], "{at_boot}, {at_upload}, {client}");
                }
            }
        }
    }

    #[test]
    fn a_mark_outlasts_crashes_and_passes_through_archives() {
        let mut world = network(true);
        let consumer = consume(&mut world, "c", FAR_SITE);
        world.cut(world.link_between(FAR_SITE, FAR_HUB).unwrap());
        publish_around_restart(&mut world, -DOWNTIME_S, 0);
        restart(&mut world, SITE, 0);
        world.crash(FAR_HUB);
        heal(&mut world);
        world.crash(SITE);
        restart(&mut world, HUB, 0);
        world.start(FAR_HUB);
        heal(&mut world);
        assert_eq!(known(&world, consumer), [true, false, true]);
    }
}
