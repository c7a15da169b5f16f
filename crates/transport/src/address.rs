//! Parses addresses and peer ids from user input.

use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use std::borrow::Cow;
use std::net::{IpAddr, Ipv6Addr};

/// The default port of brokers, which error messages suggest.
const DEFAULT_PORT: u16 = 7440;
/// Longer than any valid peer id. The limit matters because base58 decoding takes quadratic time.
const MAX_PEER_ID_LEN: usize = 256;

/// An invalid address or peer id. The message suggests a correction.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AddressError(String);

fn refuse<T>(reason: String) -> Result<T, AddressError> {
    Err(AddressError(reason))
}

/// Parses a multiaddress (`/ip4/192.0.2.1/tcp/7440`), a host and port (`broker.example.org:7440`, `[::1]:7440`) or a
/// WebSocket URL (`wss://hub.example.org/enroute`). Each may end with `/p2p/ID`.
///
/// # Errors
/// If the text is malformed, or is a multiaddress that [`check_address`] rejects.
pub fn parse_address(text: &str) -> Result<Multiaddr, AddressError> {
    let whole = text.trim();
    let text = whole.trim_end_matches('/');
    let (place, id) = match text.rsplit_once("/p2p/").or_else(|| text.rsplit_once("/ipfs/")) {
        Some((place, id)) if !id.contains('/') => (place, Some(parse_peer_id(id)?)),
        _ => (text, None),
    };
    // The final slash of a path matters to a proxy.
    let address = if let Some(address) = websocket_url(if id.is_some() { place } else { whole }) {
        address?
    } else if place.starts_with('/') {
        place.parse::<Multiaddr>().or_else(|error| {
            refuse(format!(
                "'{text}' is not a valid address ({error}); use the form /ip4/127.0.0.1/tcp/{DEFAULT_PORT} or 127.0.0.1:{DEFAULT_PORT}"
            ))
        })?
    } else {
        host_and_port(place)?
    };
    check_network_address(&address)?;
    Ok(match id {
        Some(id) => address.with(Protocol::P2p(id)),
        None => address,
    })
}

/// Parses a peer id in base58 (`12D3KooW…`) or as a CID (`bafz…`, `k51…`). Given an address, it takes the id at the
/// end.
///
/// # Errors
/// If the text does not end with a valid peer id.
pub fn parse_peer_id(text: &str) -> Result<PeerId, AddressError> {
    let id = text.trim().trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let short = (id.len() <= MAX_PEER_ID_LEN).then_some(id);
    let parsed = short.and_then(|id| id.parse().ok().or_else(|| from_cid(id)));
    let is_short = id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    match parsed {
        Some(parsed) => Ok(parsed),
        None if is_short => {
            refuse(format!("'{id}' is a broker's short id; use its peer id, which `enroute key` prints"))
        }
        None => refuse(format!("'{id}' is not a valid peer id; `enroute key` prints one (12D3KooW…, 52 characters)")),
    }
}

fn from_cid(text: &str) -> Option<PeerId> {
    match multibase::decode(text).ok()?.1.as_slice() {
        // CID version 1 with the multicodec `libp2p-key`.
        [0x01, 0x72, hash @ ..] => PeerId::from_bytes(hash).ok(),
        _ => None,
    }
}

/// Checks that nodes and clients support an address: a host and a TCP port, optionally followed by a peer id. With the
/// feature `websocket`, `/ws`, `/wss` or `/tls/ws` may follow the port. With the feature `quic`, a UDP port with
/// `/quic-v1` is accepted too. So is `/memory/N`, which works within one process.
///
/// # Errors
/// If the address is not supported. The message suggests one that is.
pub fn check_address(address: &Multiaddr) -> Result<(), AddressError> {
    let mut parts = address.iter();
    match (parts.next(), parts.next(), parts.next()) {
        (Some(Protocol::Memory(_)), None | Some(Protocol::P2p(_)), None) => Ok(()),
        _ => check_network_address(address),
    }
}

