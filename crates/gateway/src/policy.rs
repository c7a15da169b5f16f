//! The settings that a reload replaces while the gateway runs.

use crate::access::{Access, Peer};
use crate::auth_files::acl::AclFile;
use crate::auth_files::passwords::PasswordFile;
use crate::config::{
    DEFAULT_MQTT_ADDRESS, GatewayConfig, HttpLimits, Listener, MAIN_LISTENER, MqttLimits, View, check_users,
};
use crate::error::GatewayError;
use crate::jwt::Issuers;
use crate::tls::Tls;
use enroute_filter::Filter;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The time between two readings of the issuers' key files.
const KEY_FILE_INTERVAL: Duration = Duration::from_secs(2);

/// One consistent version of these settings.
pub(crate) struct Policy {
    /// Grows with each reload.
    pub(crate) version: u64,
    pub(crate) access: Access,
    pub(crate) hosts: Vec<String>,
    pub(crate) views: Vec<View>,
    /// The setting `advertise`, as it was at startup.
    pub(crate) advertised: Option<Arc<Filter>>,
    pub(crate) limits: MqttLimits,
    pub(crate) http_limits: HttpLimits,
    /// The main listener, and then the others in the order that they had at startup.
    pub(crate) listeners: Vec<ListenerPolicy>,
}

/// The settings of one listener, with its files loaded.
pub(crate) struct ListenerPolicy {
    pub(crate) settings: Listener,
    pub(crate) origins: Vec<String>,
    pub(crate) tls: Tls,
    pub(crate) passwords: Option<Arc<PasswordFile>>,
    pub(crate) acl: Option<Arc<AclFile>>,
    anonymous: Anonymous,
}

/// Whether a listener serves clients without credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Anonymous {
    Allowed,
    /// Allowed only because no users are configured.
    AllowedByDefault,
    Refused,
}

/// The current policy. Clones share it.
#[derive(Clone)]
pub(crate) struct SharedPolicy(watch::Sender<Arc<Policy>>);

/// Files that have been parsed, so that listeners share them.
struct Files<T> {
    parse: fn(&[u8]) -> Result<T, String>,
    parsed: HashMap<PathBuf, Arc<T>>,
}

impl Policy {
    /// Reads all files. On success, it revokes the users of the previous policy whose entries have changed.
    pub(crate) fn load(config: &GatewayConfig, previous: Option<&Policy>) -> Result<Policy, GatewayError> {
        check_users(&config.users).map_err(GatewayError::Users)?;
        let mut settings = config.all_listeners();
        for listener in &settings {
            let address = listener.address;
            listener.check().map_err(|reason| GatewayError::Listener { address, reason })?;
        }
        if let Some(previous) = previous {
            settings = previous.running_listeners(settings)?;
        }
        let (mut passwords, mut acls) = (Files::new(PasswordFile::parse), Files::new(AclFile::parse));
        let (mut files, mut listeners) = (Vec::new(), Vec::new());
        for listener in &settings {
            let passwords = passwords.get(listener.password_file.as_deref().or(config.password_file.as_deref()))?;
            files.push((passwords, acls.get(listener.acl_file.as_deref().or(config.acl_file.as_deref()))?));
        }
        for (index, (settings, (passwords, acl))) in settings.into_iter().zip(files).enumerate() {
            let was = previous.map(|previous| previous.listeners[index].anonymous);
            listeners.push(ListenerPolicy {
                origins: settings.origins.as_ref().unwrap_or(&config.origins).clone(),
                tls: Tls::load(&settings)?,
                passwords,
                acl,
                anonymous: Anonymous::of(config, &settings, was),
                settings,
            });
        }
        let main = &listeners[MAIN_LISTENER];
        let issuers = Issuers::load(config, main.acl.clone())?;
        let mut access = Access::new(&config.users, issuers, main.acl.as_deref(), main.is_open());
        if let Some(previous) = previous {
            access.carry_over(&previous.access);
        }
        access.revoke_tokens(&config.revoked_tokens);
        let version = previous.map_or(0, |previous| previous.version + 1);
        let (hosts, views) = (config.hosts.clone(), config.views.clone());
        let advertised = previous.map_or_else(|| config.advertise.clone().map(Arc::new), |it| it.advertised.clone());
        Ok(Policy {
            version,
            access,
            hosts,
            views,
            advertised,
            limits: config.limits,
            http_limits: config.http_limits,
            listeners,
        })
    }

    /// Returns the new settings of each running listener. One that was removed, or whose address or transport has
    /// changed, keeps its old settings until a restart.
    fn running_listeners(&self, mut configured: Vec<Listener>) -> Result<Vec<Listener>, GatewayError> {
        let mut running = Vec::new();
        // The main listeners are first in both lists, and match no other.
        let mut main = vec![configured.remove(MAIN_LISTENER)];
        for (index, ListenerPolicy { settings: old, .. }) in self.listeners.iter().enumerate() {
            let candidates = if index == MAIN_LISTENER { &mut main } else { &mut configured };
            let same = candidates.iter().position(|new| (new.address, new.scheme()) == (old.address, old.scheme()));
            running.push(same.map_or_else(|| old.clone(), |same| candidates.remove(same)));
        }
        // A mistake in the others must not go unnoticed until the restart.
        for waiting in main.iter().chain(&configured) {
            Tls::load(waiting)?;
        }
        Ok(running)
    }

