//! `enroute config import`: converts a Mosquitto configuration.
//!
//! No listener is more open than the original. One whose restrictions cannot be converted refuses all clients. Access
//! rules keep local programs from publishing and subscribing through the broker's own port, but leave them the admin
//! right, which gives no access to messages or sessions. The password file and the ACL file are used as they are.

mod listeners;
mod options;
mod source;

use crate::commands::gateway;
use crate::failure::Failure;
use crate::output::{print, tell};
use crate::table::printable;
use enroute_filter::Limit;
use enroute_gateway::GatewayError;
use listeners::Listener;
use options::{Scope, scope};
use source::Directive;
use std::collections::{BTreeMap, HashSet};
use std::fmt::{self, Write};
use std::path::{Path, PathBuf};

/// Mosquitto keeps sessions for ever by default.
const NO_EXPIRY: &str = "36500d";
/// Mosquitto's default of `max_inflight_messages`.
const MOSQUITTO_MAX_INFLIGHT: i64 = 20;
/// The directories of the two Debian packages. Neither service can write to that of the other.
const MOSQUITTO_DATA: &str = "/var/lib/mosquitto";
const ENROUTE_DATA: &str = "/var/lib/enroute";

const ALLOW_LIST: &str = "\
# Other brokers can read every message. This peer id is a placeholder: replace it with those of your brokers.
allow = [\"QmNLei78zWmzUdbeRB3CiUfAizWUrbeeZh5K1rhAQKCh51\"]
";

const ACCESS_RULES: &str = r#"
# The settings above restrict the gateway's clients.
[[access.rule]]
name = "gateway"
who = ["gateway"]
publish = "TRUE"
subscribe = "TRUE"
admin = true

# Local programs reach the broker's own port without a password. They may use `enroute status` and the other admin
# commands. To allow `enroute pub` and `enroute sub` too, add publish = "TRUE" and subscribe = "TRUE".
[[access.rule]]
name = "local programs"
who = ["*"]
admin = true
"#;

/// A conversion in progress.
struct Import<'a> {
    file: &'a Path,
    /// The options that were not converted, with the reasons.
    skipped: Vec<String>,
    /// Differences that the operator should know.
    notes: Vec<String>,
    /// The lines of both lists.
    seen: HashSet<String>,
}

/// The options of one listener, or the global ones, in the order of the files.
#[derive(Clone, Default)]
struct Options(Vec<Directive>);

