//! `enroute fleet init` and `enroute fleet add`, and the brokers that run their files.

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

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.join(file)).unwrap().trim().to_owned()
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

    fn status_code(&self, path: &str) -> String {
        let (mut stream, mut line) = (TcpStream::connect(&self.http).unwrap(), [0; 12]);
        write!(stream, "GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n").unwrap();
        stream.read_exact(&mut line).unwrap();
        String::from_utf8_lossy(&line[9..]).into_owned()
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
    let warnings = office.run("config check hubs/hub-1/enroute.toml").succeeds().stderr;
    assert!(warnings.contains("any client") && warnings.contains("require_client_invitation"), "{warnings}");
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
fn a_revocation_frees_the_name_but_not_the_key() {
    let office = Office::with_local_hub();
    let peer = enroute_node::PeerId::random();
    office.run(&format!("fleet add north --peer {peer} --output first")).succeeds();
    office.run("network revoke north").succeeds();
    office.run(&format!("fleet add north --peer {peer}")).fails("used in this network");
    office.run("fleet add north").succeeds();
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
