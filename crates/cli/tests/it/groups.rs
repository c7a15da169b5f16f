//! Groups whose members are processes at several brokers.

use crate::support::{Broker, lines, until};
use std::collections::BTreeSet;

#[cfg(unix)]
#[test]
fn members_share_the_work_also_when_one_leaves() {
    let [left, right] = [(), ()].map(|()| Broker::start(&[]));
    let peers = ["--peer", left.plain_address(), "--peer", right.plain_address()];
    let here = Broker::start(&peers);
    let join = |broker: &Broker| broker.subscriber(&["n > 0", "--group", "jobs"]);
    until("both links are up", || here.status()["broker"]["links"].as_array().map(Vec::len), |links| *links == Some(2));
    let publish = |numbers| {
        here.run(&["pub"], lines(numbers)).succeeds();
    };
    // The nearest members take turns, so a member is sure to get events only while it is alone.
    let mut first = join(&left);
    publish(1..=50);
    let mut got: Vec<String> = vec![first.line()];
    let mut second = join(&right);
    publish(51..=100);
    first.interrupt();
    got.extend(first.end().stdout.lines().skip(1).map(str::to_owned));
    publish(101..=200);
    let status = right.run(&["status"], "").stdout;
    assert!(status.lines().any(|line| line.split_whitespace().take(2).eq(["jobs", "1"])), "{status}");
    while got.len() < 200 {
        got.push(second.line());
    }
    let all: BTreeSet<&str> = got.iter().map(String::as_str).collect();
    assert_eq!(all, lines(1..=200).lines().collect(), "each once, among both");
}
