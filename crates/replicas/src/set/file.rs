//! The set file, which gives every replica the addresses of the set and the broker's private key.

use crate::Error;
use data_encoding::BASE64;
use enroute_node::{Keypair, PeerId};
use serde::Deserialize;
use std::fmt;
use std::io::Read;
use std::net::Ipv6Addr;
use std::path::Path;

/// The port on which replicas connect to each other, unless an address names another.
pub const DEFAULT_PORT: u16 = 7441;
/// The number of voters in a set.
pub(super) const REPLICAS: usize = 3;

/// The version of the file's format. It changes only if an older program must not ignore something new.
const VERSION: u32 = 1;
/// A size that no set file reaches.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// The description of a replica set. It contains the broker's private key, so it must be kept secret.
#[derive(Clone)]
pub struct SetFile {
    /// Distinguishes sets with the same key, such as those before and after a broker is detached and converted again.
    pub(super) id: u64,
    pub(super) addresses: Vec<String>,
    /// Whether the set continues an existing broker, and so must not form without that broker's log.
    pub(super) converted: bool,
    keypair: Keypair,
    /// The key as the file spells it.
    encoded_key: String,
}

#[derive(Deserialize)]
struct Version {
    version: u32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    #[serde(rename = "version")]
    _version: u32,
    id: String,
    addresses: Vec<String>,
    converted: bool,
    key: String,
}

impl SetFile {
    /// Describes a new broker with a new key. Each of the three addresses is `host` or `host:port`.
    ///
    /// # Errors
    /// [`Error::Set`] if the addresses are invalid.
    pub fn new(addresses: &[String]) -> Result<SetFile, Error> {
        let addresses = parse_addresses(addresses).map_err(Error::Set)?;
        SetFile::with_key(rand::random(), addresses, false, Keypair::generate_ed25519())
    }

    /// Converts the data directory of a stopped broker into that of a replica, and describes a set that continues the
    /// broker. This blocks while it verifies the log.
    ///
    /// # Errors
    /// [`Error::Set`] if the addresses are invalid, or any error of the directory.
    pub fn convert(addresses: &[String], data_dir: &Path) -> Result<SetFile, Error> {
        let addresses = parse_addresses(addresses).map_err(Error::Set)?;
        let id = rand::random();
        SetFile::with_key(id, addresses, true, crate::store::convert(data_dir, id)?)
    }

    pub(super) fn with_key(id: u64, addresses: Vec<String>, converted: bool, key: Keypair) -> Result<SetFile, Error> {
        let bytes = key.to_protobuf_encoding().map_err(|error| Error::Set(format!("cannot store the key: {error}")))?;
        Ok(SetFile { id, addresses, converted, keypair: key, encoded_key: BASE64.encode(&bytes) })
    }

    /// Reads a set file.
    ///
    /// # Errors
    /// [`Error::Io`], or [`Error::Set`] if the file is invalid.
    pub fn read(path: &Path) -> Result<SetFile, Error> {
        let mut bytes = Vec::new();
        let read = std::fs::File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
        read.map_err(Error::io("read", path))?;
        decode(&bytes).and_then(|text| parse(&text)).map_err(|reason| invalid(&path.display(), &reason))
    }

    /// Parses the text of a set file.
    ///
    /// # Errors
    /// [`Error::Set`].
    pub fn parse(text: &str) -> Result<SetFile, Error> {
        parse(text).map_err(|reason| invalid(&"the text", &reason))
    }

    /// Returns the text of the file.
    pub fn to_toml(&self) -> String {
        let SetFile { id, converted, encoded_key, .. } = self;
        let addresses = self.addresses.join("\", \"");
        format!(
            "# An Enroute replica set. This file contains the broker's private key: keep it secret.\n\
             version = {VERSION}\n\
             id = \"{id:016x}\"\n\
             addresses = [\"{addresses}\"]\n\
             converted = {converted}\n\
             key = \"{encoded_key}\"\n"
        )
    }

    /// The addresses of the replicas, each as `host:port`.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// The broker's key.
    pub fn keypair(&self) -> &Keypair {
        &self.keypair
    }

    /// The broker's peer id.
    pub fn peer_id(&self) -> PeerId {
        self.keypair.public().to_peer_id()
    }
}

impl fmt::Debug for SetFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SetFile")
            .field("peer", &self.peer_id())
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

fn invalid(source: &dyn fmt::Display, reason: &str) -> Error {
    Error::Set(format!("{source} is not a valid set file: {reason}"))
}

/// Decodes UTF-8, or the UTF-16 that Windows PowerShell writes when it redirects output.
fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes.strip_prefix(&[0xff, 0xfe]) {
        Some(rest) => String::from_utf16le(rest).ok(),
        None => String::from_utf8(bytes.to_vec()).ok(),
    };
    text.ok_or_else(|| "it is not text; `enroute replicas new` prints a set file".to_owned())
}

