use super::super::{Configuration, EXAMPLE, combine, parse};
use super::*;
use std::collections::BTreeSet;

/// Parses `NAME=VALUE` pairs whose names lack the prefix.
fn environment(variables: &[&str]) -> Environment {
    let pairs = variables.iter().map(|variable| variable.split_once('=').unwrap());
    Environment::new(pairs.map(|(name, value)| (format!("{PREFIX}{name}").into(), value.into())))
}

fn load(file: &str, variables: &[&str]) -> Result<Configuration, String> {
    let loaded = combine(Some(Path::new("broker.toml")), file, &environment(variables));
    loaded.map(|(configuration, _)| configuration).map_err(|failure| failure.text())
}

/// Finds the settings below a path without the schema: the parser lists them when it meets an unknown name.
fn settings_of_parser(path: &str) -> Vec<String> {
    let error = match path {
        // The parser of a whole file suggests only one name.
        "" => {
            let of_node = toml::from_str::<enroute_node::NodeConfig>("unknown = 0").unwrap_err();
            let of_settings = toml::from_str::<Settings>("unknown = 0").unwrap_err();
            format!("{of_node}{}", of_settings.message().split_once("expected").unwrap().1)
        }
        _ => parse(&format!("{path}unknown = 0")).err().unwrap(),
    };
    let Some((_, names)) = error.split_once("unknown field `unknown`, expected") else {
        return vec![path.trim_end_matches('.').to_owned()];
    };
    names.split('`').skip(1).step_by(2).flat_map(|name| settings_of_parser(&format!("{path}{name}."))).collect()
}

/// The longest value that the example file shows for a setting, in a comment or not.
fn example_value(path: &str) -> Option<Value> {
    let start = format!("{} = ", path.rsplit('.').next()?);
    let values = EXAMPLE.lines().filter_map(|line| line.trim_start_matches(['#', ' ']).strip_prefix(&start));
    let tables = EXAMPLE.contains(&format!("[[{path}]]")).then_some("[]");
    // A list of tables can have the name of another table's setting.
    tables.or_else(|| values.max_by_key(|value| value.len()))?.parse().ok()
}

/// Writes a value as people write it in a variable: without quotes or brackets.
fn as_variable(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) if !items.is_empty() => items.iter().map(as_variable).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

#[test]
fn a_misspelt_or_misplaced_setting_gets_one_suggestion() {
    for (file, expected) in [
        ("peer = []", "`peer`; did you mean `peers`?"),
        ("data-dir = 'a'", "`data-dir`; did you mean `data_dir`?"),
        ("acess_file = 'a'", "`acess_file`; did you mean `access_file`?"),
        ("[gatway]", "`gatway`; did you mean `gateway`?"),
        ("[gateway]\nhtp = 1", "`htp`; did you mean `http`?"),
        ("http = 1", "`http`; it belongs in the table [gateway]"),
        ("[gateway]\nmesh = true", "`mesh`; it belongs at the top of the file, before the first table"),
        ("[[access.rule]]\npublsh = 'a'", "`publsh`; did you mean `publish`?"),
        ("colour = 1", "`colour`"),
    ] {
        let error = load(file, &[]).unwrap_err();
        assert!(error.contains(&format!("unknown field {expected}\n")), "{error}");
    }
}

#[test]
fn every_setting_has_a_variable() {
    let paths: BTreeSet<String> = [
        "",
        "gateway.",
        "access.",
        "access_file.",
        "data_dir_relative_to.",
        "replicas.",
        "replica_listen.",
        "replica_http.",
        "replica_election_timeout.",
    ]
    .into_iter()
    .flat_map(settings_of_parser)
    .collect();
    assert!(paths.contains("gateway.limits.sys_interval") && paths.contains("retention_size"), "{paths:?}");
    for path in &paths {
        let value = example_value(path).unwrap_or_else(|| panic!("the example file has no value for {path}"));
        let variable = format!("{}={}", path.replace('.', "_").to_ascii_uppercase(), as_variable(&value));
        let merged = merge(&Table::new(), &environment(&[&variable]).overrides().unwrap());
        assert_eq!(merged, format!("{path} = {value}").parse::<Table>().unwrap(), "{variable}");
    }
}

