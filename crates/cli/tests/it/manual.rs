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
    for page in ["reference/command-line.md", "reference/filters.md", "guides/eventbridge.md"].map(page) {
        run_examples(&page, |command| command.replacen("enroute", &program, 1));
    }
}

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
