//! A running fleet that is watched, steered and shrunk from its hubs.

use super::{Office, Started, publish};
use crate::support::until;
use enroute_testkit::reserve_port;
use serde_json::{Value, json};
use std::fs;

/// An office with two running hubs, and their addresses.
fn two_hubs() -> (Office, [Started; 2], [String; 2]) {
    let addresses = [(); 2].map(|()| format!("127.0.0.1:{}", reserve_port().unwrap()));
    let office = Office::with_hubs(&addresses.join(" "));
    let hubs = ["hubs/hub-1", "hubs/hub-2"].map(|directory| office.start(directory));
    office.wait_until_online(&hubs[1], 2);
    (office, hubs, addresses)
}

impl Office {
    fn listed(&self, hub: &Started, name: &str) -> Value {
        let list = self.run_as("operator", hub, "fleet list --json").succeeds().json();
        list["brokers"].as_array().unwrap().iter().find(|it| it["name"] == name).cloned().unwrap_or_default()
    }

    fn wait_for(&self, hub: &Started, name: &str, condition: impl Fn(&Value) -> bool) -> Value {
        until(name, || self.listed(hub, name), condition)
    }

    /// Signs orders, and saves them in a file.
    fn sign(&self, file: &str, arguments: &[&str]) {
        self.0.write(file, &self.run_with(&[&["fleet", "update"], arguments].concat(), "").succeeds().stdout);
    }

    fn apply(&self, hub: &Started, file: &str) -> String {
        self.run_as("operator", hub, &format!("fleet apply {file}")).succeeds().stderr
    }

    fn publish_at(&self, broker: &Started, topic: &str, payload: &str) {
        let line =
            format!("pub --durable --topic {topic} --identity clients/backend --broker {}", broker.broker.address);
        self.run_with(&line.split(' ').collect::<Vec<_>>(), payload).succeeds();
    }

    /// The attribute `n` of the next events of a durable subscription.
    fn consume(&self, broker: &Started, name: &str, count: usize) -> Vec<u64> {
        let lines = self.run_as("backend", broker, &format!("sub --durable {name} --count {count}")).succeeds().stdout;
        lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["n"].as_u64().unwrap()).collect()
    }
}

fn stop(started: Started) {
    started.broker.running.interrupt();
    started.broker.running.end().succeeds();
}

#[test]
fn any_hub_shows_a_site_also_after_its_own_hub_has_died() {
    let (office, [first, second], _) = two_hubs();
    office.run("fleet add north").succeeds();
    let north = office.start("sites/north");
    let listed = office.wait_for(&second, "north", |it| it["health"] == "healthy");
    assert_eq!((&listed["version"], &listed["last_event_seconds"]), (&json!(env!("CARGO_PKG_VERSION")), &Value::Null));

    let mut sensor = north.connect("device", Some(&office.read("sites/north/device.token"))).unwrap();
    publish(&mut sensor, "nort/reading");
    let status = office.run_as("operator", &second, "status --at north").succeeds().stdout;
    assert!(status.starts_with("north (") && status.contains("last topics: nort/reading"), "{status}");
    office.run_as("backend", &first, "status --at north").fails("admin");
    office.run_as("operator", &first, "status --at hub-2").fails("is not a site");
    let path = format!("/v1/fleet/north/status?token={}", office.read("clients/operator/token"));
    assert_eq!([&first, &second].map(|hub| hub.status_code(&path)), ["200", "503"]);
    publish(&mut sensor, "north/reading");
    office.wait_for(&second, "north", |it| it["last_event_seconds"].is_u64());

    let mut states =
        second.broker.subscriber(&["--topic", "$fleet/+/state", "--identity", &office.0.path("clients/backend")]);
    first.broker.running.signal("STOP");
    north.broker.running.kill();
    first.broker.running.kill();
    let state =
        until("the state", || serde_json::from_str::<Value>(&states.line()).unwrap(), |it| it["state"] != "online");
    assert_eq!([&state["name"], &state["state"], &state["health"]], ["north", "overdue", "healthy"]);
    office.run_as("operator", &second, "status --at north").fails("is overdue");
}

