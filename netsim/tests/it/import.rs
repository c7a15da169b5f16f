//! Imports of spreadsheets and of `enroute status --json`.

use enroute_netsim::import::{Import, Imported};
use enroute_netsim::{LinkPlan, Run, Scenario};
use enroute_testkit::TempDir;

/// The statuses of the core broker berlin, its metered leaf ship, and the nested leaf till, in two regions.
const STATUSES: &str = include_str!("../../testdata/statuses.jsonl");

fn import(text: &str) -> Result<Imported, String> {
    let directory = TempDir::new("import");
    std::fs::write(directory.join("network"), text).expect("a file");
    Import::default().read(&directory.join("network")).map_err(|error| error.to_string())
}

/// Imports a text, and checks that the scenario is valid and contains these words.
fn scenario(text: &str, words: &[&str]) -> Scenario {
    let toml = import(text).unwrap_or_else(|error| panic!("{error}\n{text}")).toml;
    for words in words {
        assert!(toml.contains(words), "{words} in\n{toml}");
    }
    let scenario = Scenario::parse(&toml).unwrap_or_else(|error| panic!("{error}\n{toml}"));
    Run::new(scenario.clone(), 1).unwrap_or_else(|error| panic!("{error}\n{toml}"));
    scenario
}

#[test]
fn spreadsheets_describe_a_link_in_many_ways() {
    let ends: [String; 2] = ["x".into(), "y".into()];
    let link = [LinkPlan { delay_us: Some(12_500), bandwidth: Some(250_000), loss: Some(0.001), ..ends.into() }];
    for text in [
        "Site A,Site B,Latency (ms),Bandwidth (Mbit/s),Loss (%)\nx,y,12.5,2,0.1",
        "from,to,rtt_ms,downlink_kbps,uplink_kbps,loss\nx,y,25,16000,2000,0.001",
        "from,to,Delay in milliseconds,Capacity [kB/s],Packet loss rate\nx,y,12.5,250,0.1 %",
        "sep=;\r\nOur WAN;;\r\n;;\r\n#;From;To;Delays;kBit/s;Loss %\r\n1;x;y;12,5;2.000;0,1\r\n;;;;;\r\n",
        "\tfrom\tto\tdelay/s\tspeed\tloss_pct\tTraffic (Mbps)\n0\tx\ty\t0.0125\t2 Mbps\t0.1\t1",
        "Office,Partner,Ping,Bandwidth,Loss\nx,y,25 ms,\"2,000 kbit/s\",0.1%",
        "from,to,max_delay_ms,delay_ms,Avg load (Mbps),Peak (Mbit/s),bandwidth_mbps,loss\nx,y,300,12.5,1,1,2,0.001",
        "local,remote,from,to,Latency (ms) EU-US,MBps,loss\np,q,x,y,12.5,0.25,0.001",
        "from,to,Delay A to B,Delay B to A,Mbps,loss\nx,y,3,12.5,2,0.001",
        "from,to,delay_us,Mbps,loss\nx,y,12500,50,0\ny,x,9000,2,0.001",
    ] {
        assert_eq!(scenario(text, &["compression = \"auto\"", "keep_alive_ms = 1000"]).topology.links, link, "{text}");
    }
}

#[test]
fn nothing_is_dropped_or_guessed_silently() {
    for (text, note) in [
        (
            "from,to,ms,Provider,Jitter (ms),km\nx,y,1,Acme,2,3,4",
            r#"not used: "Provider", "Jitter (ms)", "column 7", "km""#,
        ),
        ("from,to,Mbps\nx,y,50\ny,x,2", "the slower values: x - y"),
        ("from,to,up_kbps,down_kbps\nx,y,1,2", r#"the worst of "up_kbps", "down_kbps""#),
        ("from,to,bandwidth\nx,y,50", "--unit"),
        ("from,to,bandwidth\nx,y,100\ny,z,1000000000", r#"ignored "bandwidth" of 1 links"#),
        ("from,to,max_delay_ms,delay_ms\nx,y,300,5", r#"not used: "max_delay_ms""#),
        ("from,to,delay\nx,y,\"1,250\"", "is read as 1.25"),
        ("from,to,loss\nx,y,2", "read as percent"),
        ("from,to,loss %\nx,y,90\ny,z,high", r#""90" (x - y), "high" (y - z)"#),
        ("from;to;kbps\nx;y;2.000", "ambiguous"),
        ("from,to\nNew York,x\nnewyork,x", r#""New York" and "newyork" differ only in case or spaces"#),
        ("a,b,5\nb,c,6", "3 brokers, 2 links"),
    ] {
        scenario(text, &[note]);
    }
}

#[test]
fn other_tables_are_refused() {
    for (text, words) in [
        ("site,x,y,z\nx,0,25,30\ny,25,0,9\nz,30,9,0", "matrix"),
        (",a,b\na,-,25 ms\nb,25 ms,-", "matrix"),
        ("name,lat,lon\nBerlin,52.5,13.4", "--places"),
        ("Berlin,52.5,13.4\nParis,48.9,2.4", "second column"),
        ("site,latency\nBerlin,25\nParis,30", "second column"),
        ("site,users\nBerlin,25\nParis,30", "second column"),
        ("# links\nfrom,to\n\nx,y\n\nz,\n", "line 6"),
        ("from,to\nx,\"y\ny,z\n", "never closed"),
        (",,\n", "empty"),
        (&format!("{STATUSES}{{}}"), "JSON value 4"),
        (&STATUSES[..500], "invalid JSON"),
    ] {
        let error = import(text).expect_err(text);
        assert!(error.contains(words), "{text}: {error}");
    }
}

fn uplinks(scenario: &Scenario) -> Vec<String> {
    scenario.leaf_plans.iter().map(|leaf| format!("{}: {}", leaf.name, leaf.uplinks.join(" "))).collect()
}

#[test]
fn one_status_gives_the_whole_core_with_its_regions_and_leaves() {
    let words = [
        "8 brokers, 9 links",
        r#"["paris", "berlin"], delay_us = 1905"#,
        r#"["paris", "oregon"], delay_us = 500"#,
        r#"regions."us" = ["ohio", "oregon"]"#,
        "broker = \"ship\"\nmetered = true",
        "keep_alive_ms = 1000",
    ];
    let imported = scenario(STATUSES.lines().next().expect("a status"), &words);
    assert_eq!(imported.topology.names, ["berlin", "ohio", "oregon", "paris", "rome"]);
    assert_eq!(uplinks(&imported), ["ship: berlin", "shop: ohio", "till: ohio"]);
}

#[test]
fn the_statuses_of_leaves_add_their_parents() {
    let imported = scenario(STATUSES, &[]);
    assert_eq!(uplinks(&imported), ["ship: berlin paris", "shop: ohio", "till: shop"]);
    assert_eq!(scenario(&format!("[{}]", Vec::from_iter(STATUSES.lines().rev()).join(",")), &[]), imported);
    let report = Run::new(imported, 1).and_then(Run::run).expect("a report");
    assert!(report.is_good() && report.total.received > 0 && report.links.len() == 10, "{report}");
    let alone = STATUSES.lines().nth(1).expect("a status");
    scenario(alone, &["only its path", "compression = \"on\"", "keep_alive_ms = 60000"]);
}
