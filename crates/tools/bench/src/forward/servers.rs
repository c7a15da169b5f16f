//! Configures and starts the servers of other systems, as packaged by Debian.

use crate::driver::cannot_write;
use crate::forward::network::{System, free_port};
use crate::forward::process::Process;
use crate::forward::role::with_trust;
use std::path::{Path, PathBuf};

/// Finds a program on `PATH` or in `/usr/sbin`, where Debian installs servers.
pub fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain([Path::new("/usr/sbin").to_owned()]);
    directories.map(|directory| directory.join(program)).find(|file| file.is_file())
}

/// Generates a key and a self-signed certificate for localhost.
pub(crate) fn generate_certificate(directory: &Path) -> Result<(), String> {
    let names = "subjectAltName=DNS:localhost,IP:127.0.0.1";
    let mut command = std::process::Command::new("openssl");
    command.args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]);
    command.args(["-subj", "/CN=localhost", "-addext", names, "-addext", "basicConstraints=critical,CA:FALSE"]);
    command.arg("-keyout").arg(directory.join("key.pem")).arg("-out").arg(directory.join("certificate.pem"));
    let made = command.output().map_err(|error| format!("cannot start openssl: {error}"))?;
    if made.status.success() { Ok(()) } else { Err(format!("openssl: {}", String::from_utf8_lossy(&made.stderr))) }
}

/// Starts the servers of one chain.
#[derive(Default)]
pub(crate) struct Chain {
    /// The `remotes` entry with which the next NATS server connects to the previous one as a leaf node.
    remote: Option<String>,
}

impl Chain {
    /// Starts the next server, with its files in `directory`.
    pub(crate) fn start(&mut self, name: &str, system: System, port: u16, directory: &Path) -> Result<Process, String> {
        let server = system.server().ok_or("it has no server")?;
        let mut command = std::process::Command::new(find(server).ok_or_else(|| format!("there is no {server}"))?);
        if server == "mosquitto" {
            command.arg("-c").arg(configure_mosquitto(directory, port)?);
            return Process::start_server(name, &mut command, port, " running");
        }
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
                format!("leafnodes {{\nlisten: '127.0.0.1:{for_leaves}'\n{tls}\nremotes: [{remote}]\n}}")
            }
        };
        write(directory.join("nats.conf"), &format!("listen: '127.0.0.1:{port}'\n{tls}\n{more}\n"))
    }
}

/// Writes a configuration with persistence and unlimited queues.
fn configure_mosquitto(directory: &Path, port: u16) -> Result<PathBuf, String> {
    let text = format!(
        "listener {port} 127.0.0.1\nallow_anonymous true\npersistence true\npersistence_location {}/\n\
         max_inflight_messages 4096\nmax_queued_messages 0\nset_tcp_nodelay true\n",
        directory.display()
    );
    write(directory.join("mosquitto.conf"), &text)
}

fn write(file: PathBuf, text: &str) -> Result<PathBuf, String> {
    std::fs::write(&file, text).map_err(|error| cannot_write(&file, &error))?;
    Ok(file)
}