#[test]
fn nobody_but_a_hub_publishes_a_state_or_an_order() {
    let office = Office::with_local_hub();
    office.run("fleet add office --backend").succeeds();
    let [hub, leaf] = ["hubs/hub-1", "sites/office"].map(|directory| office.start(directory));
    office.wait_for(&hub, "office", |it| it["health"] == "healthy");
    for (client, broker) in [("operator", &hub), ("backend", &hub), ("backend", &leaf)] {
        office.0.write("forged", r#"{"topic.l1":"$fleet"}"#);
        office.run_as(client, broker, "pub forged").fails("only the hubs publish");
        office.run_as(client, broker, "pub --topic $fleet/a/state forged").fails("only the hubs publish");
    }
    office.sign("orders", &["office", "--balance"]);
    office.run_as("backend", &hub, "fleet apply orders").fails("admin");
    office.run_as("operator", &leaf, "fleet apply orders").fails("needs a hub");
    office.run_as("operator", &leaf, "status --at office").fails("connect to one");

    let other = Office::with_local_hub();
    other.run("fleet add office").succeeds();
    other.sign("orders", &["office", "--balance"]);
    office.run_as("operator", &hub, &format!("fleet apply {}", other.0.path("orders"))).fails("key of this network");
}

#[test]
fn an_absent_site_gets_its_latest_rights_and_hubs_on_its_return() {
    let (office, [first, second], addresses) = two_hubs();
    office.run("fleet add north").succeeds();
    let north = office.start("sites/north");
    office.wait_for(&second, "north", |it| it["health"] == "healthy");
    stop(north);

    office.run_with(&["fleet", "update", "north", "--publish", "FALSE"], "").fails("--force");
    office.run("fleet update south --balance").fails("no site named 'south'");
    office.sign("old", &["north", "--hubs", &addresses[0]]);
    office.sign("new", &["--all", "--hubs", &addresses[1], "--subscribe", "topic.l1 IN (:site, 'all')"]);
    assert!(office.apply(&second, "new").contains("applied 2 orders"));
    assert!(office.apply(&second, "old").contains("skipped 1"));
    office.wait_for(&first, "north", |it| it["has_pending_hubs"] == true);

    let target = office.listed(&first, "hub-2")["id"].clone();
    let north = office.start("sites/north");
    let has_moved = |it: &Value| it["state"] == "online" && it["hub"] == target && it["has_pending_hubs"] == false;
    let listed = office.wait_for(&first, "north", has_moved);
    assert_eq!(listed["invitation"]["subscribe"], "topic.l1 IN ('all', 'north')");
    assert_eq!(listed["invitation"]["publish"], "topic.l1 = 'north'");
    stop(north);
    stop(first);
    let _north = office.start("sites/north");
    office.wait_for(&second, "north", has_moved);
}

#[test]
fn a_power_cut_during_the_attempt_at_a_dead_list_leads_back_to_the_hub() {
    let office = Office::with_local_hub();
    office.run("fleet add north").succeeds();
    let [hub, mut north] = ["hubs/hub-1", "sites/north"].map(|directory| office.start(directory));
    office.sign("dead", &["north", "--hubs", &format!("127.0.0.1:{}", reserve_port().unwrap())]);
    office.apply(&hub, "dead");
    north.broker.running.wait_for_message("trying a new list of hubs");
    north.broker.running.kill();

    let north = office.start("sites/north");
    let listed = office.wait_for(&hub, "north", |it| it["health"] == "degraded");
    assert_eq!((&listed["problems"], &listed["has_pending_hubs"]), (&json!(["new_hubs_unreachable"]), &json!(true)));
    publish(&mut north.connect("device", Some(&office.read("sites/north/device.token"))).unwrap(), "north/reading");
    office.run(&format!("wait-uploaded --site sites/north --http {} --timeout 20s", north.http)).succeeds();

    office.sign("corrected", &["north", "--balance"]);
    office.apply(&hub, "corrected");
    office.wait_for(&hub, "north", |it| it["health"] == "healthy" && it["has_pending_hubs"] == false);
}

#[test]
fn a_hub_is_retired_only_after_its_hand_over_and_its_commands_arrive_once() {
    let (office, [first, second], _) = two_hubs();
    office.run("fleet add north").succeeds();
    let north = office.start("sites/north");
    office.run_as("backend", &north, "durable create commands topic.l2='command'").succeeds();
    office.wait_for(&second, "north", |it| it["health"] == "healthy");
    office.publish_at(&first, "north/command", r#"{"n":1}"#);
    assert_eq!(office.consume(&north, "commands", 1), [1]);
    stop(north);
    office.wait_for(&second, "north", |it| it["state"] == "asleep");
    office.publish_at(&first, "north/command", r#"{"n":2}"#);
    assert!(office.run_as("backend", &second, "fleet waiting north").succeeds().stdout.contains("north/command"));
    let traced = |topic| office.run_as("operator", &second, &format!("trace --topic {topic} 1")).succeeds().stdout;
    assert!(traced("north/command").contains("north is absent") && !traced("nort/command").contains("is absent"));

    office.run("fleet hand-over hubs/hub-1").fails("must be stopped");
    stop(first);
    office.wait_for(&second, "hub-1", |it| it["state"] == "asleep");
    office.run_as("operator", &second, "fleet retire hub-1").fails("holds durable events");
    let data = office.0.join("hubs/hub-1/data");
    fs::rename(data.join("log"), data.join("elsewhere")).unwrap();
    office.run("fleet hand-over hubs/hub-1").fails("has never run there");
    fs::rename(data.join("elsewhere"), data.join("log")).unwrap();
    office.run("fleet hand-over hubs/hub-1").succeeds();
    until("the retirement", || office.run_as("operator", &second, "fleet retire hub-1"), |it| it.code == Some(0));

    let north = office.start("sites/north");
    assert_eq!(office.consume(&north, "commands", 1), [2]);
    office.publish_at(&second, "north/command", r#"{"n":3}"#);
    assert_eq!(office.consume(&north, "commands", 1), [3]);
    assert_eq!(office.run_as("backend", &north, "durable show commands --json").succeeds().json()["gaps"], 0);
}

#[test]
fn a_crashed_hub_that_is_kept_as_a_leaf_continues_its_backlog() {
    let (office, [first, second], _) = two_hubs();
    office.run_as("backend", &first, "durable create readings topic.l2='reading'").succeeds();
    for n in 1..=2 {
        office.publish_at(&first, "a/reading", &format!(r#"{{"n":{n}}}"#));
    }
    assert_eq!(office.consume(&first, "readings", 1), [1]);
    first.broker.running.kill();
    office.wait_for(&second, "hub-1", |it| it["state"] == "overdue");
    office.publish_at(&second, "a/reading", r#"{"n":3}"#);
    office.run_as("operator", &second, "fleet retire hub-1").fails("has vanished");

    let settings = fs::read(office.0.join("hubs/hub-1/enroute.toml")).unwrap();
    office.run("fleet hand-over hubs/hub-1").fails("'readings', 1 waiting");
    assert_eq!(fs::read(office.0.join("hubs/hub-1/enroute.toml")).unwrap(), settings);
    office.run("fleet hand-over hubs/hub-1 --keep").succeeds();
    let kept = office.start("hubs/hub-1");
    office.publish_at(&second, "a/reading", r#"{"n":4}"#);
    assert_eq!(office.consume(&kept, "readings", 3), [2, 3, 4]);
}

#[test]
fn sites_are_spread_evenly_over_the_hubs_of_their_regions() {
    let office = Office::with_hubs("--region eu=a:1,b:1 --region us=c:1,d:1");
    office.run("fleet add e1 e2 e3 e4 e5 e6 --region eu").succeeds();
    office.run("fleet add u1 --region us").succeeds();
    office.run("fleet add-hub e:1 --region eu").succeeds();
    let first_hubs = |line: &str| {
        let lists = office.run(line).succeeds().stdout;
        let lists = lists.lines().map(|line| enroute_node::HubList::read(line.split(' ').next().unwrap()).unwrap().0);
        let mut hosts = Vec::from_iter(lists.map(|it| it.hubs[0].to_string().split('/').nth(2).unwrap().to_owned()));
        hosts.sort();
        hosts.concat()
    };
    assert_eq!(office.run("fleet remove-hub x:1").code, Some(2));
    assert!(office.run("fleet remove-hub d:1").succeeds().stderr.contains("'us' has one hub left"));
    assert_eq!(first_hubs("fleet update --all --balance"), "aabbcee");
    assert_eq!(first_hubs("fleet update e1 e2 e3 --region us"), "ccc");
    assert_eq!(first_hubs("fleet update --all --balance"), "abcccce");
    assert!(office.run("fleet remove-hub c:1").succeeds().stderr.contains("'us' has no hub left"));
    office.run("fleet update u1 --balance").fails("the region of u1 has no hub left");
}