/// Like [`check_address`], but rejects `/memory/N`, which is useless in user input.
fn check_network_address(address: &Multiaddr) -> Result<(), AddressError> {
    let mut parts = address.iter();
    let Some(host) = parts.next() else { return refuse(format!("the address is empty; try 127.0.0.1:{DEFAULT_PORT}")) };
    match host {
        Protocol::Ip4(_) | Protocol::Ip6(_) | Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_) => {}
        Protocol::Dnsaddr(name) => {
            return refuse(format!("'{address}': /dnsaddr is not supported; try /dns/{name}/tcp/{DEFAULT_PORT}"));
        }
        _ => return refuse(format!("'{address}' does not begin with a host; use /ip4/…, /ip6/… or /dns/…")),
    }
    let transport = parts.next();
    let (mut next, port) = (parts.next(), if let Some(Protocol::Udp(port)) = transport { port } else { DEFAULT_PORT });
    let hint = format!("try {host}/tcp/{port}");
    match transport {
        Some(Protocol::Tcp(_)) => {
            if let Some(websocket) = WebSocketPart::of(address) {
                websocket.check(address)?;
                next = parts.nth(usize::from(next == Some(Protocol::Tls)));
            }
        }
        Some(Protocol::Udp(_)) if next == Some(Protocol::QuicV1) && cfg!(feature = "quic") => next = parts.next(),
        Some(Protocol::Udp(_)) if next == Some(Protocol::QuicV1) => {
            return refuse(format!("'{address}': this program was built without QUIC; {hint}"));
        }
        Some(Protocol::Udp(_)) => {
            return refuse(format!("'{address}': plain UDP is not supported; {hint}"));
        }
        Some(_) | None => return refuse(format!("'{address}' has no port; {hint}")),
    }
    match next {
        None => Ok(()),
        Some(Protocol::P2p(_)) if parts.next().is_none() => Ok(()),
        Some(more) => refuse(format!("'{address}': {more} is not supported; remove it")),
    }
}

/// Whether an address uses WebSocket, with or without TLS.
pub fn is_websocket(address: &Multiaddr) -> bool {
    WebSocketPart::of(address).is_some()
}

/// The part of a WebSocket address that follows its port.
pub(crate) struct WebSocketPart<'a> {
    #[cfg_attr(not(feature = "websocket"), expect(dead_code, reason = "only the dialler needs it"))]
    pub(crate) is_secure: bool,
    pub(crate) path: Cow<'a, str>,
}

impl WebSocketPart<'_> {
    pub(crate) fn of(address: &Multiaddr) -> Option<WebSocketPart<'_>> {
        let mut parts = address.iter().skip(2);
        match (parts.next()?, parts.next()) {
            (Protocol::Ws(path), _) => Some(WebSocketPart { is_secure: false, path }),
            (Protocol::Wss(path), _) | (Protocol::Tls, Some(Protocol::Ws(path))) => {
                Some(WebSocketPart { is_secure: true, path })
            }
            _ => None,
        }
    }

    fn check(&self, address: &Multiaddr) -> Result<(), AddressError> {
        if !cfg!(feature = "websocket") {
            return refuse(format!(
                "'{address}': this program was built without WebSocket; enable the feature `websocket`, or use the \
                 broker's HOST:PORT"
            ));
        }
        if let Some(Protocol::Dns(host) | Protocol::Dns4(host) | Protocol::Dns6(host)) = address.iter().next()
            && !(host.is_ascii() && is_host_name(&host))
        {
            return refuse(format!("{host:?} is not a valid host name in ASCII"));
        }
        let path = &self.path;
        if !path.starts_with('/') || !path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#') {
            return refuse(format!(
                "{path:?} is not a valid path; begin it with /, and percent-encode spaces, # and non-ASCII characters"
            ));
        }
        Ok(())
    }
}

