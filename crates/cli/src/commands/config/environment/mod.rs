//! Settings from environment variables, such as `ENROUTE_RUN_GATEWAY_HTTP` for `http` in the table `[gateway]`.
//!
//! Each variable becomes a TOML value and replaces the file's. The file's parser then reads the result, so both sources
//! have the same syntax and checks.

mod schema;
pub(super) mod suggestion;
#[cfg(all(test, feature = "gateway"))]
mod tests;
mod value;

use crate::failure::{Context, Failure};
use crate::input::open_source;
use clap::builder::{OsStringValueParser, TypedValueParser};
use enroute_node::Settings;
use schema::Setting;
use std::ffi::{OsStr, OsString};
use std::io::Read;
use std::path::{Path, PathBuf};
use toml::{Table, Value};

/// Clients and Kubernetes already use the shorter prefix, as in `ENROUTE_INVITATION` and `ENROUTE_PORT`.
const PREFIX: &str = "ENROUTE_RUN_";
/// Makes a variable name a file that holds the value.
const FILE_SUFFIX: &str = "_FILE";
/// Names the configuration file. The command line's parser reads it.
pub(crate) const CONFIG_VARIABLE: &str = "ENROUTE_RUN_CONFIG";
/// Adds a gateway user, whose token is in plaintext so that clients can share the secret.
const TOKEN_VARIABLE: &str = "ENROUTE_RUN_TOKEN";
#[cfg(feature = "gateway")]
const TOKEN_USER: &str = "default";
const MAX_FILE_BYTES: u64 = 16 << 20;

/// The variables that configure a broker, in the order of their names.
#[derive(Default)]
pub(crate) struct Environment(Vec<(String, OsString)>);

/// The effect of one variable.
#[derive(Clone)]
pub(super) struct Override {
    variable: String,
    path: Vec<&'static str>,
    value: Value,
    /// Whether the value is added to a list instead of replacing it.
    is_addition: bool,
}

impl Environment {
    pub(crate) fn of_process() -> Environment {
        Environment::new(std::env::vars_os())
    }

    fn new(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Environment {
        let variables = variables.into_iter().map(|(name, value)| (name.to_string_lossy().into_owned(), value));
        let mut variables: Vec<_> = variables
            .filter(|(name, _)| name.to_ascii_uppercase().starts_with(PREFIX) && name != CONFIG_VARIABLE)
            .filter(|(name, value)| !is_service_link(name, &value.to_string_lossy()))
            .collect();
        variables.sort();
        Environment(variables)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn names(&self) -> Vec<&str> {
        self.0.iter().map(|(name, _)| name.as_str()).collect()
    }

    /// Converts the variables, and reads the files that they name.
    pub(super) fn overrides(&self) -> Result<Vec<Override>, Failure> {
        let settings = schema::settings();
        let mut overrides: Vec<Override> = Vec::new();
        for (name, text) in &self.0 {
            let new = read_variable(name, text, &settings)?;
            let same = |old: &&Override| old.is_addition == new.is_addition && old.path == new.path;
            if let Some(old) = overrides.iter().find(same) {
                let what = format!("{} and {name} both set `{}`", old.variable, new.path.join("."));
                return Err(Failure::new(what).hint("remove one of them"));
            }
            overrides.push(new);
        }
        overrides.sort_by_key(|it| it.is_addition);
        Ok(overrides)
    }
}

/// Parses the path of the configuration file. The usual error for an empty one would not mention the variable.
pub(crate) fn path_parser() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().try_map(|path| match path.is_empty() {
        true => Err(format!("the path is empty, on the command line or in {CONFIG_VARIABLE}")),
        false => Ok(PathBuf::from(path)),
    })
}

/// Whether Kubernetes or a Docker link has injected this variable for a service whose name begins with `enroute-run`.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_url = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    let words: Vec<&str> = name.split('_').collect();
    name.ends_with("_PORT") && is_url
        || words.windows(2).any(|words| matches!(words, ["SERVICE", "HOST" | "PORT"]))
        || words.windows(3).any(|words| matches!(words, ["PORT", _, "TCP" | "UDP" | "SCTP"]))
}

fn variable_name(path: &[&str]) -> String {
    format!("{PREFIX}{}", path.join("_").to_ascii_uppercase())
}

fn read_variable(name: &str, text: &OsStr, settings: &[Setting]) -> Result<Override, Failure> {
    let find = |name: &str| settings.iter().find(|setting| variable_name(&setting.path) == name);
    let invalid = |reason: &str| Failure::new(format!("{name} is not valid: {reason}"));
    // Some settings end in `_file` themselves.
    let of_file = name.strip_suffix(FILE_SUFFIX).filter(|_| find(name).is_none());
    let read = || match of_file {
        Some(_) if text.is_empty() => Err(invalid("it is empty: name a file, or remove it")),
        Some(_) => read_file(Path::new(text)).map_err(|failure| failure.hint(format!("{name} names this file"))),
        None => text.to_str().map(str::to_owned).ok_or_else(|| invalid("it is not UTF-8")),
    };
    let variable = name.to_owned();
    let base = of_file.unwrap_or(name);
    #[cfg(feature = "gateway")]
    if base == TOKEN_VARIABLE {
        let value = token_user(&value::clean(&read()?)).map_err(invalid)?;
        return Ok(Override { variable, path: vec!["gateway", "users"], value, is_addition: true });
    }
    let setting = find(base).ok_or_else(|| unknown(name, settings))?;
    let value = value::parse(&read()?, setting).map_err(invalid)?;
    Ok(Override { variable, path: setting.path.clone(), value, is_addition: false })
}

