//! Logging to a blocked or closed standard error.

use crate::support::{Broker, Running, enroute};

/// Starts a broker whose log is not read yet.
fn unread(more: &[&str]) -> Broker {
    let mut running = Running::start_unread(&[&["run", "--listen", "/ip4/127.0.0.1/tcp/0"], more].concat());
    running.read_output();
    Broker::of(running)
}

/// Publishes one event from each of `clients` processes, and checks that a subscriber receives them all.
fn serve(broker: &Broker, clients: u64) {
    let subscriber = broker.subscriber(&["n = 1", "--count", &clients.to_string()]);
    for _ in 0..clients {
        broker.run(&["pub"], "{\"n\":1}\n").succeeds();
    }
    subscriber.end().succeeds();
}

#[test]
fn broker_survives_a_closed_log() {
    let mut broker = unread(&[]);
    broker.running.close_messages();
    serve(&broker, 5);
}

#[test]
fn broker_survives_a_blocked_log_and_reports_dropped_lines() {
    let mut broker = unread(&["-vvv"]);
    // Each handshake logs about 90 kB. Fifty are four times the capacity of a pipe plus the program's own queue.
    serve(&broker, 50);
    broker.running.read_messages();
    broker.running.wait_for_message("log messages were dropped");
    serve(&broker, 1);
}

#[test]
fn log_flags_override_the_environment() {
    let broker = Broker::start(&[]);
    let log = |arguments: &[&str], variable: &str| {
        let mut command = enroute(&[&["status", "--broker", &broker.address], arguments].concat());
        let output = command.env("ENROUTE_LOG", variable).output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    assert_eq!(log(&[], "error"), (Some(0), String::new()));
    let (code, debug) = log(&["-vv"], "error");
    assert_eq!(code, Some(0), "{debug}");
    assert!(!debug.contains("TRACE"), "{debug}");
    let (code, trace) = log(&["-vvv"], "error");
    assert!(code == Some(0) && trace.contains("TRACE"), "{trace}");
    assert!(log(&[], "trace").1.contains("TRACE"));
    let (code, wrong) = log(&[], "enroute=loud");
    assert!(code == Some(2) && wrong.contains("ENROUTE_LOG"), "{wrong}");
}
