//! Replaces `gateway.rs` in builds without the `gateway` feature.

use crate::failure::Failure;
use clap::Args;
use enroute_node::Node;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

#[derive(Args)]
pub(crate) struct GatewayOptions {}

#[derive(Clone, Debug, Default)]
pub(crate) struct Config;

impl Config {
    /// Accepts only an empty table.
    pub(crate) fn read(text: &str) -> Result<Config, String> {
        if text.lines().all(|line| matches!(line.trim(), "" | "[gateway]")) {
            return Ok(Config);
        }
        Err("this build has no gateway: remove [gateway], or rebuild with --features gateway".to_owned())
    }

    pub(crate) fn changes_needing_restart(&self, _: &Config) -> Vec<&'static str> {
        Vec::new()
    }

    pub(crate) fn resolve_paths(&mut self, _: &Path) {}

    pub(crate) fn check(&self) -> Result<(), Failure> {
        Ok(())
    }

    pub(crate) fn listen_addresses(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        std::iter::empty()
    }

    pub(crate) fn has_users(&self) -> bool {
        false
    }

    pub(crate) fn serves_mqtt(&self) -> bool {
        false
    }

    pub(crate) fn with(self, _: &GatewayOptions) -> Config {
        self
    }

    pub(crate) async fn start(self, _: &Arc<Node>) -> Result<Running, Failure> {
        Ok(Running)
    }
}

pub(crate) struct Running;

impl Running {
    pub(crate) fn announcements(&self) -> Vec<String> {
        Vec::new()
    }

    pub(crate) fn reload(&self, _: &Config) -> Result<(), String> {
        Ok(())
    }

    pub(crate) fn certificate_warning(&self) -> Option<String> {
        None
    }

    pub(crate) fn has_certificate(&self) -> bool {
        false
    }

    pub(crate) async fn shutdown(&self) {}
}