/// Parses a URL with the scheme `ws` or `wss`. Returns `None` for any other text.
fn websocket_url(text: &str) -> Option<Result<Multiaddr, AddressError>> {
    let (scheme, rest) = text.split_once("://")?;
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let path = Cow::from(if path.starts_with('/') { path.to_owned() } else { format!("/{path}") });
    let (websocket, default_port) = match scheme.to_ascii_lowercase().as_str() {
        "ws" => (Protocol::Ws(path), 80),
        "wss" => (Protocol::Wss(path), 443),
        _ => return None,
    };
    let has_port = authority.contains(':') && !authority.ends_with(']');
    let address = match authority {
        "" => refuse(format!("'{text}' has no host; use the form wss://hub.example.org/enroute")),
        // The message must not repeat the password.
        _ if authority.contains('@') => {
            refuse("a broker's URL cannot have a user name or password; authenticate with an invitation".into())
        }
        _ if has_port => host_and_port(authority),
        _ => host_and_port(&format!("{authority}:{default_port}")),
    };
    Some(address.map(|address| address.with(websocket)))
}

fn host_and_port(text: &str) -> Result<Multiaddr, AddressError> {
    if let Some((scheme, location)) = text.split_once("://") {
        let rest = location.split('/').next().unwrap_or_default();
        let rest = if host_and_port(rest).is_ok() { rest.to_owned() } else { format!("127.0.0.1:{DEFAULT_PORT}") };
        let proxy =
            if scheme == "https" { format!(", or wss://{location} for a reverse proxy") } else { String::new() };
        return refuse(format!("'{text}' is a URL, not a broker address; try {rest}{proxy}"));
    }
    if let Ok(ip) = text.parse::<IpAddr>() {
        let with_port = std::net::SocketAddr::new(ip, DEFAULT_PORT);
        return refuse(format!("'{text}' has no port; try {with_port}"));
    }
    let Some((host, port)) = text.rsplit_once(':') else {
        return refuse(match text.parse::<u16>() {
            Ok(port) => format!("'{text}' is a port without a host; try 127.0.0.1:{port}"),
            Err(_) if is_host_name(text) => format!("'{text}' has no port; try {text}:{DEFAULT_PORT}"),
            Err(_) => {
                format!(
                    "'{text}' is not a valid address; use the form 127.0.0.1:{DEFAULT_PORT} or /ip4/127.0.0.1/tcp/{DEFAULT_PORT}"
                )
            }
        });
    };
    let Ok(port) = port.parse::<u16>() else {
        return refuse(format!("'{text}': '{port}' is not a valid port; use a number up to 65535"));
    };
    let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(host) => match host.parse::<Ipv6Addr>() {
            Ok(ip) => Protocol::Ip6(ip),
            Err(_) => {
                return refuse(format!("'{text}': '{host}' is not a valid IPv6 address; use the form [::1]:{port}"));
            }
        },
        None => match host.parse::<IpAddr>() {
            Ok(IpAddr::V4(ip)) => Protocol::Ip4(ip),
            Ok(IpAddr::V6(ip)) => {
                return refuse(format!("'{text}': an IPv6 address needs brackets; try [{ip}]:{port}"));
            }
            Err(_) if host.is_empty() || host == "*" => {
                return refuse(format!(
                    "'{text}' has no host; use 0.0.0.0:{port} for all interfaces, or 127.0.0.1:{port} for loopback"
                ));
            }
            Err(_) if is_host_name(host) => Protocol::Dns(host.into()),
            Err(_) => return refuse(format!("'{text}': '{host}' is not a valid host name or IP address")),
        },
    };
    Ok(Multiaddr::empty().with(host).with(Protocol::Tcp(port)))
}

