//! A broker process: `enroute run` with a generated configuration.

use crate::RealError;
use crate::clock::Clock;
use crate::generated;
use crate::log::{Log, Reader};
use crate::platform::{Signal, fill_disk, signal, tie_to_this_process};
use crate::ports::Ports;
use enroute_client::{Builder, Client};
use enroute_netsim::RetentionPolicy;
use std::ffi::OsString;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

/// The time limit for a broker's start.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The time limit for a stop, which exceeds the default of a broker's `shutdown_timeout`.
const STOP_TIMEOUT: Duration = Duration::from_secs(45);

const STANDARD_KEEP_ALIVE_MS: u64 = 1_000;

/// Makes the file size limit act like a full disk: writes fail, and the process survives.
const IGNORE_XFSZ: &str = "trap '' XFSZ";

/// The software name that distinguishes the monitor from other clients in a broker's status.
pub(crate) const MONITOR: &str = "monitor";

/// The file that a hub of a fleet reads beside its configuration.
pub(crate) const FLEET_TOKENS: &str = "fleet-tokens.toml";

/// The settings with which a broker is started and restarted.
#[derive(Clone, Debug)]
pub(crate) struct ProcessConfig {
    pub(crate) name: String,
    /// The directory with its data, configuration and log.
    pub(crate) folder: PathBuf,
    /// The listening address. The system chooses a port at each start, unless there are `ports`.
    pub(crate) host: IpAddr,
    /// The addresses that it dials.
    pub(crate) peers: Vec<SocketAddr>,
    pub(crate) keep_alive_ms: Option<u64>,
    pub(crate) merge: bool,
    /// The limit in bytes of each link's event queue, if it differs from the default.
    pub(crate) queue: Option<u64>,
    /// The command prefix that runs the program in its network namespace.
    pub(crate) within: Vec<String>,
    /// Its adjustable wall clock, if it has one.
    pub(crate) clock: Option<Clock>,
    /// Whether its disk is full.
    pub(crate) disk_full: bool,
    /// Further settings. A `gateway` among them must serve MQTT.
    pub(crate) settings: toml::Table,
    /// Whether `folder` comes from `enroute fleet`. Its configuration file, which has a gateway, then stays unchanged,
    /// and the settings above reach the broker as environment variables.
    pub(crate) is_provisioned: bool,
    pub(crate) profile: Profile,
    /// Set if the broker serves applications. It then has a gateway and its name, and inherits no settings.
    pub(crate) ports: Option<Ports>,
    pub(crate) own: OwnConfig,
}

/// The user's configuration of a broker, with the additions that keep the network working.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnConfig {
    /// They are merged into the generated settings.
    pub(crate) settings: toml::Table,
    /// The text of [`FLEET_TOKENS`].
    pub(crate) fleet_tokens: Option<String>,
    /// The directory with the monitor's key. Default: a new key.
    pub(crate) monitor_identity: Option<PathBuf>,
    pub(crate) monitor_invitation: Option<String>,
}

/// The settings that a scenario's steps give a broker.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Profile {
    metered: bool,
    keep_unwanted_local: bool,
    archive: bool,
    retention: Retention,
}

/// The limits of a log. Without one, the broker has its default.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Retention {
    pub(crate) bytes: Option<NonZeroU64>,
    pub(crate) age_ms: Option<u64>,
    pub(crate) policy: RetentionPolicy,
}

/// The part of a [`Profile`] that one step sets.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Setting {
    Uplink { metered: bool, keep_unwanted_local: bool },
    Archive(bool),
    Retention(Retention),
}

impl Profile {
    pub(crate) fn set(&mut self, setting: Setting) {
        match setting {
            Setting::Uplink { metered, keep_unwanted_local } => {
                self.metered = metered;
                self.keep_unwanted_local = keep_unwanted_local;
            }
            Setting::Archive(is_enabled) => self.archive = is_enabled,
            Setting::Retention(retention) => self.retention = retention,
        }
    }
}

/// A running broker. Dropping it kills the process.
pub(crate) struct Process {
    child: Child,
    log: Log,
    /// Kept open so that the broker does not write to a broken pipe.
    _stdout: BufReader<ChildStdout>,
    /// The broker's id in hexadecimal. A restart does not change it.
    pub(crate) id: String,
    /// The listening address of this process.
    pub(crate) address: SocketAddr,
    /// A session that only requests the broker's status. A broker with a gateway among its settings has none, because
    /// its cost is measured.
    pub(crate) monitor: Option<Client>,
    pub(crate) gateway: Gateway,
    stop_timeout: Duration,
}

