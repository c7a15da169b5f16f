//! Configuration by environment variables, with real processes.

use crate::manual::{blocks, page};
use crate::support::{Broker, Finished, Running, TempDir, enroute, run};
use std::io::{Read, Write};
use std::net::TcpStream;

fn start(variables: &[(&str, &str)], arguments: &[&str]) -> Running {
    let mut command = enroute(arguments);
    command.envs(variables.iter().map(|(name, value)| (format!("ENROUTE_RUN_{name}"), value)));
    Running::of(command).read_all()
}

fn check(variables: &[(&str, &str)]) -> Finished {
    start(variables, &["config", "check"]).end()
}

fn is_accepted(address: &str, token: &str) -> bool {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET /status HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\r\n").unwrap();
    let mut start = [0; 12];
    stream.read_exact(&mut start).unwrap();
    &start == b"HTTP/1.1 200"
}

#[test]
fn options_override_variables_which_override_the_file() {
    let scratch = TempDir::new("precedence");
    let file = scratch.write("enroute.toml", "name = 'file'\nlisten = ['127.0.0.1:0']");
    let variables = [("CONFIG", file.as_str()), ("NAME", "variable")];
    for (variables, arguments, name) in [
        (&variables[..1], &["run"][..], "file"),
        (&variables[..], &["run"][..], "variable"),
        (&variables[..], &["run", "--name", "option"][..], "option"),
    ] {
        let status = Broker::of(start(variables, arguments)).run(&["status"], "").succeeds();
        assert!(status.stdout.starts_with(&format!("{name} (")), "{}", status.stdout);
    }
}

#[test]
fn the_check_and_the_broker_refuse_the_same_variables() {
    for variable in [("LISEN", "127.0.0.1:0"), ("RETENTION_AGE", "7"), ("TOKEN_FILE", "/nonexistent")] {
        let checked = check(&[variable]).fails(&format!("ENROUTE_RUN_{}", variable.0));
        let started = start(&[variable, ("LISTEN", "127.0.0.1:0")], &["run"]).end();
        assert_eq!((started.code, started.stderr), (Some(1), checked.stderr));
    }
    assert_eq!(check(&[("MESH", "false")]).succeeds().stdout, "ENROUTE_RUN_MESH: ok\n");
    assert_eq!(check(&[]).code, Some(2));
    assert!(check(&[("CONFIG", "")]).stderr.contains("ENROUTE_RUN_CONFIG"));
    check(&[("GATEWAY_HTTP", "0.0.0.0:7480")]).fails("no users");
}

#[test]
fn a_reload_reads_the_token_file_again() {
    let scratch = TempDir::new("token-file");
    let file = scratch.write("token", "\u{feff}first\r\n");
    let variables = [("LISTEN", "127.0.0.1:0"), ("GATEWAY_HTTP", "127.0.0.1:0"), ("TOKEN_FILE", &file)];
    let mut broker = Broker::of(start(&variables, &["run"]));
    let address = broker.running.line().strip_prefix("gateway http://").unwrap().to_owned();
    let accepted = || ["first", "second"].map(|token| is_accepted(&address, token));
    assert_eq!(accepted(), [true, false]);
    scratch.write("token", "");
    broker.run(&["access", "reload"], "").fails("ENROUTE_RUN_TOKEN_FILE");
    assert_eq!(accepted(), [true, false]);
    scratch.write("token", "second");
    broker.run(&["access", "reload"], "").succeeds();
    assert_eq!(accepted(), [false, true]);
}

#[test]
fn invitations_pass_through_files() {
    let scratch = TempDir::new("invitation-files");
    let [key, data, client, for_broker, for_client] =
        ["key", "data", "client", "for-broker", "for-client"].map(|name| scratch.path(name));
    run(&["network", "init", "--network-key", &key], "").succeeds();
    for (directory, role, file) in [(&data, "core", &for_broker), (&client, "client", &for_client)] {
        let arguments = ["invite", "--network-key", &key, "--data-dir", directory, "--role", role, "--output", file];
        assert_eq!(run(&arguments, "").succeeds().stdout, "");
    }
    let variables = [
        ("LISTEN", "127.0.0.1:0"),
        ("DATA_DIR", &data),
        ("INVITATION_FILE", &for_broker),
        ("REQUIRE_CLIENT_INVITATION", "true"),
    ];
    let broker = Broker::of(start(&variables, &["run"]));
    broker.run(&["status"], "").fails("invitation");
    broker.run(&["status", "--identity", &client, "--invitation-file", &for_client], "").succeeds();

    // The library finds the invitation beside the key.
    let builder = enroute_client::Builder::new(enroute_client::parse_address(&broker.address).unwrap());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let connects = || runtime.block_on(builder.clone().identity(&client).unwrap().connect()).is_ok();
    assert!(!connects());
    std::fs::copy(&for_client, format!("{client}/identity.invitation")).unwrap();
    assert!(connects());
    assert!(builder.identity(scratch.path("none")).unwrap_err().to_string().contains("identity.key"));
}

#[test]
fn the_variables_in_the_manual_are_valid() {
    let page = page("reference/configuration.md");
    let [block] = blocks(&page, "dotenv")[..] else { panic!("expected one example") };
    let variables = block.lines().map(|line| line.strip_prefix("ENROUTE_RUN_").unwrap().split_once('=').unwrap());
    check(&variables.collect::<Vec<_>>()).succeeds();
}

#[test]
fn the_settings_of_a_site_need_a_leaf() {
    for setting in [("RETAINED", "wanted"), ("CLIENT_IDS", "site")] {
        start(&[setting], &["run", "--listen", "127.0.0.1:0"]).end().fails("only to a leaf");
        // The check only warns, because `--leaf` may be an option of `run`.
        assert!(check(&[setting]).succeeds().stderr.contains("only to a leaf"));
        assert!(!check(&[setting, ("LEAF", "127.0.0.1:1")]).succeeds().stderr.contains("only to a leaf"));
    }
}
