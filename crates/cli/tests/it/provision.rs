//! The commands that write the files of a fleet, and the brokers that run those files.

mod operation;

use crate::support::{Broker, DEADLINE, Finished, Running, TempDir, enroute, until};
use enroute_testkit::mqtt::{Client, Connect, Kind, Message};
use enroute_testkit::reserve_port;
use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

/// The operator's working directory.
struct Office(TempDir);

/// A running broker with the addresses of its gateway.
struct Started {
    broker: Broker,
    http: String,
    mqtt: String,
}

impl Office {
    fn with_hubs(addresses: &str) -> Office {
        let office = Office(TempDir::new("provision"));
        office.run(&format!("fleet init {addresses}")).succeeds();
        office
    }

    fn with_local_hub() -> Office {
        Office::with_hubs(&format!("127.0.0.1:{}", reserve_port().unwrap()))
    }

    fn run(&self, line: &str) -> Finished {
        self.run_with(&line.split(' ').collect::<Vec<_>>(), "")
    }

    fn run_with(&self, arguments: &[&str], input: &str) -> Finished {
        let mut command = enroute(arguments);
        command.current_dir(&*self.0);
        let mut running = Running::of(command).read_all();
        running.write(input);
        running.end()
    }

    /// Runs a command at a hub, as one of the generated clients.
    fn run_as(&self, client: &str, hub: &Started, line: &str) -> Finished {
        self.run(&format!("{line} --identity clients/{client} --broker {}", hub.broker.address))
    }

    /// Revokes and replaces the operator, and returns the messages of `network revoke`.
    fn replace_operator(&self, hub: &Started) -> String {
        let revoked = self.run("network revoke operator").succeeds();
        self.0.write("revocation", &revoked.stdout);
        fs::remove_dir_all(self.0.join("clients/operator")).unwrap();
        assert!(self.run("fleet replace-client operator").succeeds().stderr.contains("until you publish"));
        self.run_as("operator", hub, "pub revocation").succeeds();
        revoked.stderr
    }

    fn install_tokens(&self, hub: &Started) {
        self.0.write("hubs/hub-1/fleet-tokens.toml", &self.read("enroute-network/fleet-tokens.toml"));
        self.run_as("operator", hub, "access reload").succeeds();
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.join(file)).unwrap().trim().to_owned()
    }

    fn settings(&self, directory: &str) -> toml::Table {
        self.read(&format!("{directory}/enroute.toml")).parse().unwrap()
    }

    /// Starts a directory from another working directory.
    fn start(&self, directory: &str) -> Started {
        let config = self.0.path(&format!("{directory}/enroute.toml"));
        let mut broker = Broker::of(Running::start(&["run", "--config", &config]));
        let [http, mqtt] = [(); 2].map(|()| broker.running.line().split_once("://").unwrap().1.to_owned());
        Started { broker, http, mqtt }
    }

    fn wait_until_online(&self, hub: &Started, brokers: usize) {
        let list = || self.run(&format!("fleet list --identity clients/operator --broker {}", hub.broker.address));
        until("the sites", list, |listed| listed.stdout.matches("online").count() == brokers);
    }

    /// Every file and directory, with the contents of the files.
    fn snapshot(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        fn visit(directory: &Path, found: &mut BTreeMap<PathBuf, Vec<u8>>) {
            for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
                if path.is_dir() {
                    visit(&path, found);
                }
                found.insert(path.clone(), fs::read(path).unwrap_or_default());
            }
        }
        let mut found = BTreeMap::new();
        visit(&self.0, &mut found);
        found
    }
}

impl Started {
    fn connect(&self, client_id: &str, token: Option<&str>) -> std::io::Result<Client> {
        let mut client = Client::open(&self.mqtt, DEADLINE)?;
        client.connect(&Connect { login: token.map(|token| ("any", token)), ..Connect::new(client_id) })?;
        Ok(client)
    }

    fn accepts(&self, token: &str) -> bool {
        self.status_code(&format!("/v1/fleet?token={token}")) == "200"
    }