/// The addresses of a broker's gateway.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Gateway {
    pub(crate) http: Option<SocketAddr>,
    pub(crate) mqtt: Option<SocketAddr>,
}

impl Process {
    /// Starts a broker and waits until it serves clients.
    pub(crate) async fn start(program: &Path, plan: &ProcessConfig) -> Result<Process, RealError> {
        let failed = |reason: String| RealError::Start { broker: plan.name.clone(), reason };
        let config = plan.file();
        if !plan.is_provisioned {
            plan.write_files().map_err(|error| failed(format!("{}: {error}", config.display())))?;
        }
        let limit = if plan.disk_full { "; ulimit -S -f 0" } else { "" };
        let mut command = Command::new("sh");
        command.arg("-c").arg(format!("{IGNORE_XFSZ}{limit}; exec \"$@\"")).arg("sh").args(&plan.within).arg(program);
        command.arg("run").arg("--config").arg(&config).env_remove("ENROUTE_BROKER");
        if plan.is_provisioned {
            command.envs(plan.variables());
        }
        if plan.ports.is_some() {
            // Such variables could make it listen on other interfaces, or join the user's own network.
            for name in broker_variables() {
                command.env_remove(name);
            }
        }
        tie_to_this_process(&mut command).map_err(|error| failed(format!("cannot run `sh`: {error}")))?;
        if let Some(clock) = &plan.clock {
            command.envs(clock.environment());
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(|error| failed(format!("{}: {error}", program.display())))?;
        let (stdout, stderr) =
            child.stdout.take().zip(child.stderr.take()).ok_or_else(|| failed("no output".into()))?;
        let log = Log::keep(stderr, &plan.folder.join("log")).map_err(|error| failed(error.to_string()))?;
        let mut stdout = BufReader::new(stdout);
        let is_measured = plan.is_provisioned || plan.settings.contains_key("gateway");
        let has_gateway = is_measured || plan.ports.is_some();
        let greeting = timeout(START_TIMEOUT, greeting(&mut stdout, has_gateway)).await.ok().flatten();
        let Some((id, address, gateway)) = greeting else {
            // The log is complete only after the process has exited.
            let _ = child.kill().await;
            return Err(failed(format!("it printed no listening address. Its log:\n{}", log.end().await)));
        };
        let monitor = match is_measured {
            true => None,
            false => Some(connect_monitor(address, &plan.own).await.map_err(failed)?),
        };
        // A broker keeps the user's time limit itself.
        let stop_timeout =
            if plan.own.settings.contains_key("shutdown_timeout") { Duration::MAX } else { STOP_TIMEOUT };
        Ok(Process { child, log, _stdout: stdout, id, address, monitor, gateway, stop_timeout })
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// Stops the broker cleanly and waits until it has exited, which it must do with one of these codes.
    pub(crate) async fn stop(mut self, codes: &[i32]) -> io::Result<()> {
        signal(&self.child, Signal::Terminate)?;
        match timeout(self.stop_timeout, self.child.wait()).await?? {
            status if status.code().is_some_and(|code| codes.contains(&code)) => Ok(()),
            status => {
                Err(io::Error::other(format!("a broker stopped with {status}. Its log:\n{}", self.log.end().await)))
            }
        }
    }

    /// Stops or resumes the process.
    pub(crate) fn freeze(&self, frozen: bool) -> io::Result<()> {
        signal(&self.child, if frozen { Signal::Stop } else { Signal::Continue })
    }

    /// Makes the disk full, or frees it. Pipes and sockets are unaffected.
    pub(crate) fn fill_disk(&self, full: bool) -> io::Result<()> {
        fill_disk(&self.child, full)
    }

    /// Sets the behaviour of the log's reader.
    pub(crate) fn log_reader(&self, reader: Reader) {
        self.log.reader(reader);
    }

    /// The exit status, if the process has exited.
    pub(crate) fn ended(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }

    /// The whole log of a process that has exited.
    pub(crate) async fn into_log(self) -> String {
        self.log.end().await
    }

    /// Kills the process and waits until it has exited.
    pub(crate) async fn kill(mut self) -> io::Result<()> {
        match self.ended()? {
            Some(_) => Ok(()),
            None => self.child.kill().await,
        }
    }
}

impl ProcessConfig {
    /// The path of the configuration file.
    pub(crate) fn file(&self) -> PathBuf {
        self.folder.join("enroute.toml")
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// Whether the gateway serves HTTP and MQTT over TLS.
    pub(crate) fn has_tls(&self) -> bool {
        self.own.settings.get("gateway").is_some_and(|gateway| gateway.get("certificate").is_some())
    }

    fn write_files(&self) -> io::Result<()> {
        std::fs::create_dir_all(&self.folder)?;
        generated::write(&self.file(), &self.config().to_string())?;
        let tokens = self.folder.join(FLEET_TOKENS);
        match &self.own.fleet_tokens {
            Some(text) => generated::write(&tokens, text),
            None => generated::remove(&tokens),
        }
    }

    /// The variables that override a provisioned file. They leave out the data directory, which that file names.
    fn variables(&self) -> impl Iterator<Item = (String, String)> {
        let text = |value: &toml::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        self.config().into_iter().filter(|(name, _)| name != "data_dir").map(move |(name, value)| {
            let value = value
                .as_array()
                .map_or_else(|| text(&value), |list| list.iter().map(text).collect::<Vec<_>>().join(","));
            (format!("ENROUTE_RUN_{}", name.to_ascii_uppercase()), value)
        })
    }

    /// The contents of the configuration file.
    pub(crate) fn config(&self) -> toml::Table {
        let mut table = self.generated();
        merge(&mut table, self.own.settings.clone());
        table
    }

    /// The settings that follow from the scenario.
    pub(crate) fn generated(&self) -> toml::Table {
        let peers = self.peers.iter().map(|&peer| toml::Value::from(multiaddress(peer).to_string()));
        let listen = multiaddress(self.ports.map_or(SocketAddr::new(self.host, 0), |ports| ports.broker)).to_string();
        // A file with a relative path creates no broker from another working directory.
        let data = std::path::absolute(self.data_dir()).unwrap_or_else(|_| self.data_dir());
        let data = data.to_string_lossy().into_owned();
        let mut table = self.settings.clone();
        table.insert("listen".into(), vec![listen].into());
        // Only this machine can reach the network namespace of a broker.
        if !self.host.is_loopback() {
            table.insert("open_network".into(), true.into());
        }
        table.insert("peers".into(), peers.collect::<Vec<_>>().into());
        table.insert("mesh".into(), false.into());
        table.insert("merge".into(), self.merge.into());
        table.insert("data_dir".into(), data.into());
        if let Some(Ports { http, mqtt, .. }) = self.ports {
            let listeners = [("http", http), ("mqtt", mqtt)].map(|(name, it)| (name.to_owned(), it.to_string().into()));
            table.insert("gateway".into(), toml::Table::from_iter(listeners).into());
            table.insert("name".into(), self.name.clone().into());
        }
        if self.profile.keep_unwanted_local {
            table.insert("keep_unwanted_local".into(), true.into());
        }
        if self.profile.archive {
            table.insert("archive".into(), true.into());
        }
        let Retention { bytes, age_ms, policy } = self.profile.retention;
        table.extend(bytes.map(|bytes| ("retention_size".to_owned(), bytes.to_string().into())));
        table.extend(age_ms.map(|age| ("history_age".to_owned(), format!("{age}ms").into())));
        if policy == RetentionPolicy::Refuse {
            table.insert("retention_policy".into(), "refuse".into());
        }
        if self.profile.metered {
            // The profile replaces the scenario's compression, unless that is off.
            table.insert("link_profile".into(), "metered".into());
            table.retain(|name, value| name != "compression" || value.as_str() == Some("off"));
        }
        // A metered broker refuses the standard interval, which it would replace.
        if let Some(keep_alive) = self.keep_alive_ms.filter(|&ms| !self.profile.metered || ms != STANDARD_KEEP_ALIVE_MS)
        {
            table.insert("keep_alive".into(), format!("{keep_alive}ms").into());
        }
        if let Some(queue) = self.queue {
            table.insert("link_queue_bytes".into(), i64::try_from(queue).unwrap_or(i64::MAX).into());
        }
        table
    }
}

/// Adds settings to others. Tables are merged, and other values replaced. Returns the names of the replaced lists.
pub(crate) fn merge(settings: &mut toml::Table, further: toml::Table) -> Vec<String> {
    let mut replaced = Vec::new();
    for (name, value) in further {
        match (settings.get_mut(&name), value) {
            (Some(toml::Value::Table(inner)), toml::Value::Table(further)) => {
                replaced.extend(merge(inner, further).iter().map(|list| format!("{name}.{list}")));
            }
            (old, value) => {
                if old.is_some_and(|old| old.is_array() && *old != value) {
                    replaced.push(name.clone());
                }
                settings.insert(name, value);
            }
        }
    }
    replaced
}

/// The names of this process's variables that would configure a broker.
pub(crate) fn broker_variables() -> impl Iterator<Item = OsString> {
    let names = std::env::vars_os().map(|(name, _)| name);
    names.filter(|name| name.to_ascii_uppercase().as_encoded_bytes().starts_with(b"ENROUTE_RUN_"))
}

async fn connect_monitor(address: SocketAddr, config: &OwnConfig) -> Result<Client, String> {
    // The monitor reconnects, because the broker may be frozen for longer than the idle timeout.
    let mut monitor = Builder::new(multiaddress(address)).software(MONITOR).reconnect(true);
    if let Some(directory) = &config.monitor_identity {
        monitor = monitor.identity(directory).map_err(|error| error.to_string())?;
    }
    if let Some(invitation) = &config.monitor_invitation {
        monitor = monitor.invitation(invitation);
    }
    monitor.connect().await.map_err(|error| error.to_string())
}

/// Reads the broker's id, its address and that of its gateway from the first lines of its output.
async fn greeting(stdout: &mut BufReader<ChildStdout>, has_gateway: bool) -> Option<(String, SocketAddr, Gateway)> {
    let mut lines = stdout.lines();
    let mut id = None;
    let mut address = None;
    let mut gateway = Gateway::default();
    while let Ok(Some(line)) = lines.next_line().await {
        match line.split_once(' ') {
            Some(("id", word)) => id = Some(word.to_owned()),
            Some(("listening", text)) => address = Some(socket_address(text)?),
            Some(("gateway", url)) => match url.split_once("://")? {
                ("http" | "https", text) => gateway.http = text.parse().ok(),
                ("mqtt" | "mqtts", text) => gateway.mqtt = text.parse().ok(),
                _ => {}
            },
            _ => {}
        }
        if let Some(address) = address.filter(|_| gateway.mqtt.is_some() == has_gateway) {
            return Some((id?, address, gateway));
        }
    }
    None
}

/// Converts an address to the form `/ip4/HOST/tcp/PORT`.
pub(crate) fn multiaddress(address: SocketAddr) -> enroute_client::Multiaddr {
    let text = match address.ip() {
        IpAddr::V4(host) => format!("/ip4/{host}/tcp/{}", address.port()),
        IpAddr::V6(host) => format!("/ip6/{host}/tcp/{}", address.port()),
    };
    text.parse().expect("numbers make an address")
}

/// Parses the form `/ip4/HOST/tcp/PORT`, and ignores anything after the port.
fn socket_address(text: &str) -> Option<SocketAddr> {
    let mut parts = text.split('/').skip(1);
    let (_, host, _, port) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
    Some(SocketAddr::new(host.parse().ok()?, port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_read_back() {
        let address: SocketAddr = "127.0.0.1:7440".parse().expect("an address");
        let text = multiaddress(address).to_string();
        assert_eq!(text, "/ip4/127.0.0.1/tcp/7440");
        assert_eq!(socket_address(&format!("{text}/p2p/12D3KooW")), Some(address));
        assert_eq!(socket_address("/dns4/somewhere"), None);
    }

    #[test]
    fn the_configuration_file_has_all_settings() {
        let plan = ProcessConfig {
            name: "b".into(),
            folder: "/tmp/b".into(),
            host: "127.0.0.1".parse().expect("an address"),
            peers: vec!["127.0.0.1:5".parse().expect("an address")],
            keep_alive_ms: Some(250),
            merge: false,
            queue: Some(5_000),
            within: Vec::new(),
            clock: None,
            disk_full: false,
            settings: toml::Table::new(),
            is_provisioned: false,
            profile: Profile::default(),
            ports: None,
            own: OwnConfig::default(),
        };
        let config = plan.config();
        assert_eq!(config["peers"][0].as_str(), Some("/ip4/127.0.0.1/tcp/5"));
        assert_eq!(config["listen"][0].as_str(), Some("/ip4/127.0.0.1/tcp/0"));
        assert_eq!(config["mesh"].as_bool(), Some(false));
        assert_eq!(config["link_queue_bytes"].as_integer(), Some(5_000));
        assert_eq!(config["keep_alive"].as_str(), Some("250ms"));
        assert_eq!(config.get("open_network"), None);
        let in_namespace = ProcessConfig { host: "10.1.2.2".parse().expect("an address"), ..plan };
        assert_eq!(in_namespace.config()["open_network"].as_bool(), Some(true));
        let kept = ProcessConfig { folder: "kept/b".into(), ..in_namespace };
        assert!(std::path::Path::new(kept.config()["data_dir"].as_str().expect("a path")).is_absolute());
    }
}
