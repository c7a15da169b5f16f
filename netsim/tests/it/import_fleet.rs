//! Imports of the directory of `enroute fleet`. The tests of `netsim real` import one that the program has written.

use data_encoding::BASE64URL_NOPAD;
use enroute_netsim::import::{FleetOptions, Import, Imported};
use enroute_netsim::{Report, Run, Scenario};
use enroute_testkit::TempDir;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;

const TOKEN: &str = "sha256:9434a261c3cae7f63762339758cf4e4da7a73c7baad21ae75587e4c50b00a642";

/// Four hubs in two regions, and sites that are named `van-1`, `van-2` and so on.
struct Directory(TempDir);

fn statement(fields: &Value) -> String {
    BASE64URL_NOPAD.encode(&[fields.to_string().as_bytes(), &[7; 64]].concat())
}

fn invitation(name: &str, since: u64, right: Option<&str>) -> String {
    statement(&json!({ "peer": format!("peer-of-{name}"), "since": since, "publish": right, "subscribe": right }))
}

impl Directory {
    fn new(sites: usize) -> Directory {
        let directory = Directory(TempDir::new("import-fleet"));
        for (number, region, peer) in [(1, "eu", 2), (2, "eu", 3), (3, "us", 4), (4, "us", 1)] {
            let name = format!("hub-{number}");
            let invitation = invitation(&name, 1, None);
            let settings = format!(
                "name = '{name}'\nannounce = ['h{number}:7440']\npeers = ['h{peer}:7440']\nregion = '{region}'\n\
                 invitation = '{invitation}'\narchive = true\nhistory_age = '60d'\nretention_size = '50 GiB'\n"
            );
            directory.write(&format!("hubs/{name}/enroute.toml"), settings);
        }
        for number in 1..=sites {
            let hubs = if number <= sites / 2 { "['h1:7440', 'h2:7440']" } else { "['h3:7440', 'h4:7440']" };
            directory.add_site(&format!("van-{number}"), hubs);
        }
        directory
    }

    fn add_site(&self, name: &str, hubs: &str) {
        let invitation = invitation(name, 1, Some(&format!("topic.l1 = '{name}'")));
        let settings = format!(
            "name = '{name}'\nleaf = {hubs}\nlink_profile = 'metered'\ninvitation = '{invitation}'\n\
             retention_size = '10 MiB'\n[[gateway.users]]\nname = 'device'\ntoken = '{TOKEN}'\n"
        );
        self.write(&format!("sites/{name}/enroute.toml"), settings);
    }

    fn write(&self, path: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        path
    }

    fn read(&self, path: &str) -> String {
        std::fs::read_to_string(self.0.join(path)).unwrap()
    }

    fn import(&self, fleet: FleetOptions) -> Result<Imported, String> {
        Import { fleet, ..Import::default() }.read(&self.0.join("")).map_err(|error| error.to_string())
    }

    fn scenario(&self) -> Scenario {
        Scenario::parse(&self.import(FleetOptions::default()).unwrap().toml).unwrap()
    }

    fn with_events(&self, csv: &str) -> FleetOptions {
        FleetOptions { events: Some(self.write("events.csv", csv)), by: Some("van".into()), ..FleetOptions::default() }
    }
}

fn run(imported: &Imported) -> Report {
    let report = Run::new(Scenario::parse(&imported.toml).unwrap(), 1).and_then(Run::run_with_usage).unwrap();
    assert!(report.is_good(), "{}\n{report}", imported.toml);
    report
}

fn uplinks<'a>(scenario: &'a Scenario, site: &str) -> &'a [String] {
    &scenario.leaf_plans.iter().find(|leaf| leaf.name == site).expect(site).uplinks
}

