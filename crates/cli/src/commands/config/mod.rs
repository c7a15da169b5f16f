//! `enroute config`: check a configuration file, print one to start from, or convert that of Mosquitto.

mod environment;
#[cfg(feature = "gateway")]
mod import;
#[cfg(feature = "gateway")]
mod password;
mod rights;
mod secrets;
mod table;

pub(crate) use environment::{CONFIG_VARIABLE, Environment, path_parser};
pub(crate) use rights::invitation_warnings;

use super::{gateway, replicas, tables};
use crate::clock::unix_seconds;
use crate::connection::DEFAULT_LISTEN;
use crate::failure::{Context, Failure};
use crate::input::read_text;
use crate::output::{print, tell};
use clap::Subcommand;
use enroute_node::{
    AccessRules, DataDirBase, NodeConfig, NodeError, PeerId, RelativeDataDir, Settings, read_invitation, read_keypair,
};
use serde::Deserialize;
use std::fmt::Display;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The output of `config example`: every setting with its default.
const EXAMPLE: &str = include_str!("example.toml");
const DATA_DIR_VARIABLE: &str = "ENROUTE_RUN_DATA_DIR";
/// The check knows neither the options nor the working directory of `enroute run`.
const OTHER_DIRECTORY: &str = "if this broker has a data directory already, or gets options from `enroute run`, first \
                               repeat the check with variables for them, such as ENROUTE_RUN_DATA_DIR=DIR";

#[derive(Subcommand)]
pub(crate) enum ConfigCommand {
    /// Check a configuration file and the ENROUTE_RUN_ variables, including the certificate and invitation
    Check {
        /// The configuration file. It is optional if a variable is set
        #[arg(value_name = "FILE", env = CONFIG_VARIABLE, value_parser = path_parser())]
        file: Option<PathBuf>,
    },
    /// Print an example configuration with every setting and its default
    Example,
    /// Convert a Mosquitto configuration, and list the options that have no equivalent
    #[cfg(feature = "gateway")]
    Import {
        /// The path of mosquitto.conf
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Hash a password from standard input, and print the line for a password file
    #[cfg(feature = "gateway")]
    Password {
        /// The user's name
        name: String,
    },
}

pub(crate) fn run(command: ConfigCommand) -> Result<(), Failure> {
    match command {
        ConfigCommand::Check { file } => {
            let environment = Environment::of_process();
            let file_name = file.as_ref().map(|file| file.display().to_string());
            let sources = file_name.as_deref().into_iter().chain(environment.names()).collect::<Vec<_>>().join(", ");
            if sources.is_empty() {
                return Err(Failure::usage("there is nothing to check")
                    .hint("name a FILE, or set variables such as ENROUTE_RUN_LISTEN"));
            }
            let mut configuration = load(file.as_deref(), &environment)?;
            configuration.print_warnings();
            configuration.check_ports().map_err(|error| parse_failure(&sources, error))?;
            configuration.gateway.check()?;
            configuration.settings.check_ca_file().context("the broker would not start")?;
            configuration.warn_of_relative_data_dir();
            let is_replicated = configuration.replicas.is_replicated()?;
            // A file may leave the missing settings to the options of `run`.
            for problem in configuration.settings.problems_at_start(&configuration.node, is_replicated) {
                tell(format_args!("warning: {problem}"));
            }
            // The broker may run in another control group than this command.
            if let Some(Err(error)) = configuration.settings.memory_limit.map(|limit| limit.check_here()) {
                tell(format_args!("warning: the broker would not start here: {error}"));
            }
            match is_replicated {
                true => replicas::check(&configuration)?,
                false => configuration.check_membership()?,
            }
            print(format_args!("{sources}: ok"))
        }
        ConfigCommand::Example => print(EXAMPLE.trim_end()),
        #[cfg(feature = "gateway")]
        ConfigCommand::Import { file } => import::run(&file),
        #[cfg(feature = "gateway")]
        ConfigCommand::Password { name } => password::run(&name),
    }
}

/// The contents of a configuration file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Configuration {
    pub(crate) node: NodeConfig,
    pub(crate) settings: Settings,
    pub(crate) gateway: gateway::Config,
    pub(crate) access: AccessRules,
    pub(crate) tables: tables::Config,
    pub(crate) replicas: replicas::Config,
    /// Warnings about rights whose filters are unlikely to match.
    pub(crate) warnings: Vec<String>,
    /// The file's `data_dir`, if it depends on the working directory.
    pub(crate) relative_data_dir: Option<RelativeDataDir>,
}

