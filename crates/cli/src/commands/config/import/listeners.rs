//! Converts one of Mosquitto's listeners.

use super::options::RESTRICTIONS;
use super::source::Directive;
use super::{Import, Options, Settings};
use crate::failure::Failure;
use enroute_gateway::DEFAULT_MQTT_ADDRESS;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};

/// A converted listener.
pub(super) struct Listener {
    /// Its address and transport.
    pub(super) socket: Settings,
    /// The settings that admit clients.
    pub(super) admission: Settings,
    /// Its password file and ACL file.
    pub(super) files: Settings,
    /// Whether it must refuse all clients, because a restriction could not be converted.
    pub(super) is_closed: bool,
    /// Whether any local program could read and write every topic through it.
    pub(super) is_unrestricted: bool,
}

impl Import<'_> {
    /// Converts a listener, whose options include the global ones. Returns `None` if it is left out.
    pub(super) fn listener(&mut self, options: &Options) -> Result<Option<Listener>, Failure> {
        let Some(address) = self.address(options)? else { return Ok(None) };
        let mut socket = Settings::default();
        let mut admission = Settings::default();
        let mut files = Settings::default();
        socket.set("address", address.to_string());
        match options.get("protocol").map(|protocol| (protocol, protocol.word())) {
            None | Some((_, "mqtt")) => {}
            Some((_, "websockets")) => {
                // Mosquitto lets the pages of all sites connect, unless it lists some.
                let origins = options.all("websockets_origin").map(Directive::text).collect::<Result<Vec<_>, _>>()?;
                socket.set("websocket", true);
                socket.set("origins", if origins.is_empty() { vec!["*"] } else { origins });
            }
            Some((protocol, _)) => return Ok(self.leave_out(protocol, "only mqtt and websockets are supported")),
        }
        for (option, setting) in [("certfile", "certificate"), ("keyfile", "key")] {
            self.copy_path(options.get(option), setting, &mut socket)?;
        }
        if options.get("certfile").is_some() {
            // Mosquitto completes its own chain from the authorities for clients.
            self.copy_path(options.authorities(), "issuers", &mut socket)?;
            if let Some(directory) = options.get("cafile").and(options.get("capath")) {
                self.skip(directory, "only cafile is used; append these certificates to it");
            }
        }
        if options.get("certfile").is_some() && options.get("tls_version").is_some_and(|it| it.word() == "tlsv1.3") {
            socket.set("require_tls13", true);
        }
        if let Some(limit) = options.positive("max_connections")? {
            socket.set("max_connections", limit);
        }
        for name in ["password_file", "acl_file"] {
            self.copy_path(options.only(name)?, name, &mut files)?;
        }
        let obstacles = self.admission(options, &mut admission)?;
        for (directive, reason) in &obstacles {
            self.skip(directive, &format!("{reason}. The listener on {address} REFUSES ALL CLIENTS until you edit it"));
        }
        let is_unrestricted = options.admits_anonymous()?
            && ["acl_file", "clientid_prefixes"].iter().all(|name| options.get(name).is_none())
            && !options.is_true("require_certificate")?
            && obstacles.is_empty();
        Ok(Some(Listener { socket, admission, files, is_closed: !obstacles.is_empty(), is_unrestricted }))
    }

    fn address(&mut self, options: &Options) -> Result<Option<SocketAddr>, Failure> {
        let (port, host) = match options.get("listener") {
            // Mosquitto ignores a comment after the port.
            Some(listener) => {
                (Some(listener), listener.value.split_whitespace().nth(1).filter(|it| !it.starts_with('#')))
            }
            None => (options.get("port"), options.get("bind_address").map(Directive::word)),
        };
        let Some(origin) = port.or(options.get("bind_address")) else { return Ok(Some(DEFAULT_MQTT_ADDRESS)) };
        let port = port.map_or(Ok(DEFAULT_MQTT_ADDRESS.port()), |port| port.word().parse());
        let port = port.map_err(|_| origin.invalid("expected a port from 0 to 65535"))?;
        let domain = options.get("socket_domain").map(Directive::word);
        let ip: IpAddr = match (host, options.get("bind_interface")) {
            _ if port == 0 => return Ok(self.leave_out(origin, "Unix sockets are not supported")),
            (None, Some(interface)) if interface.word() == "lo" => Ipv4Addr::LOCALHOST.into(),
            // For WebSocket, Mosquitto accepts an interface in place of the host.
            (Some("lo"), None) => Ipv4Addr::LOCALHOST.into(),
            (_, Some(interface)) => return Ok(self.leave_out(interface, "a listener needs the interface's address")),
            (None, None) if domain == Some("ipv6") => Ipv6Addr::UNSPECIFIED.into(),
            (None, None) => {
                if domain.is_none() {
                    self.note(format!("port {port} accepts only IPv4; for IPv6, add a listener on [::]:{port}"));
                }
                Ipv4Addr::UNSPECIFIED.into()
            }
            (Some(host), None) => {
                let found = (host, port).to_socket_addrs().into_iter().flatten();
                match found.min_by_key(|address| address.is_ipv6() != (domain == Some("ipv6"))) {
                    Some(address) => return Ok(Some(address)),
                    None => return Ok(self.leave_out(origin, "its host name has no address")),
                }
            }
        };
        Ok(Some(SocketAddr::new(ip, port)))
    }

    fn leave_out<T>(&mut self, directive: &Directive, reason: &str) -> Option<T> {
        self.skip(directive, &format!("{reason}. The listener is left out"));
        None
    }

    /// Converts the options that decide who may connect. Returns those that cannot be converted, with the reasons.
    fn admission<'o>(
        &mut self,
        options: &'o Options,
        settings: &mut Settings,
    ) -> Result<Vec<(&'o Directive, &'static str)>, Failure> {
        let restrictions = RESTRICTIONS.iter().filter_map(|(name, reason)| Some((options.get(name)?, *reason)));
        let mut obstacles: Vec<_> = restrictions.collect();
        let has_tls = options.get("certfile").is_some();
        let authorities = options.authorities();
        let required = options.if_true("require_certificate")?;
        let user = match (options.if_true("use_identity_as_username")?, options.if_true("use_subject_as_username")?) {
            (Some(option), _) => Some((option, "common_name")),
            (None, option) => option.map(|option| (option, "subject")),
        };
        match (required, user) {
            (Some(required), _) if !has_tls || authorities.is_none() => {
                obstacles.push((required, "it needs certfile, and cafile or capath"));
            }
            (Some(_), _) => {
                self.copy_path(authorities, "client_ca", settings)?;
                self.copy_path(options.get("crlfile"), "client_crl", settings)?;
                if let Some((_, part)) = user {
                    settings.set("user_from_certificate", part);
                }
            }
            (None, Some((option, _))) if has_tls => obstacles.push((option, "it needs require_certificate true")),
            (None, Some((option, _))) => self.skip(option, "it has no effect without certfile"),
            (None, None) => {}
        }
        let is_named_by_certificate = required.and(user).is_some();
        let is_anonymous = options.admits_anonymous()? && !is_named_by_certificate;
        let has_passwords = options.get("password_file").is_some();
        settings.set("anonymous", is_anonymous);
        let is_id_from_user = options.is_true("use_username_as_clientid")?;
        if is_anonymous && !has_passwords && (options.get("acl_file").is_some() || is_id_from_user) {
            settings.set("trust_user_names", true);
            self.note("without a password file, clients can claim any user name, as they can in Mosquitto".into());
        }
        if !is_anonymous && !has_passwords && !is_named_by_certificate && obstacles.is_empty() {
            self.note(
                "a listener has no password file and no `allow_anonymous true`, so it refuses all clients".into(),
            );
        }
        if is_id_from_user {
            settings.set("client_id_from_user", true);
        }
        if let Some(prefix) = options.get("clientid_prefixes") {
            settings.set("client_id_prefix", prefix.text()?);
        }
        Ok(obstacles)
    }
}

impl Options {
    fn authorities(&self) -> Option<&Directive> {
        self.get("cafile").or(self.get("capath"))
    }

    /// Follows Mosquitto 2, which admits anonymous clients by default only if it has no listener configured.
    fn admits_anonymous(&self) -> Result<bool, Failure> {
        match self.get("listener_allow_anonymous").or(self.get("allow_anonymous")) {
            Some(option) => option.boolean(),
            None => Ok(["listener", "port", "bind_address", "password_file"].iter().all(|it| self.get(it).is_none())),
        }
    }
}
