//! Configures and starts the servers under test. All of them listen only on loopback.

use crate::driver::cannot_write;
use crate::forward::broker::{BrokerCommand, enroute_program};
use crate::forward::network::{System, free_port};
use crate::forward::process::Process;
use crate::forward::role::with_trust;
use enroute_testkit::TempDir;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The default path of the program with the clients of other systems.
pub(crate) const PEERS: &str = "crates/tools/bench/peers/target/release/enroute-bench-peers";

/// Creates a directory for the brokers' files beside this program, because the system's temporary directory may be in
/// memory, where a durable write costs nothing.
pub(crate) fn data_directory(label: &str) -> Result<TempDir, String> {
    let parent = beside_this_program("")?;
    TempDir::new_in(&parent, label).map_err(|error| cannot_write(&parent, &error))
}

/// Creates the directory of one of several brokers.
pub(crate) fn broker_directory(parent: &Path, number: usize) -> Result<PathBuf, String> {
    let path = parent.join(number.to_string());
    std::fs::create_dir_all(&path).map_err(|error| format!("cannot create {}: {error}", path.display()))?;
    Ok(path)
}

pub(crate) fn beside_this_program(name: &str) -> Result<PathBuf, String> {
    let own = std::env::current_exe().map_err(|error| format!("cannot find this program's path: {error}"))?;
    Ok(own.with_file_name(name))
}

fn require(program: &str) -> Result<PathBuf, String> {
    find(program).ok_or_else(|| format!("{program} is not installed; see crates/tools/bench/README.md"))
}

/// Starts `enroute run` as one broker of a chain. It slows the publisher down instead of dropping events, as the other
/// systems do.
pub(crate) fn start_enroute(
    name: &str,
    port: u16,
    upstream: Option<&str>,
    is_durable: bool,
    directory: &Path,
) -> Result<Process, String> {
    start_in_chain(BrokerCommand::new(&enroute_program(None)?, port), name, upstream, is_durable, directory)
}

/// As [`start_enroute`], for a command that the caller has chosen.
pub(crate) fn start_in_chain(
    mut broker: BrokerCommand,
    name: &str,
    upstream: Option<&str>,
    is_durable: bool,
    directory: &Path,
) -> Result<Process, String> {
    let settings =
        write(directory.join("enroute.toml"), "slow_subscriber = 'block'\nfull_link = 'block'\nmesh = false\n")?;
    let command = &mut broker.command;
    command.arg("--config").arg(settings).args(upstream.into_iter().flat_map(|address| ["--peer", address]));
    if is_durable {
        command.arg("--data-dir").arg(directory.join("data"));
    }
    broker.start(name)
}

/// Starts `enroute run` with default settings and one gateway, which `option` names.
pub(crate) fn start_gateway(option: &str, port: u16, directory: &Path) -> Result<Process, String> {
    let mut command = BrokerCommand::new(&enroute_program(None)?, 0).command;
    command.args([option, &format!("127.0.0.1:{port}")]);
    Process::start_listener("Enroute", &mut command, &[port], directory)
}

/// Starts nginx as a single process, with one channel of Debian's Nchan module at every path.
pub(crate) fn start_nchan(port: u16, subscribers: usize, directory: &Path) -> Result<Process, String> {
    let text = format!(
        "load_module /usr/lib/nginx/modules/ngx_nchan_module.so;\ndaemon off;\nmaster_process off;\npid nginx.pid;\n\
         events {{ worker_connections {}; }}\nhttp {{\naccess_log off;\nkeepalive_requests 1000000000;\n\
         server {{\nlisten 127.0.0.1:{port};\n\
         location / {{ nchan_pubsub; nchan_channel_id all; nchan_subscriber_first_message newest; }}\n}}\n}}\n",
        // nginx closes idle connections when fewer than a sixteenth are free.
        subscribers * 9 / 8 + 64
    );
    let mut command = Command::new(require("nginx")?);
    command.args(["-e", "stderr", "-p"]).arg(directory).arg("-c").arg(write(directory.join("nginx.conf"), &text)?);
    Process::start_listener("Nchan", &mut command, &[port], directory)
}

/// Finds a program on `PATH` or in `/usr/sbin`, where Debian installs servers.
pub fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain([Path::new("/usr/sbin").to_owned()]);
    directories.map(|directory| directory.join(program)).find(|file| file.is_file())
}

/// Generates a key and a self-signed certificate for localhost.
pub(crate) fn generate_certificate(directory: &Path) -> Result<(), String> {
    let names = "subjectAltName=DNS:localhost,IP:127.0.0.1";
    let mut command = Command::new("openssl");
    command.args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]);
    command.args(["-subj", "/CN=localhost", "-addext", names, "-addext", "basicConstraints=critical,CA:FALSE"]);
    command.arg("-keyout").arg(directory.join("key.pem")).arg("-out").arg(directory.join("certificate.pem"));
    let made = command.output().map_err(|error| format!("cannot start openssl: {error}"))?;
    if made.status.success() { Ok(()) } else { Err(format!("openssl: {}", String::from_utf8_lossy(&made.stderr))) }
}

/// Starts the servers of one chain.
pub(crate) struct Chain {
    length: usize,
    /// The `remotes` entry with which the next NATS server connects to the previous one as a leaf node.
    remote: Option<String>,
}

impl Chain {
    pub(crate) fn new(length: usize) -> Chain {
        Chain { length, remote: None }
    }