#[test]
fn the_scenario_is_as_short_for_many_sites_as_for_few_and_has_no_secret() {
    let options = FleetOptions { offline: "3m/4m".parse().ok(), ..FleetOptions::default() };
    let [few, many] = [2, 120].map(|sites| Directory::new(sites).import(options.clone()).unwrap().toml);
    assert!(few.lines().count() == many.lines().count() && many.lines().count() < 60, "{many}");
    assert!(many.contains("names.us = \"van-{61..120}\"") && many.contains("one durable backend at hub-1"), "{many}");
    for secret in [&TOKEN[7..], "eyJ", "peer-of"] {
        assert!(!many.contains(secret), "{many}");
    }
}

#[test]
fn the_events_of_a_file_reach_the_backend_through_outages() {
    let directory = Directory::new(2);
    let rows: String =
        (0..24).map(|row| format!("van-{};{};{row},5\r\n", 1 + row % 2, 1_700_000_000 + 10 * row)).collect();
    let options = FleetOptions {
        time: Some("at".into()),
        bandwidth: Some("32 kbit/s".into()),
        offline: "90s/2m".parse().ok(),
        ..directory.with_events(&format!("\u{feff}van;at;fuel\r\n{rows}"))
    };
    let report = run(&directory.import(options).unwrap());
    assert_eq!((report.publications, report.total.received), (24, 24), "{report}");
    assert!(report.delays.max_us > 80_000_000, "{report}");
    assert_eq!(report.links.iter().filter(|link| link.bandwidth == Some(4_000)).count(), 4);
    let limits = Vec::from_iter(report.logs.iter().map(|log| log.retention_bytes.unwrap() >> 20));
    assert_eq!(limits, [51_200, 51_200, 51_200, 51_200, 10, 10]);
    assert!(report.logs.iter().all(|log| log.holds_s.is_some()), "{report}");
}

#[test]
fn without_a_file_the_sites_repeat_a_reading_for_a_backend_at_its_own_leaf() {
    let directory = Directory::new(2);
    let invitation = invitation("office", 1, None);
    directory.write("sites/office/enroute.toml", format!("leaf = 'h2:7440'\ninvitation = '{invitation}'"));
    let options = FleetOptions { interval: Some(Duration::from_secs(1)), ..FleetOptions::default() };
    let report = run(&directory.import(options).unwrap());
    let backend = report.clients.iter().find(|line| line.client == "backend").unwrap();
    assert_eq!((backend.broker.as_str(), backend.verdict.received), ("office", 60), "{report}");
}

#[test]
fn later_rights_regions_and_revocations_replace_those_of_the_files() {
    let directory = Directory::new(4);
    let wider = "topic.l1 = 'van-1' OR topic.l1 = 'a \"b\"'";
    directory.write("enroute-network/invitations", format!("{} van-1\n", invitation("van-1", 2, Some(wider))));
    directory.write("enroute-network/site-regions", "peer-of-van-2 eu\r\npeer-of-van-2 us\r\npeer-of-van-3 *\r\n");
    directory.write("enroute-network/revocations", statement(&json!({ "peer": "peer-of-van-4", "at": 1 })));
    directory.add_site("Åsa.b", "['hubs.example.org:7440']");
    let scenario = directory.scenario();
    assert_eq!(scenario.bounds.iter().find(|bound| bound.broker == "van-1").unwrap().publish, wider);
    assert_eq!(uplinks(&scenario, "van-2"), ["hub-3", "hub-4"]);
    assert_eq!(uplinks(&scenario, "Åsa.b"), ["hub-1", "hub-2", "hub-3", "hub-4"]);
    assert!(scenario.leaf_plans.iter().all(|leaf| leaf.name != "van-4"));
    assert!(!directory.import(FleetOptions::default()).unwrap().toml.contains("example.org"));
}

#[test]
fn files_that_an_editor_has_saved_give_the_same_scenario() {
    let directory = Directory::new(2);
    let clean = directory.scenario();
    let [hub, site] = ["hubs/hub-1/enroute.toml", "sites/van-1/enroute.toml"];
    directory.write(hub, format!("\u{feff}{}", directory.read(hub).replace('\n', "\r\n")));
    let utf16 = format!("\u{feff}{}", directory.read(site));
    directory.write(site, Vec::from_iter(utf16.encode_utf16().flat_map(u16::to_le_bytes)));
    directory.write("sites/.DS_Store", [0, 1]);
    assert_eq!(directory.scenario(), clean);
}