    fn status_code(&self, path: &str) -> String {
        self.get(path).0
    }

    /// Returns the status code, and the connection with the rest of the response.
    fn get(&self, path: &str) -> (String, TcpStream) {
        let (mut stream, mut line) = (TcpStream::connect(&self.http).unwrap(), [0; 12]);
        write!(stream, "GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n").unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream.read_exact(&mut line).unwrap();
        (String::from_utf8_lossy(&line[9..]).into_owned(), stream)
    }
}

fn publish(client: &mut Client, topic: &str) {
    client.send_message(&Message { qos: 1, id: 1, ..Message::new(topic, "1") }).unwrap();
    client.expect(Kind::PubAck).unwrap();
}

fn next_topic(client: &mut Client) -> String {
    client.expect(Kind::Publish).unwrap().message().unwrap().topic.to_owned()
}

#[test]
fn sites_are_confined_and_uninvited_clients_read_nothing() {
    let office = Office::with_local_hub();
    office.run("fleet add north").succeeds();
    fs::rename(office.0.join("sites/north"), office.0.join("moved")).unwrap();
    let peer = office.run("key --data-dir device/data --json").json()["peer"].as_str().unwrap().to_owned();
    office.run(&format!("fleet add south --peer {peer}")).succeeds();
    for file in fs::read_dir(office.0.join("sites/south")).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), office.0.join("device").join(file.file_name())).unwrap();
    }
    let [hub, north, south] = ["hubs/hub-1", "moved", "device"].map(|directory| office.start(directory));
    office.wait_until_online(&hub, 3);

    let tokens = ["clients/backend/token", "moved/device.token", "device/device.token"].map(|file| office.read(file));
    let (mut backend, mut spy) =
        (hub.connect("backend", Some(&tokens[0])).unwrap(), south.connect("spy", Some(&tokens[2])).unwrap());
    backend.subscribe("+/reading", 1).unwrap();
    spy.subscribe("#", 1).unwrap();
    let mut sensor = north.connect("sensor", Some(&tokens[1])).unwrap();
    publish(&mut sensor, "south/reading");
    publish(&mut sensor, "north/reading");
    assert_eq!(next_topic(&mut backend), "north/reading", "a forged topic stays at its site");
    publish(&mut backend, "north/command");
    publish(&mut backend, "south/command");
    assert_eq!(next_topic(&mut spy), "south/command");

    for started in [&hub, &north] {
        started.broker.run(&["sub", "TRUE", "--since", "start"], "").fails("refused the connection");
        assert!(started.connect("uninvited", None).is_err() && started.connect("spy", Some(&tokens[2])).is_err());
        for path in ["/v1/events?filter=TRUE", "/status", "/metrics", "/v1/fleet"] {
            assert_eq!(started.status_code(path), "401", "{path}");
        }
    }

    // A thief uses the key and the invitation of a site as those of a client.
    let settings: toml::Table = office.read("device/enroute.toml").parse().unwrap();
    let stolen = format!("--broker {} --identity device/data", hub.broker.address);
    let replay = format!("sub topic.l1='north' --since start --exit-when-caught-up {stolen}");
    office.run(&replay).fails("refused the connection");
    let invitation = settings["invitation"].as_str().unwrap();
    office.run(&format!("{replay} --invitation {invitation}")).fails("topic.l1 = 'south'");
    office.run(&format!("fleet list {stolen} --invitation {invitation}")).fails("admin");
    office.run(&format!("durable create jobs topic.l1='south' {stolen} --invitation {invitation}")).fails("own");
}

