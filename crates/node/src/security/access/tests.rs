use super::*;
use enroute_filter::{Event, Filter};
use enroute_types::Right;

const RULES: &str = r#"
[[access.rule]]
name = "sensors"
who = ["team:sensors", "12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo"]
publish = "kind = 'reading' AND site = 'north'"
subscribe = "kind = 'command' AND site = 'north'"
limits = { subscriptions = 100, bytes = "1 MiB", events_per_second = 1000, block = false }

[[access.rule]]
name = "screens"
who = ["user:ann"]
subscribe = "site = 'north' OR public = TRUE"
narrow = true
admin = true
"#;

fn filter(text: &str) -> Filter {
    Filter::parse(text).unwrap()
}

fn load(source: RuleSource) -> Access {
    Access::load(source, &NodeConfig::default(), &Settings::default()).unwrap()
}

fn permit(who: &str) -> Permit {
    AccessRules::from_toml(RULES).unwrap().permit(&[who.to_owned()])
}

#[test]
fn a_wider_alternative_neither_absorbs_nor_widens_a_grant_of_rows() {
    for (right, rows) in [
        ("n = 1 OR (enroute.rows = 't' AND n = 1)", Some("n = 1")),
        ("n > 0 OR (enroute.rows = 't' AND n = 1)", Some("n = 1")),
        ("n = 1 OR enroute.rows = 't' AND (n = 1 OR m = 2)", Some("n = 1 OR m = 2")),
        ("m = 2 AND (n > 0 OR enroute.rows = 't' AND n = 1)", Some("m = 2 AND n = 1")),
        ("NOT (n <= 0 AND (enroute.rows <> 't' OR n <> 1))", Some("n = 1")),
        ("n = 1 OR (enroute.rows = 'u' AND n = 1)", None),
        ("n = 1 OR (NOT enroute.rows = 't' AND n = 1)", None),
        ("n = 1 OR note = 'enroute.rows'", None),
    ] {
        let rules = AccessRules::from_toml(&format!("[[access.rule]]\nname = 'r'\nwho = ['*']\nsubscribe = {right:?}"));
        let permit = rules.unwrap().permit(&[]);
        let pages = permit.subscribe(&filter("enroute.table = 't'")).ok();
        let label = pages.map(|pages| filter(enroute_types::rights::required_label(&pages).unwrap()));
        assert_eq!(label, rows.map(filter), "{right}");
        assert!(permit.subscribe(&filter("n = 1 AND m = 2")).is_ok(), "{right}");
    }
}

#[test]
fn the_first_rule_that_names_a_client_is_its_rule() {
    let rules = format!("{RULES}\n[[access.rule]]\nname = 'others'\nwho = ['*']\npublish = 'a = 1'");
    let rules = AccessRules::from_toml(&rules).unwrap();
    let rule = |names: &[&str]| {
        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        rules.permit(&names).rule().map(str::to_owned)
    };
    assert_eq!(rule(&["12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo"]).as_deref(), Some("sensors"));
    assert_eq!(rule(&["user:ann", "team:sensors"]).as_deref(), Some("sensors"));
    assert_eq!((rule(&["user:ann"]).as_deref(), rule(&[]).as_deref()), (Some("screens"), Some("others")));
    assert_eq!(permit("user:eve").rule(), None);
}

#[test]
fn events_must_match_and_subscriptions_be_covered() {
    let event = |site: &str| Event::builder().attribute("kind", "reading").attribute("site", site).build().unwrap();
    let sensors = permit("team:sensors");
    assert!(sensors.publish(&event("north")).is_ok() && sensors.advertise(&filter("kind = 'reading'")).is_err());
    let denial = sensors.publish(&event("south")).unwrap_err();
    assert_eq!((denial.rule.as_deref(), denial.may), (Some("sensors"), filter("kind = 'reading' AND site = 'north'")));
    let narrow = filter("kind = 'command' AND site = 'north' AND n > 1");
    assert_eq!(sensors.subscribe(&narrow).unwrap(), narrow);
    let denial = sensors.subscribe(&filter("kind = 'command' AND n > 1")).unwrap_err();
    assert_eq!(denial.instead, Some(narrow), "what would pass");
    assert_eq!(sensors.subscribe(&filter("kind = 'reading'")).unwrap_err().instead, None);
    assert!(sensors.admin().is_err());
    for nobody in [permit("user:eve"), permit("team:")] {
        assert!(nobody.publish(&event("north")).is_err() && nobody.require(Right::Publish).is_err());
        assert!(nobody.subscribe(&Filter::never()).is_err() && nobody.admin().is_err());
    }
}