/// Whether the text is a valid host name. Its last label must not be a number.
fn is_host_name(text: &str) -> bool {
    let mut parts = text.strip_suffix('.').unwrap_or(text).split('.');
    let is_part = |part: &str| {
        !part.is_empty() && part.len() <= 63 && part.chars().all(|c| c.is_alphanumeric() || c == '-' || c == '_')
    };
    let is_number = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    text.len() <= 253 && parts.clone().all(is_part) && !parts.next_back().is_none_or(is_number)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo";

    #[test]
    fn addresses_are_read_as_they_are_typed() {
        for (text, expected) in [
            ("/ip4/127.0.0.1/tcp/7440", "/ip4/127.0.0.1/tcp/7440"),
            (" /ip4/127.0.0.1/tcp/7440/\n", "/ip4/127.0.0.1/tcp/7440"),
            ("127.0.0.1:7440", "/ip4/127.0.0.1/tcp/7440"),
            ("[::1]:7440", "/ip6/::1/tcp/7440"),
            ("localhost:7440", "/dns/localhost/tcp/7440"),
            ("broker-1.example.org.:1", "/dns/broker-1.example.org./tcp/1"),
            ("my_broker:7440", "/dns/my_broker/tcp/7440"),
            ("/dns4/p2p/tcp/7440", "/dns4/p2p/tcp/7440"),
            ("/dns4/p2p/tcp/7440/p2p/ID", "/dns4/p2p/tcp/7440/p2p/ID"),
            ("localhost:7440/p2p/ID", "/dns/localhost/tcp/7440/p2p/ID"),
            ("/ip4/127.0.0.1/tcp/7440/ipfs/ID", "/ip4/127.0.0.1/tcp/7440/p2p/ID"),
        ] {
            let parsed = parse_address(&text.replace("ID", ID)).unwrap();
            assert_eq!(parsed.to_string(), expected.replace("ID", ID), "{text}");
        }
    }

    #[test]
    fn invalid_addresses_get_a_hint() {
        for (text, hint) in [
            ("", "127.0.0.1:7440"),
            ("7440", "127.0.0.1:7440"),
            (":7440", "0.0.0.0:7440"),
            ("*:80", "0.0.0.0:80"),
            ("127.0.0.1", "127.0.0.1:7440"),
            ("::1", "[::1]:7440"),
            ("fe80::1:2", "[fe80::1:2]:7440"),
            ("1:2:3:4:5:6:7:8:7440", "[1:2:3:4:5:6:7:8]:7440"),
            ("broker.example.org", "broker.example.org:7440"),
            ("tcp://broker:7441/", "broker:7441"),
            ("http://broker", "127.0.0.1:7440"),
            ("broker:70000", "65535"),
            ("broker:http", "a number"),
            ("256.0.0.1:7440", "not a valid host name or IP address"),
            ("my broker:7440", "not a valid host name or IP address"),
            ("[fe80::1%eth0]:7440", "not a valid IPv6 address"),
            ("/ip4/127.0.0.1", "/ip4/127.0.0.1/tcp/7440"),
            ("/ip4/127.0.0.1/7440", "/ip4/127.0.0.1/tcp/7440"),
            ("/ip4/127.0.0.1/udp/7441", "/ip4/127.0.0.1/tcp/7441"),
            ("/ip4/127.0.0.1/tcp/7441/http", "/http is not supported"),
            ("/ip4/127.0.0.1/tcp/7441/tls", "/tls is not supported"),
            ("https://hub/enroute", "wss://hub/enroute"),
            ("wss://", "no host"),
            ("wss://user:secret@hub", "invitation"),
            ("wss://hub:https/", "a number"),
            ("/dnsaddr/example.org", "/dns/example.org/tcp/7440"),
            ("/memory/7", "/dns/"),
            ("/ip4/127.0.0.1/tcp/7441/p2p/invalid", "12D3KooW"),
        ] {
            let error = parse_address(text).unwrap_err().to_string();
            assert!(error.contains(hint), "{text}: {error}");
        }
        let quic = parse_address("/ip4/127.0.0.1/udp/7441/quic-v1");
        assert_eq!(quic.is_ok(), cfg!(feature = "quic"));
    }

    #[test]
    fn websocket_addresses_need_the_feature() {
        for (text, expected) in [
            ("wss://hub.example.org", Ok("/dns/hub.example.org/tcp/443/wss")),
            ("WSS://hub/p2p/ID", Ok("/dns/hub/tcp/443/wss/p2p/ID")),
            ("wss://hub/a/b", Ok("/dns/hub/tcp/443/x-parity-wss/%2Fa%2Fb")),
            (" wss://hub:8443/a/\r\n", Ok("/dns/hub/tcp/8443/x-parity-wss/%2Fa%2F")),
            ("wss://hub/a//p2p/ID", Ok("/dns/hub/tcp/443/x-parity-wss/%2Fa%2F/p2p/ID")),
            ("wss://hub?a%20b", Ok("/dns/hub/tcp/443/x-parity-wss/%2F%3Fa%2520b")),
            ("ws://[::1]", Ok("/ip6/::1/tcp/80/ws")),
            ("ws://127.0.0.1:7441/", Ok("/ip4/127.0.0.1/tcp/7441/ws")),
            ("/dns4/hub/tcp/443/tls/ws/p2p/ID", Ok("/dns4/hub/tcp/443/tls/ws/p2p/ID")),
            ("/dns4/hub/tcp/443/wss/ws", Err("/ws is not supported")),
            ("wss://hub/a b", Err("not a valid path")),
            ("/dns/hub/tcp/443/x-parity-wss/%2F%0D%0AHost:x", Err("not a valid path")),
            ("/dns/hub\r\nHost:x/tcp/443/wss", Err("not a valid host name")),
        ] {
            let expected = if cfg!(feature = "websocket") { expected } else { Err("the feature `websocket`") };
            match (parse_address(&text.replace("ID", ID)), expected) {
                (Ok(address), Ok(expected)) => {
                    assert_eq!(address.to_string(), expected.replace("ID", ID), "{text}");
                    assert_eq!(parse_address(&address.to_string()), Ok(address), "{text}");
                }
                (Err(error), Err(hint)) => assert!(error.to_string().contains(hint), "{text}: {error}"),
                (parsed, _) => panic!("{text}: {parsed:?}"),
            }
        }
    }

    #[test]
    fn peer_ids_are_read_in_both_forms() {
        let id: PeerId = ID.parse().unwrap();
        let cid = [&[0x01, 0x72], id.to_bytes().as_slice()].concat();
        for base in [multibase::Base::Base32Lower, multibase::Base::Base36Lower, multibase::Base::Base58Btc] {
            let text = multibase::encode(base, &cid);
            assert_eq!(parse_peer_id(&text), Ok(id), "{text}");
            let address = parse_address(&format!("localhost:7440/p2p/{text}")).unwrap();
            assert_eq!(address.iter().last(), Some(Protocol::P2p(id)));
        }
        // The example from libp2p's peer id specification.
        let [base_58, cid] = [
            "QmYyQSo1c1Ym7orWxLYvCrM2EmxFTANf8wXmmE7DWjhx5N",
            "bafzbeie5745rpv2m6tjyuugywy4d5ewrqgqqhfnf445he3omzpjbx5xqxe",
        ];
        assert_eq!(parse_peer_id(cid), parse_peer_id(base_58));
        assert_eq!(parse_peer_id(&format!("/ip4/192.0.2.1/tcp/1/p2p/{ID}")), Ok(id));
        for bad in ["", "invalid", "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi", "é"] {
            assert!(parse_peer_id(bad).unwrap_err().to_string().contains("12D3KooW"), "{bad}");
        }
        assert!(parse_peer_id("961c9ac201fbaf8b").unwrap_err().to_string().contains("short id"));
    }
}