#[test]
fn the_files_are_private_and_pass_the_check_without_a_warning() {
    let office = Office::with_hubs("hub1.example.org:7440 [2001:db8::2]:7440");
    office.run_with(&["fleet", "add", "--from", "-"], "\u{feff}north\r\n\r\n# new\r\nZürich \r\n").succeeds();
    let rights = "topic.l1 IN (:site, 'line\nbreak')";
    office.run_with(&["fleet", "add", "lan", "--mqtt", "0.0.0.0:1883", "--subscribe", rights], "").succeeds();
    for directory in ["hubs/hub-1", "hubs/hub-2", "sites/north", "sites/Zürich", "sites/lan"] {
        assert_eq!(office.run(&format!("config check {directory}/enroute.toml")).succeeds().stderr, "");
    }
    let site: toml::Table = office.read("sites/lan/enroute.toml").parse().unwrap();
    assert_eq!(site["leaf"], vec!["hub1.example.org:7440", "[2001:db8::2]:7440"].into());
    assert_eq!(site["gateway"]["mqtt"].as_str(), Some("0.0.0.0:1883"));
    let invitation = enroute_node::read_invitation(site["invitation"].as_str().unwrap()).unwrap().0;
    assert_eq!(invitation.subscribe, Some(rights.replace(":site", "'lan'").parse().unwrap()));
    // The record of the invitations holds no secret.
    #[cfg(unix)]
    for path in office.snapshot().keys().filter(|path| !path.ends_with("invitations")) {
        let mode = std::os::unix::fs::MetadataExt::mode(&path.metadata().unwrap());
        assert_eq!(mode & 0o077, 0, "{}", path.display());
    }

    let hub = office.read("hubs/hub-1/enroute.toml").replace("require_client_invitation = true", "");
    office.0.write("hubs/hub-1/enroute.toml", hub.split("[[access.rule]]").next().unwrap());
    office.run("config check hubs/hub-1/enroute.toml").fails("require_client_invitation = true");
}

#[test]
fn a_refused_command_changes_nothing() {
    let office = Office::with_local_hub();
    let [peer, other] = [(); 2].map(|()| enroute_node::PeerId::random());
    office.run(&format!("fleet add north --peer {peer}")).succeeds();
    fs::create_dir(office.0.join("sites/taken")).unwrap();
    office.0.write("twins", &format!("a {other}\nb {other}"));
    office.0.write("empty", "# none\n");
    let before = office.snapshot();
    for (line, cause) in [
        ("fleet init hub:7440 --output elsewhere", "already has a fleet"),
        ("fleet init hub:7440 --network-key other", "hubs already exists"),
        ("fleet init hub:7440 HUB:7440 --network-key other --output elsewhere", "two hubs"),
        ("fleet init hub:7440 --network-key other --output empty", "cannot create"),
        ("fleet init a:1 b:2 --host hubs --network-key other --output elsewhere", "same port"),
        ("fleet init a:1 --region eu=b:1 --network-key other --output elsewhere", "a:1 has no region"),
        ("fleet init a:1 b:1 --region eu --network-key other --output elsewhere", "a region with its hubs"),
        ("fleet init --region eu=a:1,b --network-key other --output elsewhere", "in \"b\""),
        ("fleet init --region =a:1 --network-key other --output elsewhere", "1 to 63"),
        ("fleet init --region eu=a:1 --region us=A:1 --network-key other --output elsewhere", "two hubs"),
        ("fleet add-hub hub:1 --region eu/west", "1 to 63"),
        ("fleet add new --region eu", "no regions"),
        ("fleet add-hub hub:1 --host hubs", "same port"),
        ("fleet add-hub hub:1 --host hubs:1", "without a port"),
        ("fleet add-hub hub:1 --output empty", "cannot create"),
        ("fleet add-hub hub:1 --network-key other", "no fleet"),
        ("fleet replace-client operator --output elsewhere", "not revoked"),
        ("fleet add new --network-key other", "no fleet"),
        ("fleet add new North --output elsewhere", "already has a member named 'North'"),
        ("fleet add new hub-1", "already has a member"),
        ("fleet add new taken", "already exists"),
        ("fleet add new new", "twice"),
        ("fleet add --from twins", "same peer id"),
        ("fleet add --from empty", "no sites"),
        (&format!("fleet add new --peer {peer}"), "used in this network"),
        (&format!("fleet add a b --peer {other}"), "several names"),
        ("fleet add ../new", "not a valid name"),
        ("fleet add new --publish site=:other", "other"),
        ("fleet add new --output elsewhere --publish tags[]='a'", "cannot invite"),
    ] {
        let refused = office.run(line);
        assert!(refused.code != Some(0) && refused.stderr.contains(cause), "{line}: {refused:?}");
        assert!(office.snapshot() == before, "{line}");
    }
}