#[test]
fn a_narrowing_rule_grants_the_intersection() {
    let ann = permit("user:ann");
    let left = ann.subscribe(&filter("n > 1")).unwrap();
    assert_eq!(left, filter("n > 1 AND (site = 'north' OR public = TRUE)"));
    assert!(ann.subscribe(&filter("site = 'south' AND public = FALSE")).is_err(), "nothing is left");
    assert!(ann.subscribe_exact(&filter("n > 1")).is_err() && ann.admin().is_ok());
}

#[test]
fn without_rules_everything_is_allowed() {
    let permit = AccessRules::default().permit(&[]);
    assert!(permit.publish(&Event::builder().build().unwrap()).is_ok() && permit.admin().is_ok());
    assert_eq!(permit.subscribe(&Filter::always()).unwrap(), Filter::always());
    let own = AccessRules::from_toml(RULES).unwrap().permit_for(&Principal::Own);
    assert!(own.subscribe(&Filter::always()).is_ok() && own.limits() == Default::default());
}

#[test]
fn no_client_may_do_more_than_its_broker() {
    let bound = Bound { publish: filter("site = 'north' AND n > 1"), subscribe: filter("kind = 'command'") };
    let sensors = AccessRules::from_toml(RULES).unwrap().within(&bound).unwrap().permit(&["team:sensors".into()]);
    assert_eq!(sensors.may(Right::Publish), filter("kind = 'reading' AND site = 'north' AND n > 1"));
    assert_eq!(sensors.may(Right::Subscribe), filter("kind = 'command' AND site = 'north'"));
    let anybody = AccessRules::default().within(&bound).unwrap().permit(&[]);
    assert_eq!((anybody.may(Right::Publish), anybody.admin()), (bound.publish.clone(), Ok(())));
    let denial = anybody.subscribe(&filter("TRUE")).unwrap_err();
    assert!(denial.to_string().contains("rule 'invitation'") && denial.instead == Some(bound.subscribe), "{denial}");
    let revocation = Event::builder().attribute("enroute.revocation", "it").build().unwrap();
    assert!(anybody.publish(&revocation).is_ok() && sensors.publish(&revocation).is_err());
}

#[test]
fn invalid_rules_are_reported_with_their_location() {
    for (rules, words) in [
        ("name = 'a'\nwho = ['961c9ac201fbaf8b']", "enroute key"),
        ("name = 'a'\nwho = ['team:']", "team:NAME"),
        ("name = 'a'\nwho = []", "lists no clients"),
        ("name = ' '\nwho = ['*']", "not a valid rule name"),
        ("name = 'a'", "who"),
        ("name = 'a'\nwho = ['*']\nowns = ['a*b']", "one * at the end"),
        ("name = 'a'\nwho = ['*']\noperate = true", "`operate` is now called `admin`"),
        ("name = 'a'\nwho = ['*']\nlimits = { push_back = false }", "`push_back` is now called `block`"),
        ("name = 'a'\nwho = ['*']\npublish = 'kind ='", "line 4"),
        ("name = 'a'\nwho = ['*']\npubish = 'kind = 1'", "pubish"),
        ("name = 'a'\nwho = ['*']\nlimits = { bytes = '1 parsec' }", "1 MiB"),
        ("name = 'a'\nwho = ['*']\nlimits = { events_per_second = 0 }", "leave out `publish`"),
        ("name = 'a'\nwho = ['user:a']\n[[access.rule]]\nname = 'a'\nwho = ['user:b']", "two access rules"),
        ("name = 'a'\nwho = ['*']\n[[access.rule]]\nname = 'b'\nwho = ['user:b']", "never applies"),
    ] {
        let error = AccessRules::from_toml(&format!("[[access.rule]]\n{rules}")).unwrap_err().to_string();
        assert!(error.contains(words), "{rules}: {error}");
    }
}