#[test]
fn variables_mean_the_same_as_lines_of_the_file() {
    let views = "[[gateway.views]]\ntopic = 'late'\nfilter = 'n IN (1, 2)'";
    let cases: &[(&str, &[&str], &str)] = &[
        ("", &["NAME=007", "MESH=False", "MERGE=1"], "name = '007'\nmesh = false\nmerge = true"),
        ("", &["NAME=\"a, b\"\r", "GATEWAY_HTTP=7480"], "name = 'a, b'\ngateway.http = '7480'"),
        ("", &["LISTEN=[::]:7440, 0.0.0.0:7440,"], "listen = ['[::]:7440', '0.0.0.0:7440']"),
        ("", &["PEERS=['a:1', \"b:2\"]"], "peers = ['a:1', 'b:2']"),
        ("", &["PEERS='a:1' \"b:2\""], "peers = ['a:1', 'b:2']"),
        ("", &["GATEWAY_HOSTS=[a, b]"], "gateway.hosts = ['a', 'b']"),
        ("", &["KEPT_BYTES=1024", "MERGE_FALSE_INTEREST=1"], "kept_bytes = '1 KiB'\nmerge_false_interest = 1.0"),
        ("", &["GATEWAY_VIEWS=[{ topic = 'late', filter = 'n IN (1, 2)' }]"], views),
        ("", &[r#"GATEWAY_VIEWS={"topic": "late", "filter": "n IN (1, 2)"}"#], views),
        ("", &[&format!("GATEWAY_VIEWS={views}")], views),
        ("", &["ACCESS_RULE=[{ name = 'all', who = ['*'] }]"], "[[access.rule]]\nname = 'all'\nwho = ['*']"),
        ("name = 'a'\nmesh = false", &["NAME=b"], "name = 'b'\nmesh = false"),
        ("peers = ['a:1']", &["PEERS="], ""),
        ("peers = ['a:1']", &["LEAF=b:2"], "leaf = ['b:2']"),
        ("peers = ['a:1']", &["LEAF="], "peers = ['a:1']"),
        ("retention_size = 1", &["RETENTION_SIZE=1GiB"], "retention_size = '1 GiB'"),
        ("keep_alive = '2s'", &["KEEP_ALIVE=500ms"], "keep_alive = '500ms'"),
        ("min_links = 9", &["MAX_LINKS=10"], "min_links = 9\nmax_links = 10"),
        ("keep_alive = '5s'", &["LINK_PROFILE=metered"], "keep_alive = '5s'\nlink_profile = 'metered'"),
        (
            "[gateway.limits]\nmax_inflight = 1",
            &["GATEWAY_MQTT=1883", "GATEWAY_LIMITS_RECEIVE_MAXIMUM=2"],
            "[gateway]\nmqtt = '1883'\nlimits = { max_inflight = 1, receive_maximum = 2 }",
        ),
    ];
    for (file, variables, equivalent) in cases {
        let [merged, expected] = [load(file, variables), load(equivalent, &[])].map(Result::unwrap);
        assert_eq!(format!("{merged:?}"), format!("{expected:?}"), "{variables:?}");
    }
}

#[test]
fn a_token_adds_a_user_to_the_others() {
    let user = |name, token| {
        format!("[[gateway.users]]\nname = '{name}'\ntoken = '{}'\n", enroute_gateway::TokenHash::of(token))
    };
    let expected = load(&(user("ann", "a") + &user("default", "b")), &[]).unwrap();
    let users = format!("GATEWAY_USERS={}", user("ann", "a"));
    for merged in [load(&user("ann", "a"), &["TOKEN=b"]), load(&user("bob", "c"), &["TOKEN=b", &users])] {
        assert_eq!(format!("{:?}", merged.unwrap()), format!("{expected:?}"));
    }
}

#[test]
fn errors_name_the_variables_that_cause_them_and_no_secret() {
    let cases: &[(&[&str], &str)] = &[
        (&["PEER=a:1"], "ENROUTE_RUN_PEER is not a setting\n  hint: did you mean ENROUTE_RUN_PEERS?"),
        (&["HTTP=7480"], "did you mean ENROUTE_RUN_GATEWAY_HTTP?"),
        (&["mesh=true"], "did you mean ENROUTE_RUN_MESH?"),
        (&["PORT=7440"], "ENROUTE_RUN_PORT is not a setting"),
        (&["=1"], "ENROUTE_RUN_ is not a setting"),
        (&["MESH=maybe"], "ENROUTE_RUN_MESH is not valid: expected true or false"),
        (&["MIN_LINKS=2.5"], "ENROUTE_RUN_MIN_LINKS is not valid: expected a whole number"),
        (&["INVITATION="], "ENROUTE_RUN_INVITATION is not valid: it is empty"),
        (&["ACCESS_RULE="], "ENROUTE_RUN_ACCESS_RULE is not valid: it is empty"),
        (&["ALLOW=,"], "ENROUTE_RUN_ALLOW is not valid: it is empty"),
        (&["ACCESS_RULE=[,]"], "ENROUTE_RUN_ACCESS_RULE is not valid: it is empty"),
        (&["GATEWAY_USERS= , "], "ENROUTE_RUN_GATEWAY_USERS is not valid: it is empty"),
        (&["INVITATION_FILE="], "ENROUTE_RUN_INVITATION_FILE is not valid: it is empty"),
        (&["INVITATION=hunter2"], "in ENROUTE_RUN_INVITATION\n"),
        (&["INVITATION_FILE=/nonexistent"], "ENROUTE_RUN_INVITATION_FILE names this file"),
        (&["PEERS=a:1,b"], "in ENROUTE_RUN_PEERS\n"),
        (&["KEEP_ALIVE=500"], "has no unit"),
        (&["FULL_LINK=explode"], "expected `drop` or `block`"),
        (&["MIN_LINKS=5", "MAX_LINKS=4"], "in ENROUTE_RUN_MAX_LINKS and ENROUTE_RUN_MIN_LINKS\n"),
        (&["PEERS=a:1", "LEAF=b:2"], "in ENROUTE_RUN_LEAF and ENROUTE_RUN_PEERS\n"),
        (&["LOG_DAYS=1"], "ENROUTE_RUN_LOG_DAYS is now called ENROUTE_RUN_HISTORY_AGE"),
        (&["KEEP_ALIVE_MS=500"], "is now called ENROUTE_RUN_KEEP_ALIVE\n"),
        (&["GATEWAY_LIMITS_MAX_INFLIGHT=0", "GATEWAY_LIMITS_RECEIVE_MAXIMUM=0"], "_MAX_INFLIGHT\n"),
        (&["GATEWAY_KEY=-----BEGIN\nhunter2"], "several lines"),
        (&["GATEWAY_USERS=ann:hunter2"], "in ENROUTE_RUN_GATEWAY_USERS\n"),
        (&["GATEWAY_USERS=[{ name = 'ann', token = 'hunter2' }]"], "expected the token's hash"),
        (&["GATEWAY_USERS=[{ token = hunter2"], "an array in TOML or JSON"),
        (&["TOKEN=hunter2 x"], "one word"),
        (&["TOKEN=sha256:hunter2"], "the token itself"),
    ];
    for (variables, expected) in cases {
        let error = load("", &[variables, &["NAME=innocent"][..]].concat()).unwrap_err();
        assert!(error.contains(expected), "{variables:?}: {error}");
        assert!(["hunter2", "RUN_NAME", "line 1", "line 2"].iter().all(|text| !error.contains(text)), "{error}");
    }
}

#[test]
fn errors_in_the_file_keep_their_line() {
    for file in ["\n\nmes = true", "\n\nmesh =", "\n\ngateway = 5", "\n[gateway]\nhtp = '1'"] {
        let error = load(file, &["NAME=hub", "GATEWAY_MQTT=1883"]).unwrap_err();
        assert!(error.contains("in broker.toml") && error.contains("line 3"), "{error}");
    }
}

#[test]
fn variables_that_kubernetes_injects_are_ignored() {
    for service in ["", "PEERS_"] {
        for link in [
            "SERVICE_HOST=10.0.0.1",
            "SERVICE_PORT=7440",
            "SERVICE_PORT_HTTP=7480",
            "PORT=tcp://10.0.0.1:7440",
            "PORT_7440_TCP=tcp://10.0.0.1:7440",
            "PORT_7440_TCP_PROTO=tcp",
            "PORT_7440_UDP_PORT=7440",
        ] {
            assert!(environment(&[&format!("{service}{link}")]).is_empty(), "{service}{link}");
        }
    }
    assert!(Environment::new([("ENROUTE_PORT".into(), "tcp://10.0.0.1:7440".into())]).is_empty());
}