#[test]
fn a_fleet_with_regions_starts_without_its_first_hub() {
    let [a, b, c, d] = [(); 4].map(|()| format!("127.0.0.1:{}", reserve_port().unwrap()));
    let office = Office::with_hubs(&format!("--region eu={a},{b} --region us={c}"));
    office.run(&format!("fleet add-hub {d} --region us")).succeeds();
    office.run("fleet add van --region eu").succeeds();
    let [_b, _c, d, _van] = ["hubs/hub-2", "hubs/hub-3", "hubs/hub-4", "sites/van"].map(|it| office.start(it));
    office.wait_until_online(&d, 4);
    let status = office.run_as("operator", &d, "status --json").succeeds().json();
    let regions = status["extension"]["regions"].as_array().unwrap().iter();
    let sizes: Vec<_> =
        regions.map(|it| (it["name"].as_str().unwrap(), it["brokers"].as_array().unwrap().len())).collect();
    assert_eq!(sizes, [("eu", 1), ("us", 2)]);
}

#[test]
fn regions_decide_the_peers_of_a_hub_and_the_hubs_of_a_site() {
    let office = Office::with_hubs("--host hubs --region us.east=a:1,b:1 --region EU=c:1, --region eu=D:1");
    let notes = office.run("fleet add-hub e:1 --region Eu").succeeds().stderr;
    assert!(notes.contains("--balance") && !notes.contains("warning"), "{notes}");
    let notes = office.run("fleet add-hub f:1 --region ue").succeeds().stderr;
    assert!(notes.contains("only hub of the region 'ue'") && notes.contains("eu, ue, us.east"), "{notes}");
    for (hub, region, peers) in
        [(1, "us.east", vec!["b:1", "d:1"]), (4, "eu", vec!["c:1", "a:1"]), (5, "eu", vec!["d:1", "c:1", "b:1"])]
    {
        let settings = office.settings(&format!("hubs/hub-{hub}"));
        assert_eq!(settings["region"], region.into());
        assert_eq!(settings["peers"], peers.into());
    }
    assert_eq!(office.run("config check hubs/hub-1/enroute.toml").succeeds().stderr, "");
    assert!(office.run("fleet add near --region EU").succeeds().stderr.contains("instead of hubs:1"));
    assert!(!office.run("fleet add any").succeeds().stderr.contains("warning"));
    assert_eq!(office.settings("sites/near")["leaf"], vec!["c:1", "d:1", "e:1"].into());
    assert_eq!(office.settings("sites/any")["leaf"], vec!["hubs:1"].into());

    let before = office.snapshot();
    for line in ["fleet add new --region us", "fleet add-hub g:1"] {
        let refused = office.run(line);
        assert!(refused.code == Some(2) && refused.stderr.contains("eu, ue, us.east"), "{line}: {refused:?}");
    }
    assert!(office.snapshot() == before);

    let file = "enroute-network/fleet.toml";
    let original = office.read(file);
    office.0.write(file, &original.replacen(", \"f:1\"", "", 1));
    office.run("fleet add new --region eu").fails("only the region 'ue' lists f:1");
    office.0.write(file, &original.replace("[\"f:1\"]", "[\"A:1\"]"));
    office.run("fleet add new --region eu").fails("twice");
    office.0.write(file, &original.replace(", \"f:1\"", "").replace("\"f:1\"", "").replace("eu =", "EU ="));
    assert!(office.run("fleet add new --region ue").stderr.contains("are: eu, us.east"));
}