    /// Starts the next server, with its files in `directory`.
    pub(crate) fn start(&mut self, name: &str, system: System, port: u16, directory: &Path) -> Result<Process, String> {
        let server = system.server().ok_or("it has no server")?;
        if server == "mosquitto" {
            return start_mosquitto(name, port, directory);
        }
        let mut command = Command::new(require(server)?);
        command.arg("-c").arg(self.configure_nats(system, directory, port)?);
        let mut process = Process::start_server(name, &mut command, port, "Server is ready")?;
        if system.has_certificate() {
            process.address = with_trust(&process.address, directory);
        }
        Ok(process)
    }

    fn configure_nats(&mut self, system: System, directory: &Path, port: u16) -> Result<PathBuf, String> {
        let (path, for_leaves) = (directory.display(), free_port()?);
        let (tls, trust) = match system.has_certificate() {
            true => (
                format!("tls {{ cert_file: '{path}/certificate.pem', key_file: '{path}/key.pem' }}"),
                format!(", tls {{ ca_file: '{path}/certificate.pem' }}"),
            ),
            false => Default::default(),
        };
        let remote = self.remote.replace(format!("{{ url: 'nats-leaf://127.0.0.1:{for_leaves}'{trust} }}"));
        let more = match system {
            System::Jetstream => format!("jetstream {{ store_dir: '{path}' }}"),
            _ => {
                let remote = remote.unwrap_or_default();
                // With the default limit, a saturated chain loses messages.
                let limit = if self.length > 1 { "max_pending: 1GB" } else { "" };
                format!("{limit}\nleafnodes {{\nlisten: '127.0.0.1:{for_leaves}'\n{tls}\nremotes: [{remote}]\n}}")
            }
        };
        write(directory.join("nats.conf"), &format!("listen: '127.0.0.1:{port}'\n{tls}\n{more}\n"))
    }
}

/// Starts Mosquitto with persistence and unlimited queues.
pub(crate) fn start_mosquitto(name: &str, port: u16, directory: &Path) -> Result<Process, String> {
    let text = format!(
        "listener {port} 127.0.0.1\nallow_anonymous true\npersistence true\npersistence_location {}/\n\
         max_inflight_messages 4096\nmax_queued_messages 0\nset_tcp_nodelay true\n",
        directory.display()
    );
    let mut command = Command::new(require("mosquitto")?);
    command.arg("-c").arg(write(directory.join("mosquitto.conf"), &text)?);
    Process::start_server(name, &mut command, port, " running")
}

/// Starts rumqttd with the settings of its example configuration, except that its in-memory logs are smaller. It is
/// faster when it can reuse their memory.
pub(crate) fn start_rumqttd(port: u16, directory: &Path) -> Result<Process, String> {
    let text = format!(
        "id = 0\n[router]\nmax_connections = 10010\nmax_outgoing_packet_count = 200\n\
         max_segment_size = 1048576\nmax_segment_count = 10\n\
         [v4.1]\nname = 'v4'\nlisten = '127.0.0.1:{port}'\nnext_connection_delay_ms = 1\n\
         [v4.1.connections]\nconnection_timeout_ms = 60000\nmax_payload_size = 20480\nmax_inflight_count = 100\n\
         dynamic_filters = true\n"
    );
    let mut command = Command::new(require("rumqttd")?);
    command.args(["--quiet", "--config"]).arg(write(directory.join("rumqttd.toml"), &text)?);
    Process::start_listener("rumqttd", &mut command, &[port], directory)
}

/// Starts Erlang's port mapper. RabbitMQ would otherwise start one that listens on all interfaces and outlives it.
pub(crate) fn start_epmd(directory: &Path) -> Result<Process, String> {
    let (port, mut command) = (free_port()?, Command::new(require("epmd")?));
    command.args(["-address", "127.0.0.1", "-port", &port.to_string()]);
    Process::start_listener("epmd", &mut command, &[port], directory)
}

/// Starts RabbitMQ with its default settings and the stream plugin.
pub(crate) fn start_rabbitmq(amqp: u16, stream: u16, epmd: &Process, directory: &Path) -> Result<Process, String> {
    let text = format!("listeners.tcp.1 = 127.0.0.1:{amqp}\nstream.listeners.tcp.1 = 127.0.0.1:{stream}\n");
    // RabbitMQ briefly opens its distribution port without an address, so every listener is tied to the device `lo`.
    let erlang = "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1} \
                  -kernel inet_default_listen_options [{bind_to_device,<<108,111>>}]";
    let mut command = Command::new(require("rabbitmq-server")?);
    // With this variable, the start script replaces itself with Erlang, so its process id is the server's.
    command.env("RABBITMQ_ALLOW_INPUT", "1").arg("-noinput");
    command.env("RABBITMQ_CONFIG_FILE", write(directory.join("rabbitmq.conf"), &text)?);
    command.env("RABBITMQ_ENABLED_PLUGINS_FILE", write(directory.join("plugins"), "[rabbitmq_stream].\n")?);
    command.env("RABBITMQ_MNESIA_BASE", directory.join("rabbitmq")).env("HOME", directory).env("RABBITMQ_LOGS", "-");
    command.env("RABBITMQ_NODENAME", "bench@localhost").env("RABBITMQ_DIST_PORT", free_port()?.to_string());
    command.env("ERL_CRASH_DUMP_SECONDS", "0");
    command.env("ERL_EPMD_PORT", epmd.address.trim_start_matches("127.0.0.1:")).env("ERL_AFLAGS", erlang);
    Process::start_listener("RabbitMQ", &mut command, &[amqp, stream], directory)
}

fn write(file: PathBuf, text: &str) -> Result<PathBuf, String> {
    std::fs::write(&file, text).map_err(|error| cannot_write(&file, &error))?;
    Ok(file)
}