#[test]
fn a_broken_file_is_named_without_its_secrets() {
    let path = "sites/van-1/enroute.toml";
    for (old, new, cause) in [
        ("'10 MiB'", "'large'", "`retention_size` is not a size"),
        ("invitation = '", "invitation = '!", "`invitation` is not an invitation"),
        ("token = '", "token = ", "line 8: "),
        ("name = 'van-1'", "name = \"o'hara\"", "has a quote"),
    ] {
        let directory = Directory::new(2);
        directory.write(path, directory.read(path).replace(old, new));
        let error = directory.import(FleetOptions::default()).unwrap_err();
        assert!(error.contains("van-1") && error.contains(cause) && !error.contains(&TOKEN[7..]), "{error}");
    }
    assert!(Directory::new(0).import(FleetOptions::default()).unwrap_err().contains("`enroute fleet add`"));
}

#[test]
fn events_that_cannot_give_the_fleets_figures_are_refused() {
    let directory = Directory::new(2);
    let refusal = |options| directory.import(options).unwrap_err();
    assert!(refusal(directory.with_events("van,x\nvan-1,1\nvan-7,2\n")).contains("line 3: 'van' is \"van-7\""));
    assert!(refusal(directory.with_events("ship,x\nvan-1,1\n")).contains("line 2: the event has no field 'van'"));
    assert!(refusal(directory.with_events("van,x\n")).contains("no events"));
    assert!(refusal(directory.with_events("van,topic\nvan-1,fuel/van-1\n")).contains("rights forbid all"));
    let short = FleetOptions { offline: "30m/40m".parse().ok(), ..directory.with_events("van,x\nvan-1,1\n") };
    assert!(refusal(short).contains("too short for two periods"));
    let timed = |csv| FleetOptions { time: Some("at".into()), ..directory.with_events(csv) };
    assert!(refusal(timed("van,at\nvan-1,5/1/2026 8:00\n")).contains("'at' is \"5/1/2026 8:00\", which"));
    assert!(refusal(timed("van,at\nvan-1,46143.33\nvan-1,46143.34\n")).contains("span less than a second"));
    assert!(refusal(timed("van,ts\nvan-1,1\n")).contains(r#"no field 'at'; its fields include "ts", "van""#));
    let some = directory.import(directory.with_events("van,topic\nvan-1,van-1/fuel\nvan-1,van-2/fuel\n")).unwrap();
    assert!(some.notes.concat().contains("forbid 1 of the 2 events"));
    assert_eq!(run(&some).total.received, 1);
}

#[test]
fn events_may_end_during_an_outage_and_a_sites_month_covers_all_its_uplinks() {
    let directory = Directory::new(2);
    let rows = String::from_iter((0..79).map(|row| format!("van-1,{}\n", 1_800_000_000 + 300 * row)));
    let events = directory.with_events(&format!("van,at\n{rows}"));
    let options = FleetOptions { time: Some("at".into()), offline: "30m/40m".parse().ok(), ..events };
    let report = run(&directory.import(options).unwrap());
    assert!(report.is_good() && report.total.received == 79, "{report}");
    let uplinks = Vec::from_iter(report.links.iter().filter(|link| link.uplink && link.ends[0] == "van-1"));
    let month: u64 = uplinks.iter().map(|link| json!(link)["month_bytes"].as_u64().unwrap()).sum();
    let text = report.to_string();
    let sites = text.split_once("over all its uplinks").unwrap().1;
    let row = sites.lines().find(|line| line.contains("van-1")).unwrap();
    assert!(uplinks.len() == 2 && row.contains(&format!(" {:.1} MB", month as f64 / 1e6)), "{text}");
}
