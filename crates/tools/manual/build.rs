//! Turns the Rust blocks of the manual into doctests. It searches for the pages, so that none can be forgotten.

use std::path::Path;
use std::{env, fs, io};

const REPOSITORY: &str = "../../..";
/// The READMEs, and the folder of the manual.
const SOURCES: &[&str] = &[
    "README.md",
    "crates/client/README.md",
    "crates/covering/README.md",
    "crates/enroute/README.md",
    "crates/filter/README.md",
    "crates/log/README.md",
    "crates/matcher/README.md",
    "crates/node/README.md",
    "crates/tools/baselines/README.md",
    "docs",
];
const PRELUDE: &str = "use enroute::*;
use std::time::Duration;
async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>>";

fn main() -> io::Result<()> {
    let mut source = String::new();
    for name in SOURCES {
        let path = Path::new(REPOSITORY).join(name);
        println!("cargo::rerun-if-changed={}", path.display());
        let found = doctests(&path)?;
        assert!(!found.is_empty(), "found no Rust block in {name}");
        source += &found;
    }
    fs::write(Path::new(&env::var_os("OUT_DIR").unwrap()).join("examples.rs"), source)
}

/// Returns a documented module for each Rust block in or below `path`, named after its page and line.
fn doctests(path: &Path) -> io::Result<String> {
    if path.is_dir() {
        return fs::read_dir(path)?.map(|entry| doctests(&entry?.path())).collect();
    }
    let mut source = String::new();
    if path.extension().is_none_or(|extension| extension != "md") {
        return Ok(source);
    }
    let page = path.strip_prefix(REPOSITORY).unwrap().to_string_lossy().replace(|c: char| !c.is_alphanumeric(), "_");
    let text = fs::read_to_string(path)?;
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    for (number, _) in (1..).zip(&lines).filter(|(_, line)| line.starts_with("```rust") || **line == "```rs") {
        let code = lines[number..].split(|line| *line == "```").next().unwrap().join("\n");
        let doctest = format!("```no_run\n{PRELUDE} {{\n{code}\nOk(())\n}}\n```");
        source += &format!("#[doc = {doctest:?}]\nmod {}_line_{number} {{}}\n", page.to_lowercase());
    }
    Ok(source)
}
