//! A site that sleeps until its hubs have forgotten a deletion revives no retained message, and loses none of its own.

use crate::run_text;
use enroute_netsim::Report;
use enroute_testkit::size;

const NETWORK: &str = "
topology = { shape = 'line', brokers = 2 }
leaf = [{ name = 'site', uplinks = ['b00', 'b01'] }, { name = 'lower', uplinks = ['site'] }]
client = [{ name = 'app', broker = 'b00' }, { name = 'device', broker = 'site' }, { name = 'sensor', broker = 'lower' }]";
const EIGHT_DAYS_MS: u64 = 8 * 86_400_000;

/// The reason for which the hubs forget.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    Eviction,
    Horizon,
}

/// The hub to which the site returns.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Hub {
    Same,
    Other,
    /// The other one, which begins to keep the map only then.
    New,
}

#[derive(Clone, Copy, Debug)]
struct Story {
    cause: Cause,
    hub: Hub,
    /// Whether the site and the leaf below it have `retained = "wanted"`.
    are_caches: [bool; 2],
    seed: u64,
}

#[derive(Default)]
struct Steps(Vec<String>);

impl Steps {
    /// Adds a step. Its name comes first, and its fields follow after a comma.
    fn add(&mut self, step: impl AsRef<str>) {
        self.0.push(format!("{{ do = {} }}", step.as_ref()));
    }

    fn wait(&mut self, ms: u64) {
        self.add(format!("'wait', ms = {ms}"));
    }

    fn retain(&mut self, client: &str, topic: &str, is_deletion: bool) {
        self.add(format!("'retain', client = '{client}', topic = '{topic}', delete = {is_deletion}"));
        self.wait(100);
    }

    fn restart(&mut self, broker: &str) {
        self.add(format!("'crash', broker = '{broker}'"));
        self.add(format!("'restart', broker = '{broker}'"));
    }
}

impl Story {
    fn hubs(self) -> &'static [&'static str] {
        if self.hub == Hub::New { &["b00"] } else { &["b00", "b01"] }
    }

    fn begin(self, steps: &mut Steps) {
        steps.add("'cut', link = ['site', 'b01']");
        for hub in self.hubs() {
            match self.cause {
                Cause::Eviction => steps.add(format!("'configure', broker = '{hub}', tombstone_bytes = 0")),
                Cause::Horizon => {
                    steps.add(format!("'set-retention', broker = '{hub}', age_ms = 3_600_000, policy = 'evict'"))
                }
            }
            steps.add(format!("'start-gateway', broker = '{hub}'"));
        }
        for (leaf, is_cache) in ["site", "lower"].into_iter().zip(self.are_caches) {
            steps.add(format!("'start-gateway', broker = '{leaf}', wanted_retained = {is_cache}"));
        }
        steps.wait(60_000);
        for client in ["app", "device", "sensor"] {
            for fate in ["deleted", "kept", "replaced"] {
                steps.retain(client, &format!("{client}/{fate}"), false);
            }
        }
        steps.add("'heal-all'");
        steps.add("'check-mqtt'");
        steps.add("'backup', broker = 'site', name = 'early'");
    }

    /// The site's own messages are older than the deletions, so their versions are in the forgotten range.
    fn sleep(self, steps: &mut Steps) {
        steps.retain("app", "last/deleted", false);
        steps.wait(6_000);
        steps.add("'cut', link = ['site', 'b00']");
        steps.add("'cut', link = ['site', 'b01']");
        steps.retain("device", "device/offline", false);
        steps.retain("sensor", "sensor/offline", false);
        steps.wait(6_000);
        steps.add("'crash', broker = 'lower'");
        steps.add("'crash', broker = 'site'");
        for client in ["app", "device", "sensor"] {
            steps.retain("app", &format!("{client}/replaced"), false);
            steps.retain("app", &format!("{client}/deleted"), true);
        }
        steps.retain("app", "last/deleted", true);
        // These fill the segments that have the deletions, so that retention can delete them.
        steps.wait(120_000);
        (0..12).for_each(|_| steps.retain("app", "filler", false));
        if self.cause == Cause::Horizon {
            steps.add("'expect-tombstones', broker = 'b00', count = 4");
            steps.wait(EIGHT_DAYS_MS);
        }
        for hub in self.hubs() {
            steps.add(format!("'expect-tombstones', broker = '{hub}', count = 0"));
        }
    }

    /// The first connection is short, and a crash follows at a moment that depends on the seed.
    fn wake(self, steps: &mut Steps) {
        let hub = if self.hub == Hub::Same { "b00" } else { "b01" };
        steps.add("'restart-all'");
        steps.add(format!("'heal', link = ['site', '{hub}']"));
        steps.wait(self.seed * 37 % 400);
        steps.restart(["site", hub, "lower"][self.seed as usize % 3]);
        steps.wait(120_000);
        steps.add("'heal-all'");
        steps.add("'check-mqtt'");
        steps.add("'restore', broker = 'site', name = 'early'");
        steps.add("'restart', broker = 'site'");
        steps.add("'check-mqtt'");
    }

    fn run(self) -> Report {
        let mut steps = Steps::default();
        self.begin(&mut steps);
        self.sleep(&mut steps);
        self.wake(&mut steps);
        run_text(&format!("{NETWORK}\nstep = [\n{}\n]", steps.0.join(",\n")), self.seed)
    }
}

fn assert_all_good(cause: Cause, caches: &[[bool; 2]], seeds: u64) {
    let mut seed = 0;
    for hub in [Hub::Same, Hub::Other, Hub::New] {
        for &are_caches in caches {
            for _ in 0..seeds {
                seed += 1;
                let story = Story { cause, hub, are_caches, seed };
                let report = story.run();
                assert!(report.is_good(), "{story:?}: {report}");
            }
        }
    }
}

#[test]
fn a_site_that_sleeps_past_an_eviction_revives_nothing() {
    assert_all_good(Cause::Eviction, &[[false, false], [false, true], [true, false], [true, true]], size(1, 3));
}

#[test]
fn a_site_that_sleeps_past_the_horizon_revives_nothing() {
    assert_all_good(Cause::Horizon, &[[false, true]], 1);
}

/// The site announces its message after a minute. Each run cuts the link during another message of that exchange.
#[test]
fn a_site_that_has_lost_a_confirmation_revives_nothing() {
    for cut_ms in (50_000..51_000).step_by(200) {
        let mut steps = Steps::default();
        steps.add("'cut', link = ['site', 'b01']");
        steps.add("'configure', broker = 'b00', tombstone_bytes = 0");
        steps.add("'start-gateway', broker = 'b00'");
        steps.add("'start-gateway', broker = 'site', wanted_retained = true");
        steps.wait(60_000);
        steps.retain("device", "deleted", false);
        steps.wait(9_900);
        // The site does not copy this, so equal maps cannot replace the confirmation.
        steps.retain("app", "other", false);
        steps.wait(cut_ms);
        steps.add("'cut', link = ['site', 'b00']");
        steps.wait(10_000);
        steps.add("'heal', link = ['site', 'b00']");
        steps.wait(120_000);
        steps.add("'crash', broker = 'site'");
        steps.retain("app", "deleted", true);
        steps.wait(120_000);
        steps.add("'restart-all'");
        steps.wait(120_000);
        steps.add("'heal-all'");
        steps.add("'check-mqtt'");
        let links = "links = { delay_us = [200_000, 200_000] }";
        let report = run_text(&format!("{NETWORK}\n{links}\nstep = [\n{}\n]", steps.0.join(",\n")), 0);
        assert!(report.is_good(), "{cut_ms}: {report}");
    }
}