#[test]
fn a_reload_is_atomic() {
    let text = Arc::new(Mutex::new(RULES.to_owned()));
    let source = Arc::clone(&text);
    let read = move || AccessRules::from_toml(&source.lock()).map_err(|error| error.to_string());
    let access = load(RuleSource(Some(Arc::new(read))));
    let mut rules = access.subscribe();
    for (wrong, words) in [("[[access.rule]]", "name"), ("", "allow all clients everything")] {
        *text.lock() = wrong.to_owned();
        assert!(access.reload().unwrap_err().contains(words));
    }
    assert!(!rules.has_changed().unwrap() && rules.borrow_and_update().count() == 2);
    *text.lock() = "[[access.rule]]\nname = 'a'\nwho = ['*']".into();
    assert_eq!((access.reload(), rules.has_changed().unwrap(), rules.borrow().count()), (Ok(1), true, 1));
    assert!(load(RuleSource::default()).reload().unwrap_err().contains("configuration file"));
}

#[test]
fn a_rule_that_requires_an_absent_attribute_withholds_any_value() {
    let rules = "[[access.rule]]\nname = 'all'\nwho = ['*']\nsubscribe = \"ssn IS NULL AND 'open' IN tags\"";
    let permit = AccessRules::from_toml(rules).unwrap().permit(&[]);
    let granted = permit.subscribe(&filter("ssn IS NULL AND 'open' IN tags AND n = 1")).unwrap();
    let effective = permit.guard(&granted).unwrap();
    for (text, may_read) in [
        (r#"{"n":1,"tags":["open"]}"#, true),
        (r#"{"n":1,"tags":["closed"]}"#, false),
        (r#"{"n":1,"tags":["open"],"ssn":["1"]}"#, false),
        (r#"{"n":1,"tags":["open"],"ssn":{"area":1}}"#, false),
        (r#"{"n":1,"tags":["open"],"ssn":1e999}"#, false),
    ] {
        let event = Event::from_document(text).unwrap();
        assert_eq!([effective.matches(&event), permit.get(&event).is_ok()], [may_read; 2], "{text}");
    }
}

#[test]
fn a_restricted_client_opens_only_its_own_stored_sessions() {
    let (device, queue) = (r#"mqtt "ann" "device""#, "workers/jobs $share 0123456789abcdef");
    let rules = "[[access.rule]]\nname = 'some'\nwho = ['team:some', 'user:ann']\nsubscribe = 'n > 0'\n\
                 owns = ['own']\n[[access.rule]]\nname = 'all'\nwho = ['team:all']\nsubscribe = 'TRUE'\n";
    let rules = AccessRules::from_toml(rules).unwrap();
    let unrestricted = || AccessRules::default().permit(&[]);
    let invitation = Bound { publish: filter("n > 0"), subscribe: filter("n > 0") };
    for (permit, expected) in [
        (unrestricted(), [true, true, true]),
        (unrestricted().within(&invitation), [false, false, false]),
        (rules.permit(&["team:some".to_owned()]), [false, false, true]),
        (rules.permit(&["team:all".to_owned()]), [false, true, true]),
        (rules.permit_for(&Principal::User(Some("ann".into()))), [true, true, true]),
    ] {
        assert_eq!([device, queue, "own"].map(|name| permit.hold_session(name).is_ok()), expected, "{permit:?}");
    }
}

fn reader_with(settings: &str) -> AccessRules {
    AccessRules::from_toml(&format!("[[access.rule]]\nname = 'r'\nwho = ['*']\nsubscribe = 'TRUE'\n{settings}"))
        .unwrap()
}

#[test]
fn only_written_rules_require_a_claim_and_never_of_admins_or_mqtt_sessions() {
    let invitation = Bound { publish: filter("n > 0"), subscribe: filter("n > 0") };
    let ann = reader_with("").permit_for(&Principal::User(Some("ann".into())));
    assert!(ann.use_name(r#"mqtt "ann" "phone""#).is_ok());
    for (permit, may_use) in [
        (ann, false),
        (permit("user:eve"), false),
        (reader_with("owns = ['order']").permit(&[]), false),
        (reader_with("").within(&invitation).unwrap().permit(&[]), false),
        (reader_with("owns = ['order*']").permit(&[]), true),
        (reader_with("admin = true").permit(&[]), true),
        (reader_with("").permit_for(&Principal::Own), true),
        (AccessRules::default().permit(&[]), true),
        (AccessRules::default().permit(&[]).within(&invitation), true),
        (AccessRules::default().within(&invitation).unwrap().permit(&[]), true),
    ] {
        assert_eq!(permit.use_name("orders").is_ok(), may_use, "{permit:?}");
    }
}

#[test]
fn the_refusal_of_a_name_has_the_line_that_grants_only_that_name() {
    let refusal = |settings, name| reader_with(settings).permit(&[]).use_name(name).unwrap_err();
    for name in ["orders", "g/+/#", "Zürich's \"a\\b\"\u{301}", "a\"]\nadmin = true\t\u{7f}\u{1b}"] {
        let refusal = refusal("", name);
        let permit = reader_with(&refusal[refusal.rfind("owns = ").unwrap()..]).permit(&[]);
        assert_eq!(permit.owned_names().collect::<Vec<_>>(), [name]);
        assert!(permit.use_name(name).is_ok() && permit.admin().is_err() && !refusal.contains(char::is_control));
    }
    assert!(refusal("owns = ['a']", "b").ends_with(r#"add this entry to `owns` in the client's rule: "b""#));
    for name in ["", "*", "a*", "a*b", "enroute.fleet"] {
        assert!(refusal("", name).contains("choose another name"), "{name}");
    }
}

#[test]
fn only_the_gateway_opens_the_queue_of_a_group_that_is_claimed_by_its_exact_name() {
    let queue = |group| enroute_wire::session_name::shared_queue_name(group, None, None, &[]);
    let rules = reader_with("owns = ['workers/jobs']");
    let user = rules.permit_for(&Principal::User(None));
    assert!(user.owns_group_of(&queue("workers/jobs")) && !user.owns_group_of(&queue("workers/jobs/urgent")));
    assert!(!rules.permit(&[]).owns_group_of(&queue("workers/jobs")));
}

#[test]
fn only_rules_that_have_no_effect_on_a_leaf_draw_a_warning() {
    let key = crate::Keypair::generate_ed25519();
    let invitation = Invitation::new(&key, crate::PeerId::random(), crate::Invited::Leaf, 0, 1);
    let rules = format!("{RULES}\n[[access.rule]]\nname = 'others'\nwho = ['*']\npublish = 'a = 1'");
    for (team, leaf_teams_and_rates, warnings) in [("sensors", false, 1), ("sensors", true, 0), ("other", false, 0)] {
        let rules = AccessRules::from_toml(&rules).unwrap();
        let source = RuleSource(Some(Arc::new(move || Ok(rules.clone()))));
        let settings = Settings { leaf_teams_and_rates, ..Settings::default() };
        let access = Arc::new(Access::load(source, &NodeConfig::default(), &settings).unwrap());
        let invitation = Invitation { team: Some(team.into()), ..invitation.clone() };
        LeafGate::new(access.clone(), Default::default(), "leaf".into(), Some(&invitation)).admit().unwrap();
        assert_eq!(access.warnings.lock().len(), warnings, "{team} {leaf_teams_and_rates}");
    }
}

#[test]
fn a_leaf_keeps_a_rule_and_an_invitation_that_are_too_large_to_combine() {
    let any = |name: &str| (0..20).map(|it| format!("{name}{it} = 1")).collect::<Vec<_>>().join(" OR ");
    let rules =
        AccessRules::from_toml(&format!("[[access.rule]]\nname = 'r'\nwho = ['*']\nsubscribe = '{}'", any("a")));
    let (rules, key) = (rules.unwrap(), crate::Keypair::generate_ed25519());
    let mut invitation = Invitation::new(&key, crate::PeerId::random(), crate::Invited::Leaf, 0, 1);
    invitation.subscribe = Some(filter(&any("b")));
    let access = Arc::new(load(RuleSource(Some(Arc::new(move || Ok(rules.clone()))))));
    let gate = LeafGate::new(access, Default::default(), "leaf".into(), Some(&invitation));
    assert_eq!((gate.admit(), gate.readable()), (Ok(()), vec![filter(&any("a")), filter(&any("b"))]));
}

#[test]
fn only_its_exact_name_grants_the_list_of_the_fleet() {
    for (name, is_granted) in [("*", false), ("enroute.*", false), ("enroute.fleet", true)] {
        let text = format!("[[access.rule]]\nname = 'all'\nwho = ['*']\nsubscribe = 'TRUE'\nowns = ['{name}']");
        let permit = AccessRules::from_toml(&text).unwrap().permit(&[]);
        assert_eq!(permit.owns_fleet_list(), is_granted, "{name}");
        assert!(!permit.within(&Bound { publish: filter("n = 1"), subscribe: filter("n = 1") }).owns_fleet_list());
    }
}
