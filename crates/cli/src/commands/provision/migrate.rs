//! Reads the files of a fleet that release 0.1.4 has generated.

use super::clients::{NAMES, TOKEN_FILE, client_name};
use super::{CONFIG_FILE, subdirectory};
use crate::commands::gateway;
use crate::commands::gateway::client_tokens::{ClientToken, ClientTokens};
use crate::commands::network::records;
use crate::failure::Failure;
use crate::input::read_text;
use enroute_gateway::TokenHash;
use std::path::Path;

/// That release kept no record of the clients' tokens, so they come from the settings of the hubs or from the clients.
pub(super) fn client_tokens(key_dir: &Path, output: Option<&Path>) -> Result<ClientTokens, Failure> {
    let issued = records::invitations(key_dir)?;
    let mut tokens = ClientTokens::default();
    for name in NAMES {
        let [hubs, clients] = ["hubs", "clients"].map(|kind| subdirectory(output, kind));
        let of_client = || Some(TokenHash::of(read_text(&clients.join(name).join(TOKEN_FILE)).ok()?.trim()));
        let token = token_at_hubs(name, &hubs).or_else(of_client).ok_or_else(|| {
            Failure::new(format!("cannot find the gateway token of '{name}', so nothing was written"))
                .hint(format!("copy the settings of a hub to {}", hubs.join("hub-1").join(CONFIG_FILE).display()))
        })?;
        let holder = issued.iter().find(|it| client_name(it) == Some(name)).ok_or_else(|| {
            Failure::new(format!("{} has no record of the client '{name}'", key_dir.display()))
                .hint("restore its file `invitations` from a backup")
        })?;
        let peer = holder.invitation.peer;
        tokens.clients.push(ClientToken { name: name.to_owned(), token, peer, is_replacement: false });
    }
    Ok(tokens)
}

/// The token of a gateway user, according to the first hub whose settings have it.
fn token_at_hubs(name: &str, hubs: &Path) -> Option<TokenHash> {
    let mut files: Vec<_> = hubs.read_dir().ok()?.flatten().map(|hub| hub.path().join(CONFIG_FILE)).collect();
    files.sort();
    let settings = files.iter().filter_map(|file| gateway::Config::read(&read_text(file).ok()?).ok());
    settings.flat_map(|it| it.gateway.users).find(|user| user.name == name).map(|user| user.token)
}
