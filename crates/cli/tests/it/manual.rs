//! Checks the manual under `docs` against the program.

use crate::support::{TempDir, enroute, run};
use std::collections::BTreeSet;
use std::fs;

pub(crate) fn page(name: &str) -> String {
    fs::read_to_string(format!("{}/../../docs/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// The text below a heading, up to the next one.
pub(crate) fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("\n## {heading}\n")).unwrap_or_else(|| panic!("no section '{heading}'"));
    rest.split("\n## ").next().unwrap()
}

/// Returns the code blocks in this language.
pub(crate) fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let begin = format!("```{language}\n");
    page.split(&begin).skip(1).map(|rest| rest.split("```").next().unwrap()).collect()
}

#[test]
fn every_setting_is_in_the_manual() {
    let example = run(&["config", "example"], "").stdout;
    let is_name = |name: &&str| name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
    let lines = example.lines().filter_map(|line| line.trim_start_matches(['#', ' ']).split_once(" = "));
    let known: BTreeSet<&str> = lines.map(|(name, _)| name).filter(is_name).collect();
    let page = page("reference/configuration.md");
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
    assert_eq!(rows.map(|(name, _)| name).collect::<BTreeSet<_>>(), known, "docs/reference/configuration.md");
    let scratch = TempDir::new("manual");
    for block in blocks(&page, "toml") {
        let check = run(&["config", "check", &scratch.write("enroute.toml", block)], "");
        assert_eq!(check.code, Some(0), "{block}{}", check.stderr);
    }
}

#[cfg(unix)]
#[test]
fn examples_print_what_the_manual_says() {
    let program = enroute(&[]).get_program().to_str().unwrap().to_owned();
    for page in ["reference/command-line.md", "reference/filters.md"].map(page) {
        run_examples(&page, |command| command.replacen("enroute", &program, 1));
    }
}

/// Returns the names of the pages in a directory below `docs`, and in its subdirectories.
fn page_names(directory: &str) -> Vec<String> {
    let entries = fs::read_dir(format!("{}/../../docs/{directory}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let mut names = Vec::new();
    for entry in entries.map(Result::unwrap) {
        let name = format!("{directory}{}", entry.file_name().display());
        if entry.path().is_dir() {
            names.extend(page_names(&format!("{name}/")));
        } else if name.ends_with(".md") {
            names.push(name);
        }
    }
    names
}

#[test]
fn the_book_has_exactly_the_pages_for_users() {
    let summary = page("SUMMARY.md");
    for name in page_names("") {
        let is_for_users = !["SUMMARY.md", "design/", "bench/"].iter().any(|prefix| name.starts_with(*prefix));
        assert_eq!(summary.contains(&format!("]({name})")), is_for_users, "whether docs/SUMMARY.md lists {name}");
    }
}

#[cfg(all(unix, feature = "gateway"))]
mod transcripts {
    use super::{blocks, page, page_names};
    use enroute_testkit::{find_program, transcript};

    const MQTT: &str = "guides/mqtt.md";
    /// The tests of `netsim` follow this page, because only they have that program.
    const SIMULATE: &str = "guides/simulate.md";

    fn has_mqtt_clients() -> bool {
        ["mosquitto_sub", "mosquitto_pub"].iter().all(|name| find_program(&[name]).is_some())
    }

    fn follow(name: &str) {
        println!("following docs/{name}");
        transcript::follow(&page(name), env!("CARGO_BIN_EXE_enroute").as_ref());
    }

    #[test]
    fn the_tutorial_works_from_top_to_bottom() {
        follow("start/tutorial.md");
    }

    #[test]
    fn the_guides_work_from_top_to_bottom() {
        let mut guides = page_names("guides/");
        guides.retain(|name| name != MQTT && name != SIMULATE && !blocks(&page(name), "console").is_empty());
        assert!(!guides.is_empty());
        for name in guides {
            follow(&name);
        }
    }

    #[test]
    fn the_mqtt_guide_works_from_top_to_bottom() {
        if has_mqtt_clients() {
            follow(MQTT);
        }
    }

    #[test]
    fn the_secured_broker_admits_and_refuses_what_its_page_says() {
        if find_program(&["openssl"]).is_some() {
            follow("operations/secured-broker.md");
        }
    }

    /// Only Linux has several loopback addresses by default. The Python package's tests run the guide's program.
    #[cfg(target_os = "linux")]
    #[test]
    fn the_fleet_guide_works_from_top_to_bottom() {
        if has_mqtt_clients() {
            follow("operations/fleet.md");
        }
    }
}

/// Checks the independent examples of a reference page, which show only excerpts of their output.
///
/// Runs each `$ command` example and compares its output, in which … matches anything.
#[cfg(unix)]
pub(crate) fn run_examples(page: &str, script: impl Fn(&str) -> String) {
    let examples = blocks(page, "console");
    assert!(!examples.is_empty());
    for block in examples {
        let (command, expected) = block.strip_prefix("$ ").unwrap().split_once('\n').unwrap();
        let output = std::process::Command::new("sh").args(["-c", &(script(command) + " 2>&1")]).output().unwrap();
        let output = String::from_utf8(output.stdout).unwrap();
        let mut rest = &*output;
        for part in expected.trim_end().split('…') {
            let found = rest.split_once(part);
            rest = found.unwrap_or_else(|| panic!("{command}: '{part}' is not in\n{output}")).1;
        }
    }
}