#[test]
fn only_the_option_gives_a_fleet_regions() {
    let office = Office::with_hubs("a:1 b:1 c:1 d:1");
    office.run("fleet add-hub e:1").succeeds();
    let fleet: toml::Table = office.read("enroute-network/fleet.toml").parse().unwrap();
    assert_eq!(fleet.keys().collect::<Vec<_>>(), ["hubs"]);
    let hub = office.settings("hubs/hub-5");
    assert_eq!(hub["peers"], vec!["a:1", "b:1", "c:1", "d:1"].into());
    assert!(!hub.contains_key("region"));

    office.run("fleet add-hub f:1 --region eu").succeeds();
    assert_eq!(office.settings("hubs/hub-6")["peers"], vec!["e:1", "d:1"].into());
    assert!(office.run("fleet add any").succeeds().stderr.contains("without --region"));
    assert_eq!(office.settings("sites/any")["leaf"].as_array().unwrap().len(), 6);
}

#[test]
fn a_revocation_frees_the_name_but_not_the_key() {
    let office = Office::with_local_hub();
    let peer = enroute_node::PeerId::random();
    office.run(&format!("fleet add north --peer {peer} --output first")).succeeds();
    office.run("network revoke north").succeeds();
    office.run(&format!("fleet add north --peer {peer}")).fails("used in this network");
    office.run("fleet add north").succeeds();
    assert!(!office.run("network renew north").succeeds().stderr.contains("skipping"));
}

#[test]
fn a_fleet_can_use_an_existing_network() {
    let office = Office(TempDir::new("provision"));
    let network = office.run("network init").succeeds().stdout;
    office.run("fleet init hub:7440").succeeds();
    let invitation = enroute_node::read_invitation(&office.read("clients/backend/identity.invitation")).unwrap().0;
    assert_eq!(network, format!("network {}\n", invitation.network));
}

#[test]
fn a_site_gets_the_sizes_of_its_device_or_those_of_a_server() {
    let office = Office::with_local_hub();
    assert!(office.run("fleet add small --memory 31MiB").stderr.contains("at least 32MiB"));
    office.run("fleet add small --memory 32MiB --disk 16MiB").succeeds();
    office.run("fleet add large").succeeds();
    office.run("config check sites/small/enroute.toml").succeeds();
    let [small, large] = ["small", "large"].map(|name| office.read(&format!("sites/{name}/enroute.toml")));
    assert!(small.contains("retention_size = \"10 MiB\"\n\nmemory_limit = \"32 MiB\"\n"), "{small}");
    assert!(large.contains("\"1 GiB\"") && large.contains("unattended = true") && !large.contains("memory_limit"));
}

#[test]
fn a_revocation_ends_the_token_and_its_connections_for_good() {
    let office = Office::with_local_hub();
    let [old, backend] = ["operator", "backend"].map(|name| office.read(&format!("clients/{name}/token")));
    let hub = office.start("hubs/hub-1");
    let (mut revoked, mut spared) = (hub.connect("a", Some(&old)).unwrap(), hub.connect("b", Some(&backend)).unwrap());
    let (code, mut stream) = hub.get(&format!("/v1/events?filter=n%3D1&token={old}"));
    assert_eq!(code, "200");

    assert!(office.replace_operator(&hub).contains("also ends the token"));
    revoked.wait_until_closed().unwrap();
    stream.read_to_end(&mut Vec::new()).unwrap();
    assert!(!hub.accepts(&old) && hub.connect("a", Some(&old)).is_err());
    office.install_tokens(&hub);
    publish(&mut spared, "north/command");
    let new = office.read("clients/operator/token");
    assert_eq!([&old, &new].map(|token| hub.accepts(token)), [false, true]);

    until("the stored revocation", || office.0.join("hubs/hub-1/data/revocations").exists(), |exists| *exists);
    hub.broker.running.kill();
    let hub = office.start("hubs/hub-1");
    assert_eq!([&old, &new].map(|token| hub.accepts(token)), [false, true]);
    office.0.write("hubs/hub-1/fleet-tokens.toml", "");
    office.run("config check hubs/hub-1/enroute.toml").fails("fleet-tokens.toml");
}

