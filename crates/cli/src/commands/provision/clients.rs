//! The credentials of the operator and the backend, and `enroute fleet replace-client`.

use super::files::NewFiles;
use super::{Fleet, Member, Writer, migrate, subdirectory};
use crate::clock::unix_seconds;
use crate::commands::gateway::client_tokens::{ClientToken, ClientTokens, TOKENS_FILE};
use crate::commands::network::NetworkKey;
use crate::commands::network::records::{self, Issued};
use crate::connection::IDENTITY_INVITATION;
use crate::failure::Failure;
use crate::output::tell;
use clap::Args;
use enroute_node::{Invitation, Invited, PeerId};
use std::path::{Path, PathBuf};

/// Each is the name of a client, its team and its gateway user.
pub(super) const NAMES: [&str; 2] = ["operator", "backend"];
pub(super) const TOKEN_FILE: &str = "token";

#[derive(Args)]
pub(crate) struct Options {
    /// The client to replace
    #[arg(value_name = "NAME", value_parser = NAMES)]
    name: String,
    /// Days until the invitation expires
    #[arg(long, value_name = "N", default_value_t = 3_650, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
    /// Write below `clients` in this directory [default: the working directory]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    #[command(flatten)]
    key: NetworkKey,
}

pub(super) fn replace(options: &Options) -> Result<(), Failure> {
    let name = &options.name;
    let key_dir = options.key.dir();
    let output = options.output.as_deref();
    Fleet::read(key_dir)?;
    if records::invitations(key_dir)?.iter().any(|it| it.name.as_ref() == Some(name) && !it.is_revoked) {
        return Err(Failure::new(format!("'{name}' is not revoked, so nothing was written")).hint(format!(
            "run `enroute network revoke {name} > {name}.revocation` first; it takes effect when you publish it, \
             or add a hub"
        )));
    }
    let mut tokens = known_tokens(key_dir, output)?;
    let mut writer =
        Writer { key: options.key.read()?, days: options.days, files: NewFiles::default(), members: Vec::new() };
    tokens.clients.push(ClientToken { is_replacement: true, ..writer.client(name, &subdirectory(output, "clients"))? });
    let file = key_dir.join(TOKENS_FILE);
    writer.files.update(&file, &tokens.to_string())?;
    writer.finish(key_dir)?;
    tell(format_args!(
        "the key works now. For the token, copy {} to each hub's directory, and run `enroute access reload` there",
        file.display()
    ));
    tell("the old key and token work until you publish their revocation with `enroute pub`");
    Ok(())
}

impl Writer {
    /// Writes a client whose team has the same name.
    pub(super) fn client(&mut self, name: &str, parent: &Path) -> Result<ClientToken, Failure> {
        let directory = parent.join(name);
        let peer = self.files.identity(&directory)?;
        let mut invitation = Invitation::new(&self.key, peer, Invited::Client, unix_seconds(), self.days);
        invitation.team = Some(name.to_owned());
        let member = Member::invite(name, directory, &invitation, &self.key)?;
        self.files.file(&member.directory.join(IDENTITY_INVITATION), &format!("{}\n", member.invitation))?;
        let token = self.files.token(&member.directory.join(TOKEN_FILE))?;
        self.members.push(member);
        Ok(ClientToken { name: name.to_owned(), token, peer, is_replacement: false })
    }
}

/// Reads the record of the clients' tokens.
pub(super) fn known_tokens(key_dir: &Path, output: Option<&Path>) -> Result<ClientTokens, Failure> {
    match ClientTokens::read(key_dir)? {
        Some(tokens) => Ok(tokens),
        None => migrate::client_tokens(key_dir, output),
    }
}

/// The name of a member that was generated with a token.
pub(super) fn client_name(issued: &Issued) -> Option<&str> {
    issued.name.as_deref().filter(|name| issued.invitation.role == Invited::Client && NAMES.contains(name))
}

/// Reports the effect of a revocation on the peer's gateway token, if it has one. Damaged records do not prevent a
/// revocation.
pub(crate) fn report_token(key_dir: &Path, peer: PeerId) {
    let issued = records::invitations(key_dir).unwrap_or_default();
    let Some(name) = issued.iter().filter(|it| it.invitation.peer == peer).find_map(client_name) else { return };
    let tokens = ClientTokens::read(key_dir).ok().flatten().unwrap_or_default();
    if tokens.clients.iter().any(|client| client.peer == peer) {
        tell(format_args!(
            "this also ends the token of the gateway user '{name}', once you publish it, except at a hub that lacks \
             the current {TOKENS_FILE}"
        ));
    } else {
        tell(format_args!(
            "warning: the token of the gateway user '{name}', from clients/{name}/{TOKEN_FILE}, remains valid. To end \
             it, run `enroute fleet replace-client {name}`, copy {TOKENS_FILE} to each hub, and reload"
        ));
    }
}