impl Configuration {
    pub(crate) fn print_warnings(&self) {
        for warning in &self.warnings {
            tell(format_args!("warning: {warning}"));
        }
    }

    /// Prints the absolute path of a relative data directory. Unlike other paths, it is not relative to the
    /// configuration file.
    fn warn_of_relative_data_dir(&self) {
        if let Some(relative) = self.node.data_dir.as_ref().filter(|path| path.is_relative())
            && let Ok(whole) = std::path::absolute(relative)
        {
            tell(format_args!(
                "warning: data_dir is relative to the working directory of `enroute run`, and is {} from here; \
                 use an absolute path, or set data_dir_relative_to = \"file\"",
                whole.display()
            ));
        }
    }

    /// Checks the settings that decide who may connect, including those that the data directory holds.
    fn check_membership(&mut self) -> Result<(), Failure> {
        let invalid = |error: NodeError| Failure::new("the broker would not start").because(&error);
        match &self.node.data_dir {
            // The directory of a service belongs to another user.
            Some(directory) if is_forbidden(&directory.join("identity.key")) => {
                tell(format_args!(
                    "warning: the key and the stored settings in {} are not checked: permission denied",
                    directory.display()
                ));
                self.warn_of_exposure();
            }
            directory => {
                let keypair = directory.as_deref().map(read_keypair).transpose().map_err(invalid)?.flatten();
                let own = keypair.map(|keypair| keypair.public().to_peer_id());
                let restored = self.settings.restore_membership(&mut self.node, own).map_err(invalid)?;
                if !restored.is_empty() {
                    tell(format_args!(
                        "note: stored in the data directory and still in effect: {}",
                        restored.join(", ")
                    ));
                }
                self.check_invited(own)?;
                if self.relative_data_dir.as_ref().is_some_and(RelativeDataDir::may_be_elsewhere) {
                    self.warn_of_exposure();
                } else if let Err(error) = self.check_exposure() {
                    return Err(if own.is_some() { invalid(error) } else { invalid(error).hint(OTHER_DIRECTORY) });
                }
            }
        }
        let invitation = self.settings.invitation.as_deref().and_then(|line| read_invitation(line).ok());
        if let Some((invitation, _)) = invitation
            && let Some(warning) = invitation.expiry_warning(unix_seconds())
        {
            tell(format_args!("warning: {warning}: create a new one with `enroute invite --peer {}`", invitation.peer));
        }
        Ok(())
    }

    /// Checks that the settings say who may connect from other machines.
    pub(crate) fn check_exposure(&self) -> Result<(), NodeError> {
        self.settings.check_exposure(&self.node, self.access.count() > 0)
    }

    /// Replaces that check if the stored membership is unknown. It offers no line, which could open a closed broker.
    pub(crate) fn warn_of_exposure(&self) {
        if self.check_exposure().is_err() {
            tell(
                "warning: these settings do not say who may connect from other machines, so the broker starts only if \
                 its data directory has stored that; otherwise `enroute run` prints the lines to add",
            );
        }
    }

    /// Checks that the invitation is for the key in the data directory.
    pub(crate) fn check_invited(&self, own: Option<PeerId>) -> Result<(), Failure> {
        let Some(line) = &self.settings.invitation else { return Ok(()) };
        let invited = read_invitation(line).map_err(Failure::new)?.0.peer;
        match own {
            Some(own) if own == invited => Ok(()),
            Some(own) => Err(Failure::new(format!("the invitation is for {invited}, but this broker is {own}"))
                .hint(format!("create one with `enroute invite --peer {own}`"))),
            None => {
                Err(Failure::new(format!("the invitation is for {invited}, but this broker would get a new identity"))
                    .hint("set data_dir to the directory for which `enroute key --data-dir DIR` prints that peer id"))
            }
        }
    }

    /// Fails if two listeners would use the same port.
    pub(crate) fn check_ports(&self) -> Result<(), String> {
        let of_node =
            self.node.listen.iter().filter_map(|address| Some(("listen", socket_address(&address.to_string())?)));
        let default = socket_address(DEFAULT_LISTEN).filter(|_| self.node.listen.is_empty());
        let of_node = of_node.chain(default.map(|address| ("listen", address)));
        let mut taken: Vec<(&str, SocketAddr)> = Vec::new();
        for (name, address) in of_node.chain(self.gateway.listen_addresses()).chain(self.replicas.listen_addresses()) {
            let clashes = |(_, other): &&(&str, SocketAddr)| {
                other.port() == address.port()
                    && other.is_ipv4() == address.is_ipv4()
                    && (other.ip() == address.ip() || other.ip().is_unspecified() || address.ip().is_unspecified())
            };
            if let Some((other, _)) = taken.iter().find(clashes).filter(|_| address.port() != 0) {
                let port = address.port();
                let whose = if default.is_some() && *other == "listen" { "the default of " } else { "" };
                return Err(format!("{whose}`{other}` and `{name}` both use port {port}: give each its own port"));
            }
            taken.push((name, address));
        }
        Ok(())
    }
}