fn read_file(file: &Path) -> Result<String, Failure> {
    let what = format!("cannot read {}", file.display());
    let mut text = String::new();
    open_source(Some(file))?.text()?.take(MAX_FILE_BYTES + 1).read_to_string(&mut text).context(&what)?;
    if text.len() as u64 > MAX_FILE_BYTES {
        return Err(Failure::new(format!("{what}: it is larger than 16 MiB")));
    }
    Ok(text)
}

#[cfg(feature = "gateway")]
fn token_user(token: &str) -> Result<Value, &'static str> {
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("a token is one word of ASCII characters, such as the output of `openssl rand -hex 24`");
    }
    if token.starts_with("sha256:") {
        return Err("it takes the token itself; put a user with a hash into ENROUTE_RUN_GATEWAY_USERS");
    }
    let fields = [("name", TOKEN_USER.to_owned()), ("token", enroute_gateway::TokenHash::of(token).to_string())];
    Ok(Value::Table(fields.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect()))
}

fn unknown(name: &str, settings: &[Setting]) -> Failure {
    if !cfg!(feature = "gateway") && (name.starts_with(TOKEN_VARIABLE) || name.contains("_GATEWAY_")) {
        return Failure::new(format!("{name} is set, but this build has no gateway"));
    }
    let wanted = name.to_ascii_uppercase();
    let setting = wanted[PREFIX.len()..].trim_end_matches(FILE_SUFFIX).to_ascii_lowercase();
    let is_setting = |name: &&str| settings.iter().any(|setting| setting.path == [*name]);
    if let Some(present) = Settings::other_name(&setting).filter(is_setting) {
        return Failure::new(format!("the environment variable {name} is now called {}", variable_name(&[present])))
            .hint("rename it, and give a duration its unit, as in 500ms or 7d");
    }
    let known = settings.iter().map(|setting| variable_name(&setting.path));
    let known = known.chain([TOKEN_VARIABLE, CONFIG_VARIABLE].map(str::to_owned));
    // A missing table, as in ENROUTE_RUN_HTTP, counts as one typing error.
    let distance = |known: &str| match known.ends_with(&wanted[PREFIX.len() - 1..]) {
        true => 1,
        false => strsim::damerau_levenshtein(known, &wanted),
    };
    let hint = match known.map(|known| (distance(&known), known)).min().filter(|(distance, _)| *distance <= 2) {
        Some((_, known)) => format!("did you mean {known}?"),
        None => format!("a variable is {PREFIX} and a setting in capitals; `enroute config example` prints them all"),
    };
    Failure::new(format!("the environment variable {name} is not a setting")).hint(hint)
}

/// Returns the file with the overrides applied.
fn merge(file: &Table, overrides: &[Override]) -> Table {
    let mut merged = file.clone();
    for it in overrides {
        // Like the options, either variable also overrides the file's choice between core and leaf.
        let has_items = it.value.as_array().is_some_and(|items| !items.is_empty());
        let replaced = match it.path[..] {
            ["peers"] if has_items => Some("leaf"),
            ["leaf"] if has_items => Some("peers"),
            _ => None,
        };
        if let Some(name) = replaced {
            merged.remove(name);
        }
    }
    for it in overrides {
        apply(&mut merged, &it.path, it);
    }
    merged
}

/// Leaves a value of the wrong type in place where it needs a table or a list, so that the parser reports it.
fn apply(table: &mut Table, path: &[&str], it: &Override) {
    match path {
        [] => {}
        [name] if it.is_addition => {
            if let Value::Array(items) = table.entry(*name).or_insert(Value::Array(Vec::new())) {
                items.push(it.value.clone());
            }
        }
        [name] => {
            table.insert((*name).to_owned(), it.value.clone());
        }
        [name, rest @ ..] => {
            if let Value::Table(inner) = table.entry(*name).or_insert(Value::Table(Table::new())) {
                apply(inner, rest, it);
            }
        }
    }
}

/// An error in the merged configuration.
pub(super) struct Conflict {
    /// The variables without which the error does not occur. If there are none, it is in the file.
    pub(super) variables: Vec<String>,
    pub(super) message: String,
}

/// Parses a file with the overrides applied.
pub(super) fn parse_merged<T>(
    file: &Table,
    overrides: Vec<Override>,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<T, Conflict> {
    let attempt =
        |overrides: &[Override]| parse(&merge(file, overrides).to_string()).map_err(|error| without_position(&error));
    let message = match attempt(&overrides) {
        Ok(parsed) => return Ok(parsed),
        Err(message) => message,
    };
    // Settings constrain each other, so a variable cannot be checked alone. Drop those that the error does not need.
    let mut needed = overrides;
    for index in (0..needed.len()).rev() {
        let candidate = needed.remove(index);
        if attempt(&needed).err().as_ref() != Some(&message) {
            needed.insert(index, candidate);
        }
    }
    Err(Conflict { variables: needed.into_iter().map(|it| it.variable).collect(), message })
}

/// Removes line numbers and quoted lines from an error. They refer to a text that the user has never seen.
pub(super) fn without_position(error: &str) -> String {
    let error = error.strip_prefix("line ").and_then(|rest| rest.split_once(": ")).map_or(error, |(_, rest)| rest);
    let is_message = |line: &&str| !super::secrets::is_quotation(line) && !line.contains("TOML parse error at line ");
    error.lines().filter(is_message).collect::<Vec<_>>().join("\n")
}