/// The settings of one TOML table.
#[derive(Default)]
struct Settings(Vec<(&'static str, toml::Value)>);

/// Prints the configuration to standard output, and everything that it lacks to standard error.
pub(super) fn run(file: &Path) -> Result<(), Failure> {
    let mut import = Import { file, skipped: Vec::new(), notes: Vec::new(), seen: HashSet::new() };
    let directives = source::read(file)?;
    let body = import.convert(directives.clone())?;
    for unused in directives.iter().filter(|directive| !directive.is_handled.get()) {
        import.skip(unused, "another line overrides it, or it has no effect with the other options");
    }
    import.check_files(&body)?;
    let skipped = import.skipped.iter().map(|line| format!("not converted: {line}"));
    let lines = skipped.chain(import.notes.iter().map(|line| format!("note: {line}")));
    let mut text = format!("# Converted from {}.\n", printable(&file.display().to_string()));
    for line in lines.map(|line| printable(&line)) {
        let _ = writeln!(text, "# {line}");
        tell(line);
    }
    print(format_args!("{text}\n{}", body.trim()))
}

impl Import<'_> {
    fn skip(&mut self, directive: &Directive, reason: &str) {
        directive.is_handled.set(true);
        let line = format!("{directive}: {reason}");
        self.skipped.extend(self.seen.insert(line.clone()).then_some(line));
    }

    fn note(&mut self, line: String) {
        self.notes.extend(self.seen.insert(line.clone()).then_some(line));
    }

    fn copy_path(&self, option: Option<&Directive>, name: &'static str, to: &mut Settings) -> Result<(), Failure> {
        if let Some(option) = option {
            to.set(name, option.path(self.file)?.display().to_string());
        }
        Ok(())
    }

    fn convert(&mut self, directives: Vec<Directive>) -> Result<String, Failure> {
        let (global, of_listeners) = self.sort(directives)?;
        let mut listeners = Vec::new();
        for options in of_listeners {
            listeners.extend(self.listener(&Options([global.0.clone(), options.0].concat()))?);
        }
        if listeners.is_empty() {
            let failure = Failure::new(format!("no listener of {} can be converted", self.file.display()));
            return Err(failure.showing(self.skipped.join("\n")));
        }
        let mut text = self.storage(&global)?.to_string();
        let limits = self.limits(&global)?;
        let is_restricted = !listeners.iter().any(|listener| listener.is_unrestricted);
        if is_restricted {
            text += ALLOW_LIST;
            self.note("`enroute pub`, `enroute sub` and other brokers are refused until you allow them".into());
        }
        // Files that all listeners share also protect any address that is added later.
        let is_shared = !global.is_true("per_listener_settings")? && !listeners.iter().any(|it| it.is_closed);
        if is_shared && !listeners[0].files.0.is_empty() {
            let _ = write!(text, "\n[gateway]\n{}", listeners[0].files);
        }
        for Listener { socket, admission, files, is_closed, .. } in &listeners {
            let _ = write!(text, "\n[[gateway.listeners]]\n{socket}");
            let _ = match (is_closed, is_shared) {
                (true, _) => {
                    let withheld = format!("{admission}{files}").trim_end().replace('\n', "\n# ");
                    writeln!(text, "anonymous = false\n# Not all restrictions were converted. Withheld:\n# {withheld}")
                }
                (false, true) => write!(text, "{admission}"),
                (false, false) => write!(text, "{admission}{files}"),
            };
        }
        let _ = write!(text, "\n[gateway.limits]\n{limits}{}", if is_restricted { ACCESS_RULES } else { "" });
        Ok(text)
    }

    /// Returns the global options, and those of each listener.
    fn sort(&mut self, directives: Vec<Directive>) -> Result<(Options, Vec<Options>), Failure> {
        // The first listener is the default one, and is current at the start of each file.
        let mut global = Options::default();
        let mut listeners = vec![Options::default()];
        let mut current = BTreeMap::new();
        let mut is_per_listener = false;
        let mut has_security = false;
        for directive in directives {
            let scope = scope(&directive.name);
            if directive.name == "per_listener_settings" {
                is_per_listener = directive.boolean()?;
                if has_security && is_per_listener != global.is_true("per_listener_settings")? {
                    return Err(directive.invalid("it must precede all security settings"));
                }
            }
            has_security |= scope == Scope::Security;
            match scope {
                Scope::NewListener => {
                    current.insert(directive.file_number, listeners.len());
                    listeners.push(Options(vec![directive]));
                }
                Scope::DefaultListener => listeners[0].0.push(directive),
                Scope::Security if !is_per_listener => global.0.push(directive),
                Scope::Listener | Scope::Security => {
                    listeners[current.get(&directive.file_number).copied().unwrap_or(0)].0.push(directive);
                }
                Scope::Global => global.0.push(directive),
                Scope::Unsupported(reason) => self.skip(&directive, reason),
                Scope::Unknown => {
                    let failure = directive.invalid("this is not a Mosquitto option");
                    return Err(failure.hint("correct its name, or remove the line"));
                }
            }
        }
        if listeners.len() > 1 && listeners[0].get("port").or(listeners[0].get("bind_address")).is_none() {
            for stray in &listeners.remove(0).0 {
                self.skip(stray, "no `listener` line precedes it in its file, so Mosquitto ignores it too");
            }
        }
        Ok((global, listeners))
    }

    fn storage(&mut self, global: &Options) -> Result<Settings, Failure> {
        let mut settings = Settings::default();
        if global.is_true("persistence")? {
            let location = global.get("persistence_location").map(|option| option.path(self.file)).transpose()?;
            let directory = match location {
                Some(location) if location == Path::new(MOSQUITTO_DATA) => PathBuf::from(ENROUTE_DATA),
                Some(location) => location.join("enroute"),
                None => std::path::absolute(self.file.with_file_name("enroute-data")).unwrap_or(ENROUTE_DATA.into()),
            };
            settings.set("data_dir", directory.display().to_string());
            self.note("the sessions and retained messages in Mosquitto's database are not imported".into());
        }
        Ok(settings)
    }

    fn limits(&mut self, global: &Options) -> Result<Settings, Failure> {
        let mut limits = Settings::default();
        let short = i64::from(u16::MAX);
        let payload = Limit::Payload.default_maximum() as i64;
        for (name, setting, largest) in [
            ("global_max_connections", "max_connections", i64::MAX),
            ("max_inflight_messages", "max_inflight", short),
            ("max_queued_messages", "max_queued_messages", i64::from(u32::MAX)),
            ("max_packet_size", "max_packet_size", payload),
            ("message_size_limit", "max_payload_size", payload),
        ] {
            let Some(option) = global.get(name) else { continue };
            match option.number()? {
                // Mosquitto does not count the messages in flight.
                limit if name == "max_queued_messages" && limit > 0 => {
                    let in_flight = global.positive("max_inflight_messages")?.unwrap_or(MOSQUITTO_MAX_INFLIGHT);
                    limits.set(setting, limit.saturating_add(in_flight).min(largest));
                }
                limit if (1..=largest).contains(&limit) => limits.set(setting, limit),
                _ if largest == payload => self.skip(option, "a message has at most 1 MiB"),
                _ => self.skip(option, &format!("`{setting}` cannot be unlimited, so its default applies")),
            }
        }
        if let Some(option) = global.get("max_topic_alias") {
            limits.set("max_topic_aliases", option.number()?.clamp(0, short));
        }
        if let Some(seconds) = global.positive("max_keepalive")? {
            limits.set("max_keep_alive", format!("{}s", seconds.min(short)));
        }
        if let Some(option) = global.get("sys_interval") {
            limits.set("sys_interval", format!("{}s", option.number()?.clamp(0, short)));
        }
        let expiry = global.get("persistent_client_expiration").map(expiry).transpose()?;
        limits.set("max_session_expiry", expiry.unwrap_or_else(|| NO_EXPIRY.to_owned()));
        Ok(limits)
    }

    /// Loads the files that the result names. Only a certificate may be unusable, because its key is often unreadable
    /// for the user who converts.
    fn check_files(&mut self, text: &str) -> Result<(), Failure> {
        let invalid = |reason: String| Failure::new("the converted configuration is invalid").showing(reason);
        let config = gateway::Config::read(text).map_err(invalid)?.gateway;
        match config.check_files() {
            Ok(warning) => self.notes.extend(warning),
            Err(error @ GatewayError::Certificate { .. }) => {
                self.note(format!("the broker will not start yet: {error}"))
            }
            Err(error) => return Err(Failure::new("cannot use a file that the configuration names").because(&error)),
        }
        Ok(())
    }
}

/// Converts a duration such as `14d`, in which `m` stands for months.
fn expiry(option: &Directive) -> Result<String, Failure> {
    let units = [('s', 1, 's'), ('h', 1, 'h'), ('d', 1, 'd'), ('w', 7, 'd'), ('m', 30, 'd'), ('y', 365, 'd')];
    let converted = units.into_iter().find_map(|(unit, factor, to)| {
        let number: u32 = option.word().strip_suffix(unit)?.parse().ok()?;
        Some(if number == 0 { NO_EXPIRY.to_owned() } else { format!("{}{to}", number.checked_mul(factor)?) })
    });
    converted.ok_or_else(|| option.invalid("expected a number and one of the units h, d, w, m and y"))
}

impl Options {
    fn all(&self, name: &str) -> impl Iterator<Item = &Directive> {
        self.0.iter().filter(move |directive| directive.name == name)
    }

    /// Returns the last occurrence of an option.
    fn get(&self, name: &str) -> Option<&Directive> {
        self.0.iter().rfind(|directive| directive.name == name)
    }

    /// Returns an option that Mosquitto accepts only once.
    fn only(&self, name: &str) -> Result<Option<&Directive>, Failure> {
        self.all(name).nth(1).map_or(Ok(self.get(name)), |second| Err(second.invalid("it is set twice")))
    }

    fn if_true(&self, name: &str) -> Result<Option<&Directive>, Failure> {
        let Some(option) = self.get(name) else { return Ok(None) };
        Ok(option.boolean()?.then_some(option))
    }

    fn is_true(&self, name: &str) -> Result<bool, Failure> {
        Ok(self.if_true(name)?.is_some())
    }

    /// Returns a limit, unless it is 0 or negative, which means that there is none.
    fn positive(&self, name: &str) -> Result<Option<i64>, Failure> {
        Ok(self.get(name).map(Directive::number).transpose()?.filter(|number| *number > 0))
    }
}

impl Settings {
    fn set(&mut self, name: &'static str, value: impl Into<toml::Value>) {
        self.0.push((name, value.into()));
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(name, value)| writeln!(f, "{name} = {value}"))
    }
}