fn is_forbidden(file: &Path) -> bool {
    std::fs::File::open(file).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

/// The address of a TCP listener.
pub(crate) fn socket_address(address: &str) -> Option<SocketAddr> {
    let mut parts = address.split('/').skip(2);
    let ip = parts.next()?;
    let protocol = parts.next()?;
    let port = parts.next()?;
    if protocol == "tcp" { Some(SocketAddr::new(ip.parse().ok()?, port.parse().ok()?)) } else { None }
}

/// The settings that need the location of the configuration file.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PathSettings {
    /// A separate file with the access rules.
    access_file: Option<PathBuf>,
    data_dir_relative_to: Option<DataDirBase>,
}

/// Reads a configuration file in UTF-8 or UTF-16, if there is one, and applies the variables to it.
pub(crate) fn load(file: Option<&Path>, environment: &Environment) -> Result<Configuration, Failure> {
    let text = file.map(read_text).transpose()?.unwrap_or_default();
    let (mut configuration, paths) = combine(file, &text, environment)?;
    // Relative paths are resolved against the configuration file's directory.
    let directory = file.and_then(Path::parent).unwrap_or(Path::new(""));
    configuration.gateway.resolve_paths(directory);
    #[cfg(feature = "gateway")]
    if file.is_some() {
        configuration.gateway.read_client_tokens(directory)?;
    }
    configuration.settings.ca_file = configuration.settings.ca_file.map(|file| directory.join(file));
    configuration.replicas.file = configuration.replicas.file.map(|file| directory.join(file));
    let base = paths.data_dir_relative_to;
    if let (Some(_), Some(data_dir)) = (file, &mut configuration.node.data_dir) {
        let relative = RelativeDataDir::resolve(data_dir, directory, base).context("cannot resolve `data_dir`")?;
        // Like an option, a variable is given where the working directory is known.
        configuration.relative_data_dir = relative.filter(|_| !environment.names().contains(&DATA_DIR_VARIABLE));
    } else if base == Some(DataDirBase::File) {
        return Err(Failure::new("`data_dir_relative_to = \"file\"` needs a configuration file and `data_dir`"));
    }
    if let Some(other) = paths.access_file {
        let other = directory.join(other);
        let text = read_text(&other)?;
        configuration.access =
            rules(&text).map_err(|error| parse_failure(other.display(), secrets::hide(error, &text)))?;
        configuration.warnings.extend(rights::warnings(&text));
    }
    Ok(configuration)
}

fn combine(
    file: Option<&Path>,
    text: &str,
    environment: &Environment,
) -> Result<(Configuration, PathSettings), Failure> {
    let in_file = |error| parse_failure(file.unwrap_or(Path::new("")).display(), secrets::hide(error, text));
    let Some(table) = text.parse::<toml::Table>().ok().filter(|_| !environment.is_empty()) else {
        return parse(text).map_err(in_file);
    };
    environment::parse_merged(&table, environment.overrides()?, parse).map_err(|conflict| {
        if !conflict.variables.is_empty() {
            return parse_failure(conflict.variables.join(" and "), conflict.message);
        }
        // The file alone gives the line number, unless its first error is one that a variable overrides.
        let located = parse(text).err().filter(|error| environment::without_position(error) == conflict.message);
        in_file(located.unwrap_or(conflict.message))
    })
}

/// The message shows the line with a caret. The hint names typical artefacts of copy and paste in that line.
fn parse_failure(source: impl Display, error: String) -> Failure {
    let hint = if error.contains(['\u{a0}', '\u{202f}', '\u{200b}', '\u{3000}']) {
        "the line has a no-break space or another invisible character, as copied text often does: retype it"
    } else if error.contains(['“', '”', '„', '‘', '’']) {
        "the line has curly quotes: write strings between plain quotes, \" or '"
    } else if error.contains("```") {
        "the lines with ``` are Markdown: remove them"
    } else if source.to_string().ends_with("mosquitto.conf") {
        "convert a Mosquitto configuration with `enroute config import`"
    } else {
        "`enroute config example` prints every setting with an explanation"
    };
    Failure::new(format!("in {source}")).showing(environment::suggestion::with_suggestion(&error)).hint(hint)
}