    /// Returns the listener at which a client has connected.
    pub(crate) fn listener(&self, peer: &Peer) -> &ListenerPolicy {
        &self.listeners[peer.listener]
    }

    /// Returns the configured port of a listener, which identifies it across restarts. The main listener has none.
    pub(crate) fn port_of(&self, listener: usize) -> Option<u16> {
        (listener != MAIN_LISTENER).then(|| self.listeners[listener].settings.address.port())
    }

    /// Returns a warning if a certificate has expired or soon will.
    pub(crate) fn certificate_warning(&self) -> Option<String> {
        self.listeners.iter().find_map(|listener| listener.tls.warning())
    }
}

impl GatewayConfig {
    /// Returns the main listener, followed by the others. The address of the first one is only a placeholder.
    pub(crate) fn all_listeners(&self) -> Vec<Listener> {
        let (certificate, key) = (self.certificate.clone(), self.key.clone());
        let main = Listener { certificate, key, ..Listener::new(DEFAULT_MQTT_ADDRESS) };
        // A listener that outlives its entry must keep the files that it has inherited.
        let with_files = |listener: &Listener| Listener {
            password_file: listener.password_file.clone().or_else(|| self.password_file.clone()),
            acl_file: listener.acl_file.clone().or_else(|| self.acl_file.clone()),
            ..listener.clone()
        };
        std::iter::once(main).chain(self.listeners.iter().map(with_files)).collect()
    }

    /// Reads the certificates, password files and ACL files as a starting gateway would. Returns a warning if a
    /// certificate has expired or expires within 14 days.
    ///
    /// # Errors
    /// The error with which [`Gateway::start`](crate::Gateway::start) would refuse these files or listeners.
    pub fn check_files(&self) -> Result<Option<String>, GatewayError> {
        Ok(Policy::load(self, None)?.certificate_warning())
    }
}

impl ListenerPolicy {
    /// Returns whether clients without credentials are served.
    pub(crate) fn is_open(&self) -> bool {
        self.anonymous != Anonymous::Refused
    }
}

impl Anonymous {
    fn of(config: &GatewayConfig, listener: &Listener, previous: Option<Anonymous>) -> Anonymous {
        let is_guarded = listener.address.ip().to_canonical().is_loopback() || listener.requires_certificate();
        // A reload that removes the last user, or `anonymous = true`, must close the listener and not open it.
        let was_default = previous.is_none_or(|previous| previous == Anonymous::AllowedByDefault);
        match listener.anonymous {
            Some(true) => Anonymous::Allowed,
            None if config.anonymous => Anonymous::Allowed,
            None if !config.has_users_at(listener) && is_guarded && was_default => Anonymous::AllowedByDefault,
            _ => Anonymous::Refused,
        }
    }
}

impl<T> Files<T> {
    fn new(parse: fn(&[u8]) -> Result<T, String>) -> Files<T> {
        Files { parse, parsed: HashMap::new() }
    }

    fn get(&mut self, file: Option<&Path>) -> Result<Option<Arc<T>>, GatewayError> {
        let Some(file) = file else { return Ok(None) };
        if !self.parsed.contains_key(file) {
            let parsed = std::fs::read(file).map_err(|error| error.to_string()).and_then(|bytes| (self.parse)(&bytes));
            let parsed = parsed.map_err(|reason| GatewayError::File { file: file.to_owned(), reason })?;
            self.parsed.insert(file.to_owned(), Arc::new(parsed));
        }
        Ok(self.parsed.get(file).cloned())
    }
}

impl SharedPolicy {
    pub(crate) fn new(policy: Policy) -> SharedPolicy {
        SharedPolicy(watch::Sender::new(Arc::new(policy)))
    }

    pub(crate) fn get(&self) -> Arc<Policy> {
        Arc::clone(&self.0.borrow())
    }

    /// Returns a receiver that is notified of each reload.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Policy>> {
        self.0.subscribe()
    }

    /// Keeps the issuers' keys equal to their files. It never returns.
    pub(crate) async fn follow_key_files(self) {
        let mut reloads = self.subscribe();
        while let Ok(policy) = reloads.wait_for(|it| !it.access.issuers.is_empty()).await.map(|it| Arc::clone(&it)) {
            let _ = tokio::task::spawn_blocking(move || policy.access.issuers.reread_keys()).await;
            tokio::time::sleep(KEY_FILE_INTERVAL).await; // sleep: polling works with every file system
        }
    }

    pub(crate) fn replace(&self, policy: Policy) {
        self.0.send_replace(Arc::new(policy));
    }
}
