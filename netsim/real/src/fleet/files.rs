//! The directories of a fleet's brokers. Those of a closed fleet come from `enroute fleet init` and `enroute fleet add`.

use enroute_netsim::fleet::{HUBS, Plan, name};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};
use tokio::process::Command;

pub(super) struct Files<'a> {
    pub(super) plan: &'a Plan,
    pub(super) folder: &'a Path,
}

impl Files<'_> {
    /// Runs the two commands of an operator.
    pub(super) async fn provision(&self, program: &Path, hubs: [SocketAddr; HUBS]) -> io::Result<()> {
        let list = self.folder.join("sites.txt");
        fs::create_dir_all(self.folder)?;
        fs::write(&list, self.plan.leaves().map(|site| name(site) + "\n").collect::<String>())?;
        self.run(Command::new(program).args(["fleet", "init"]).args(hubs.map(|hub| hub.to_string()))).await?;
        self.run(Command::new(program).args(["fleet", "add", "--from"]).arg(list)).await
    }

    async fn run(&self, command: &mut Command) -> io::Result<()> {
        command.arg("--output").arg(self.folder).arg("--network-key").arg(self.folder.join("enroute-network"));
        let output = command.kill_on_drop(true).output().await?;
        let failure = || format!("cannot write the fleet's files: {}", String::from_utf8_lossy(&output.stderr).trim());
        if output.status.success() { Ok(()) } else { Err(io::Error::other(failure())) }
    }

    pub(super) fn directory(&self, broker: usize) -> PathBuf {
        match self.plan.is_closed() {
            false => self.folder.join(name(broker)),
            true if broker < HUBS => self.folder.join("hubs").join(format!("hub-{}", broker + 1)),
            true => self.folder.join("sites").join(name(broker)),
        }
    }

    pub(super) fn data_dir(&self, broker: usize) -> PathBuf {
        self.directory(broker).join("data")
    }

    /// The token of a broker's MQTT client.
    pub(super) fn client_token(&self, broker: usize) -> io::Result<Option<String>> {
        self.token(broker, "clients/backend/token")
    }

    /// The token that may read a broker's status.
    pub(super) fn status_token(&self, broker: usize) -> io::Result<Option<String>> {
        self.token(broker, "clients/operator/token")
    }

    fn token(&self, broker: usize, for_hubs: &str) -> io::Result<Option<String>> {
        let file = if broker < HUBS { self.folder.join(for_hubs) } else { self.directory(broker).join("device.token") };
        self.plan.is_closed().then(|| Ok(fs::read_to_string(file)?.trim().to_owned())).transpose()
    }
}
