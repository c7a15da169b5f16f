use super::*;
use crate::{Run, Scenario};

/// Imports a text, checks that the scenario passes, and returns it with its notes.
fn import(text: &str) -> (Scenario, String) {
    import_with(text.as_bytes(), &Import::default()).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn import_with(bytes: &[u8], import: &Import) -> Result<(Scenario, String), String> {
    let directory = enroute_testkit::TempDir::new("import");
    let path = directory.join("topology");
    std::fs::write(&path, bytes).expect("a file");
    let imported = import.read(&path);
    let Imported { toml, notes } = imported.map_err(|error| error.to_string())?;
    let mut scenario = Scenario::parse(&toml).unwrap_or_else(|error| panic!("{error}\n{toml}"));
    scenario.name.clear();
    let report = Run::new(scenario.clone(), 1).and_then(Run::run).unwrap_or_else(|error| panic!("{error}\n{toml}"));
    assert!(report.is_good(), "{report}");
    Ok((scenario, notes.join("\n")))
}

/// The links with their delays, such as `A-B 5000`.
fn links(scenario: &Scenario) -> Vec<String> {
    let line = |link: &crate::LinkPlan| format!("{} {}", link.ends.join("-"), link.delay_us.unwrap_or(0));
    let mut lines: Vec<String> = scenario.topology.links.iter().map(line).collect();
    lines.sort();
    lines
}

const GRAPHML: &str = r#"<?xml version="1.0" encoding="utf-8"?>
<graphml xmlns="http://graphml.graphdrawing.org/xmlns">
<key attr.name="label" for="node" id="d1"/><key attr.name="Latitude" for="node" id="d2"/>
<key attr.name="Longitude" for="node" id="d3"/><key attr.name="LinkLabel" for="edge" id="d4"/>
<graph edgedefault="undirected">
<node id="0"><data key="d1">New York</data><data key="d2">40.71</data><data key="d3">-74.0</data></node>
<node id="1"><data key="d1">London &amp; Co</data><data key="d2">51.5</data><data key="d3">-0.12</data></node>
<node id="2"><data key="d1">New York</data></node><node id="3"><data key="d1">alone</data></node>
<edge source="0" target="1"><data key="d4">10 Gbps</data></edge><edge source="0" target="1"/><edge source="1" target="0"/>
<edge source="1" target="2"/><edge source="2" target="2"/>
</graph></graphml>"#;

#[test]
fn the_topology_zoo_gives_names_distances_and_capacities() {
    let (scenario, notes) = import(GRAPHML);
    assert_eq!(scenario.topology.names, ["New York (0)", "London & Co", "New York (2)"]);
    // The distance is 5,570 km.
    assert_eq!(links(&scenario), ["London & Co-New York (2) 27297", "New York (0)-London & Co 27297"]);
    assert_eq!(scenario.topology.links[0].bandwidth, Some(1_250_000_000));
    for note in ["omitted 1 brokers", "1 pairs of brokers have parallel", "have no delay", "have no coordinates"] {
        assert!(notes.contains(note), "{note} in {notes}");
    }
}

#[test]
fn encodings_and_line_endings_do_not_matter() {
    let clean = import(GRAPHML).0;
    let marked = [b"\xef\xbb\xbf", GRAPHML.replace('\n', "\r\n").as_bytes()].concat();
    assert_eq!(import_with(&marked, &Import::default()).expect("a network").0, clean);
    let wide: Vec<u8> = format!("\u{feff}{GRAPHML}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(import_with(&wide, &Import::default()).expect("a network").0, clean);
    let latin = b"source;target;delay_ms\r\nZ\xfcrich;Gen\xe8ve;1,5\r\n";
    let (scenario, notes) = import_with(latin, &Import::default()).expect("a network");
    assert_eq!(links(&scenario), ["Genève-Zürich 1500"]);
    assert!(notes.contains("Latin-1"), "{notes}");
}

#[test]
fn country_codes_are_placed_at_their_capitals() {
    let (scenario, notes) = import("from,to\nDE,FR\nFR,ES\nES,X1\n");
    assert_eq!(links(&scenario), ["DE-FR 4267", "ES-FR 5196", "ES-X1 5196"]);
    assert!(notes.contains("capitals") && scenario.topology.places.len() == 3, "{notes}");
}

#[test]
fn lists_of_links_may_have_any_columns() {
    for text in [
        "source,target,delay_ms\nA B,C,2\nC,D,3\n",
        "id\tfrom\tto\tLatency (us)\n1\tA B\tC\t2000\n2\tC\tD\t3000\n",
        "\"A B\",\"C\",2\nC,D,3",
        "site A,site B,ms\nA B,C,2\nC,D,3",
        "node1;node2;distance_km\nA B;C;408,16\nC;D;612,24\n",
    ] {
        assert_eq!(links(&import(text).0), ["A B-C 2000", "C-D 3000"], "{text}");
    }
    assert_eq!(links(&import("# written by networkx\n1 2 {'weight': 3}\n2 3 {}\n").0), ["1-2 5000", "2-3 5000"]);
    let error = import_with(b"source,target\nA,B\nC,\n", &Import::default()).expect_err("no link");
    assert!(error.contains("line 3"), "{error}");
}

#[test]
fn rocketfuel_has_two_formats() {
    let (scenario, _) = import("Perth,+Australia1 Sydney,+Australia2 40\nSydney,+Australia2 Perth,+Australia1 40\n");
    assert_eq!(links(&scenario), ["Perth, Australia 1-Sydney, Australia 2 40000"]);
    let routers =
        "1 @Perth,+Australia bb (1) &1 -> <2> {-3} =a.example r0\n2 @Sydney,+Australia (1) -> <1> =b r1\n-3 =c r0\n";
    assert_eq!(links(&import(routers).0), ["Perth, Australia 1-Sydney, Australia 2 5000"]);
}

#[test]
fn sndlib_has_two_formats() {
    let native = "?SNDlib native format; type: network; version: 1.0\n# network x\nNODES (\n  Berlin ( 13.48 52.52 )\n  Hamburg ( 9.99 53.55 )\n)\n\
                  LINKS (\n  L1 ( Berlin Hamburg ) 0.00 0.00 0.00 0.00 ( 40.00 1.00 )\n)\n";
    let xml = r#"<network xmlns="http://sndlib.zib.de/network" version="1.0"><networkStructure>
        <nodes coordinatesType="geographical">
        <node id="Berlin"><coordinates><x>13.48</x><y>52.52</y></coordinates></node>
        <node id="Hamburg"><coordinates><x>9.99</x><y>53.55</y></coordinates></node></nodes>
        <links><link id="L1"><source>Berlin</source><target>Hamburg</target></link></links></networkStructure></network>"#;
    assert_eq!(links(&import(native).0), ["Berlin-Hamburg 1274"]);
    assert_eq!(links(&import(xml).0), ["Berlin-Hamburg 1274"]);
}

#[test]
fn networkx_writes_json_in_several_ways() {
    let nodes = r#"[{"id": 5, "name": "a", "lat": NaN}, {"id": 7, "name": "b \" NaN"}]"#;
    for links_of in [
        r#""links": [{"source": 5, "target": 7, "delay_ms": 2, "key": 0}]"#,
        r#""edges": [{"source": 0, "target": 1, "delay": 2}]"#,
        r#""adjacency": [[{"id": 7, "latency_us": 2000}], [{"id": 5, "latency_us": 2000}]]"#,
    ] {
        let (scenario, _) = import(&format!(r#"{{"directed": false, "graph": {{}}, "nodes": {nodes}, {links_of}}}"#));
        assert_eq!(links(&scenario), [r#"a-b " NaN 2000"#], "{links_of}");
    }
}

#[test]
fn invalid_files_are_refused_with_a_hint() {
    for (text, words) in [
        ("", "empty"),
        ("<html></html>", "<graphml>"),
        ("<graphml", "invalid XML"),
        ("{}", "nodes"),
        ("graph [\n node [\n", "GraphML"),
        ("digraph { a -> b }", "GraphML"),
        ("source,target\nA,A\n", "no links"),
        ("Networks as public sources ship them\nfor trying imports\n", "line 1"),
        ("\u{7f}ELF\0\0", "not text"),
        ("topology = { brokers = 3 }\n[[step]]\ndo = 'settle'\n", "already a scenario"),
    ] {
        let error = import_with(text.as_bytes(), &Import::default()).expect_err(text);
        assert!(error.contains(words), "{text}: {error}");
    }
}
