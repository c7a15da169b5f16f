//! A program that embeds a node may also start child processes. Until a child has loaded its program, it holds a copy
//! of every descriptor of its parent.

#![cfg(target_os = "linux")]

use enroute::node::DataDir;
use enroute_testkit::{TempDir, reserve_port};
use enroute_transport::check_port_is_free;
use std::process::Command;
use std::thread;

const CHILDREN: usize = 200;

/// Repeats an action for as long as another thread starts child processes.
fn repeat_while_spawning(action: impl Fn()) {
    let spawner = thread::spawn(|| (0..CHILDREN).all(|_| Command::new("true").status().unwrap().success()));
    while !spawner.is_finished() {
        action();
    }
    assert!(spawner.join().unwrap());
}

#[test]
fn a_child_does_not_keep_a_data_directory_locked() {
    let directory = TempDir::new("children");
    repeat_while_spawning(|| drop(DataDir::open(&*directory).unwrap()));
}

#[test]
fn a_child_does_not_keep_a_checked_port_in_use() {
    let address = format!("/ip4/127.0.0.1/tcp/{}", reserve_port().unwrap()).parse().unwrap();
    repeat_while_spawning(|| check_port_is_free(&address).unwrap());
}