fn parse(text: &str) -> Result<SetFile, String> {
    let text = text.trim_start_matches('\u{feff}');
    if text.trim().is_empty() {
        return Err("it is empty; `enroute replicas new` prints a set file".to_owned());
    }
    // The error's own display quotes the line, which may hold the key.
    let describe = |error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start)).filter(|before| !before.is_empty());
        let line = before.map(|before| format!("line {}: ", before.matches('\n').count() + 1)).unwrap_or_default();
        format!("{line}{}; copy the file again from another replica", error.message().trim_end())
    };
    let Version { version } = toml::from_str(text).map_err(describe)?;
    if version != VERSION {
        return Err(format!("it has version {version}, and this program reads version {VERSION}; upgrade Enroute"));
    }
    let Fields { id, addresses, converted, key, .. } = toml::from_str(text).map_err(describe)?;
    let damaged = |field: &str| format!("`{field}` is damaged; copy the file again from another replica");
    let id = u64::from_str_radix(&id, 16).map_err(|_| damaged("id"))?;
    let bytes = BASE64.decode(key.as_bytes()).map_err(|_| damaged("key"))?;
    let keypair = Keypair::from_protobuf_encoding(&bytes).map_err(|_| damaged("key"))?;
    Ok(SetFile { id, addresses: parse_addresses(&addresses)?, converted, keypair, encoded_key: key })
}

fn parse_addresses(addresses: &[String]) -> Result<Vec<String>, String> {
    if addresses.len() != REPLICAS {
        return Err(format!("a set has {REPLICAS} addresses, not {}", addresses.len()));
    }
    let mut parsed = Vec::new();
    for address in addresses {
        let address = parse_address(address)?;
        if parsed.contains(&address) {
            return Err(format!("{address} appears twice; each replica needs its own host or port"));
        }
        parsed.push(address);
    }
    Ok(parsed)
}

/// Returns the canonical form `host:port`, so that addresses can be compared as text.
pub(super) fn parse_address(text: &str) -> Result<String, String> {
    let invalid = |reason: &str| format!("'{}' is not a valid replica address: {reason}", text.escape_debug());
    let trimmed = text.trim();
    let (host, port) = match trimmed.rsplit_once(':') {
        Some((host, port)) if host.ends_with(']') || !host.contains(':') => (host, port.parse().unwrap_or(0)),
        _ => (trimmed, DEFAULT_PORT),
    };
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    let host = match bare.parse::<Ipv6Addr>() {
        Ok(ip) => format!("[{ip}]"),
        Err(_) if !host.is_empty() && host.len() < 254 && host.chars().all(is_name) => host.to_ascii_lowercase(),
        Err(_) => return Err(invalid("write HOST or HOST:PORT, such as 10.0.0.1:7441")),
    };
    if port == 0 {
        return Err(invalid("the port must be a number from 1 to 65535"));
    }
    if host == "0.0.0.0" || host == "[::]" {
        return Err(invalid("use an address at which the other replicas can reach this one"));
    }
    Ok(format!("{host}:{port}"))
}

/// Splits a canonical address into its host, without brackets, and its port.
pub(super) fn split_address(address: &str) -> (&str, u16) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']), port.parse().unwrap_or(DEFAULT_PORT))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> SetFile {
        SetFile::new(&["a".into(), "b:1".into(), "::1".into()]).unwrap()
    }

    #[test]
    fn a_file_is_read_as_editors_and_shells_save_it() {
        let text = example().to_toml();
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), windows.as_bytes(), &utf16] {
            let read = parse(&decode(bytes).unwrap()).unwrap();
            assert_eq!(read.to_toml(), text);
            assert_eq!(read.addresses(), ["a:7441", "b:1", "[::1]:7441"]);
        }
    }

    #[test]
    fn errors_name_the_cause_and_never_show_the_key() {
        let set = example();
        let text = set.to_toml();
        for (text, expected) in [
            (String::new(), "it is empty"),
            (text.replace("version = 1", "version = 2\nnew = 1"), "upgrade Enroute"),
            (text.replace("addresses", "adresses"), "line 4: unknown field `adresses`"),
            (text.replace("\"b:1\", ", ""), "3 addresses, not 2"),
            (text.replace("b:1", "A"), "a:7441 appears twice"),
            (text.replace("key = \"", "key = \"x"), "`key` is damaged"),
            (text[..text.len() - 2].to_owned(), "line 6"),
        ] {
            let error = SetFile::parse(&text).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains(&set.encoded_key[8..40]), "{error}");
        }
        assert!(!format!("{set:?}").contains(&set.encoded_key));
    }

    #[test]
    fn addresses_have_one_spelling() {
        for (text, expected) in [("Host", "host:7441"), ("[0::1]:9", "[::1]:9"), ("[::1]", "[::1]:7441")] {
            assert_eq!(parse_address(text).unwrap(), expected);
        }
        for text in ["", ":1", "a:", "a:0", "a:70000", "a b", "a\"", "/ip4/1.2.3.4/tcp/1", "tcp://a:1", "0.0.0.0"] {
            assert!(parse_address(text).is_err(), "{text}");
        }
    }
}