fn parse(text: &str) -> Result<(Configuration, PathSettings), String> {
    let warnings = rights::warnings(text);
    let (text, gateway) = table::split_off(text, "gateway");
    let (text, access) = table::split_off(&text, "access");
    let (text, paths) = table::split_off_all(&text, &["access_file", "data_dir_relative_to"]);
    let (text, tables) = table::split_off(&text, "table");
    let (text, replicas) = table::split_off_all(&text, replicas::SETTINGS);
    let (node, mut settings) = Settings::from_toml(&text).map_err(|error| error.to_string())?;
    let access = AccessRules::from_toml(&access).map_err(|error| error.to_string())?;
    let paths: PathSettings = toml::from_str(&paths).map_err(|error| error.to_string())?;
    if access.count() > 0 && paths.access_file.is_some() {
        return Err("the file has both access rules and an access_file: put all rules in one place".into());
    }
    let gateway = gateway::Config::read(&gateway)?;
    settings.has_gateway_users = gateway.has_users();
    let tables = tables::Config::read(&tables)?;
    let replicas = toml::from_str(&replicas).map_err(|error| error.to_string())?;
    Ok((Configuration { node, settings, gateway, access, tables, replicas, warnings, relative_data_dir: None }, paths))
}

/// Parses an `access_file`, which must contain at least one rule.
fn rules(text: &str) -> Result<AccessRules, String> {
    let rules = AccessRules::from_toml(text).map_err(|error| error.to_string())?;
    if rules.count() == 0 {
        Err("this file has no access rule: each rule begins with [[access.rule]]".into())
    } else {
        Ok(rules)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf16_configuration_is_read() {
        let directory = enroute_testkit::TempDir::new("config");
        let file = directory.join("enroute.toml");
        let text = "\u{feff}name = 'Zürich'\r\n";
        let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&file, bytes).unwrap();
        let loaded = load(Some(&file), &Environment::default());
        assert_eq!(loaded.unwrap_or_else(|_| panic!("refused")).settings.name.as_deref(), Some("Zürich"));
    }

    #[test]
    fn hints_name_copy_and_paste_artefacts() {
        for (text, cause) in [("name =\u{a0}'hub'", "no-break"), ("name = “hub”", "curly"), ("```toml\n", "Markdown")]
        {
            let failure = format!("{:?}", parse_failure("enroute.toml", parse(text).err().unwrap()));
            assert!(failure.contains(cause), "{failure}");
        }
    }

    #[test]
    fn port_conflicts_are_detected() {
        let clash = |text: &str| parse(text).unwrap().0.check_ports();
        assert_eq!(
            clash("listen = ['0.0.0.0:7440', '[::]:7440', '0.0.0.0:0', '0.0.0.0:0']\ngateway.http = '7480'"),
            Ok(())
        );
        assert!(clash("listen = ['0.0.0.0:7440', '127.0.0.1:7440']").unwrap_err().contains("`listen` and `listen`"));
        assert!(clash("gateway.http = '7480'\ngateway.mqtt = '0.0.0.0:7480'").unwrap_err().contains("port 7480"));
        assert!(clash("gateway.http = '7440'").unwrap_err().contains("the default of `listen` and `http`"));
        assert_eq!(clash("listen = ['localhost:7441']\ngateway.http = '7440'"), Ok(()));
    }

    #[test]
    fn the_example_is_the_default_and_names_every_field() {
        let (Configuration { node: example, settings, .. }, _) = parse(EXAMPLE).unwrap();
        assert_eq!(example, NodeConfig { listen: vec![DEFAULT_LISTEN.parse().unwrap()], ..NodeConfig::default() });
        let mut default = Settings::default();
        default.history_age = Some(default.max_age());
        assert_eq!(settings, default);
        let every_field = NodeConfig { data_dir: Some("x".into()), merge_filters: Some(1), ..NodeConfig::default() };
        let fields: toml::Table = toml::from_str(&toml::to_string(&every_field).unwrap()).unwrap();
        let settings: toml::Table = toml::from_str(&toml::to_string(&settings).unwrap()).unwrap();
        for field in fields.keys().chain(settings.keys()).chain([&"name".to_owned()]) {
            assert!(EXAMPLE.contains(&format!("{field} = ")), "{field} is missing");
        }
    }
}