#[test]
fn a_hub_with_its_original_directory_learns_that_a_token_is_revoked() {
    let office = Office::with_hubs(&[(); 2].map(|()| format!("127.0.0.1:{}", reserve_port().unwrap())).join(" "));
    let (old, first) = (office.read("clients/operator/token"), office.start("hubs/hub-1"));
    office.replace_operator(&first);
    let second = office.start("hubs/hub-2");
    until("the refusal", || second.status_code(&format!("/status?token={old}")), |code| code == "401");
}

#[test]
fn a_fleet_of_release_0_1_4_gets_a_new_operator_and_a_new_hub() {
    let office = Office::with_local_hub();
    for directory in ["enroute-network", "hubs/hub-1"] {
        fs::remove_file(office.0.join(directory).join("fleet-tokens.toml")).unwrap();
    }
    let (old, first) = (office.read("clients/operator/token"), office.start("hubs/hub-1"));
    assert!(office.replace_operator(&first).contains("clients/operator/token, remains valid"));
    office.install_tokens(&first);

    let add = format!("fleet add-hub 127.0.0.1:{}", reserve_port().unwrap());
    let notes = office.run(&add).succeeds().stderr;
    assert!(notes.contains("to move existing sites") && notes.contains("every revocation"), "{notes}");
    assert!(office.run(&add).stderr.contains("two hubs"));
    assert_eq!(office.read("hubs/hub-2/data/revocations"), office.read("enroute-network/revocations"));
    let second = office.start("hubs/hub-2");
    office.wait_until_online(&second, 2);
    let tokens = [old, office.read("clients/operator/token"), office.read("clients/backend/token")];
    for hub in [&first, &second] {
        assert_eq!(tokens.each_ref().map(|token| hub.accepts(token)), [false, true, true]);
    }
}

#[test]
fn a_site_shows_its_status_and_its_retirement_reports_the_waiting_commands() {
    let office = Office::with_local_hub();
    office.run("fleet add north south").succeeds();
    let [hub, north] = ["hubs/hub-1", "sites/north"].map(|directory| office.start(directory));
    let list = || office.run_as("backend", &hub, "fleet list").succeeds().stdout;
    until("the site", list, |listed| listed.contains(" north ") && listed.contains("'north'"));
    let status = |site: &str| office.run(&format!("status --site sites/{site} --http {}", north.http));
    assert!(status("north").succeeds().stdout.starts_with("north ("));
    status("south").fails("token");
    office.run("status --site sites/north").fails("--http");
    office.run("status --site north").fails("a site's directory");
    north.broker.run(&["status"], "").fails("--site");

    north.broker.running.kill();
    until("its absence", list, |listed| listed.contains("overdue"));
    let mut backend = hub.connect("backend", Some(&office.read("clients/backend/token"))).unwrap();
    for topic in ["north/command", "south/command", "north/command"] {
        publish(&mut backend, topic);
    }
    office.run_as("backend", &hub, "fleet retire north").fails("admin");
    office.run_as("backend", &hub, "status").fails("admin");
    let report = office.run_as("operator", &hub, "fleet retire north").succeeds().stderr;
    assert!(report.contains("2 durable events were") && report.contains("north/command"), "{report}");
}

#[test]
fn a_site_waits_until_its_hub_has_stored_its_readings() {
    let office = Office::with_local_hub();
    office.run("fleet add north").succeeds();
    let north = office.start("sites/north");
    let mut sensor = north.connect("device", Some(&office.read("sites/north/device.token"))).unwrap();
    publish(&mut sensor, "north/reading");
    let wait =
        |timeout| office.run(&format!("wait-uploaded --site sites/north --http {} --timeout {timeout}", north.http));
    wait("10ms").fails("not connected to a hub");
    let hub = office.start("hubs/hub-1");
    wait("2m").succeeds();
    let synced = office.run(&format!("sync --site sites/north --http {}", north.http)).succeeds().stdout;
    assert_eq!(synced, "in sync: 0 events wait for a consumer\n");
    office.run_as("backend", &hub, "wait-uploaded").fails("core broker");
}
