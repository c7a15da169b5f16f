//! `enroute config import`, `enroute config password` and `enroute status --devices`.

use crate::support::{Broker, DEADLINE, Finished, Running, TempDir, run};
use enroute_testkit::mqtt::{Client, Connect, Kind};

fn import(scratch: &TempDir, configuration: &str) -> Finished {
    scratch.write("passwords", "");
    scratch.write("acl", "pattern a/%c");
    run(&["config", "import", &scratch.write("mosquitto.conf", configuration)], "")
}

/// Describes each listener by its address and the names of its other settings. A setting that is false is left out.
fn listeners(text: &str) -> Vec<String> {
    let table: toml::Table = text.parse().unwrap();
    let gateway = table["gateway"].as_table().unwrap();
    let describe = |listener: &toml::Value| {
        let shared = gateway.iter().filter(|(name, _)| name.ends_with("_file"));
        let settings = listener.as_table().unwrap().iter().chain(shared);
        let set = settings.filter(|(name, value)| *name != "address" && value.as_bool() != Some(false));
        let mut words: Vec<&str> = set.map(|(name, _)| name.as_str()).collect();
        words.sort_unstable();
        words.insert(0, listener["address"].as_str().unwrap());
        words.join(" ")
    };
    gateway["listeners"].as_array().unwrap().iter().map(describe).collect()
}

/// Connects with MQTT 3.1.1, and returns the connection and the return code.
fn connect(address: &str, password: &str) -> (Client, u8) {
    let mut client = Client::open(address, DEADLINE).unwrap();
    client.send_connect(&Connect { login: Some(("ann", password)), ..Connect::new("pump") }).unwrap();
    let code = client.expect(Kind::ConnAck).unwrap().body[1];
    (client, code)
}

#[test]
fn the_table_of_configurations_holds() {
    let scratch = TempDir::new("import");
    for case in include_str!("../../testdata/mosquitto.txt").lines().filter(|line| !line.starts_with('#')) {
        let [input, expected, message] = case.split('|').map(str::trim).collect::<Vec<_>>()[..] else {
            panic!("{case}")
        };
        let result = import(&scratch, &format!("\u{feff}{}", input.replace("; ", "\r\n")));
        assert!(result.stderr.contains(message), "{case}: {result:?}");
        assert!(!format!("{result:?}").contains("hunter2"), "{case}: {result:?}");
        match expected {
            "error" => assert_eq!((result.code, result.stdout.as_str()), (Some(1), ""), "{case}"),
            _ => assert_eq!(listeners(&result.succeeds().stdout).join("; "), expected, "{case}"),
        }
    }
}

#[test]
fn included_files_are_read_in_order_and_each_starts_without_a_listener() {
    let scratch = TempDir::new("include");
    std::fs::create_dir(scratch.path("conf.d")).unwrap();
    scratch.write("conf.d/a.conf", "allow_anonymous true\nlistener 1884 127.0.0.1\nmax_inflight_messages 5");
    scratch.write("conf.d/d.conf", "max_queued_messages 10");
    scratch.write("conf.d/B.conf", "allow_anonymous false\nprotocol websockets\npersistent_client_expiration 2m");
    scratch.write("conf.d/c.conf.disabled", "allow_anonymous true");
    let result = import(&scratch, "listener 1883 127.0.0.1\ninclude_dir conf.d\nmax_connections 5").succeeds();
    assert_eq!(listeners(&result.stdout), ["127.0.0.1:1883 max_connections", "127.0.0.1:1884"]);
    assert!(result.stderr.contains("B.conf:2: protocol"), "{result:?}");
    assert!(
        result.stdout.contains("max_inflight = 5\nmax_queued_messages = 15\nmax_session_expiry = \"60d\"\n"),
        "{result:?}"
    );
}

#[test]
fn an_imported_broker_admits_only_its_users_and_lists_them() {
    let scratch = TempDir::new("imported");
    scratch.write("users", &run(&["config", "password", "ann"], "secret\r\n").succeeds().stdout);
    let text = import(&scratch, "listener 1883 127.0.0.1\npassword_file users\nacl_file acl").succeeds().stdout;
    let file = scratch.write("enroute.toml", &text.replace(":1883", ":0"));
    assert_eq!(run(&["config", "check", &file], "").succeeds().stderr, "");
    let mut broker = Broker::of(Running::start(&["run", "--config", &file, "--listen", "127.0.0.1:0"]));
    let address = broker.running.line().strip_prefix("gateway mqtt://").unwrap().to_owned();
    let (pump, code) = connect(&address, "secret");
    assert_eq!((code, connect(&address, "wrong").1), (0, 5));
    broker.run(&["sub", "TRUE"], "").fails("local programs");
    broker.run(&["pub"], "{}").fails("local programs");

    let own = pump.socket().local_addr().unwrap().to_string();
    for command in [&["status"][..], &["status", "--devices", "ann"]] {
        let text = broker.run(command, "").succeeds().stdout;
        assert!(text.lines().any(|line| line.split_whitespace().take(3).eq(["pump", "ann", &own])), "{text}");
    }
    assert_eq!(broker.run(&["status", "--json", "--devices"], "").json()["connection"]["version"], "3.1.1");
    assert_eq!(broker.run(&["status", "--devices", "valve"], "").succeeds().stdout, "");
}

#[cfg(target_os = "linux")]
#[test]
fn a_password_is_appended_on_a_line_of_its_own() {
    let scratch = TempDir::new("append");
    let (file, password) = (scratch.write("users", "# no line break"), scratch.write("password", "secret"));
    for name in ["ann", "bob"] {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_enroute"));
        command.args(["config", "password", name]).stdin(std::fs::File::open(&password).unwrap());
        assert!(command.stdout(std::fs::File::options().append(true).open(&file).unwrap()).status().unwrap().success());
    }
    let text = std::fs::read_to_string(file).unwrap();
    assert_eq!(text.lines().map(|line| &line[..3]).collect::<Vec<_>>(), ["# n", "ann", "bob"]);
}
