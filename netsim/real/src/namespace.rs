//! A broker's network location: loopback, or its own network namespace.
//!
//! A namespace has one veth interface, whose other end is outside with the proxies. Its broker can therefore reach only
//! the proxies, and only the proxies and the clients can reach it.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;

/// The most namespaces per run. One octet of the address numbers them.
const MAX_NAMESPACES: usize = 250;

/// The addresses of a broker. Dropping this deletes its namespace.
#[derive(Debug)]
pub(crate) struct Namespace {
    /// The address on which the broker listens.
    pub(crate) inside: IpAddr,
    /// The address of the proxies that the broker dials.
    pub(crate) outside: IpAddr,
    namespace: Option<String>,
}

impl Namespace {
    /// The shared loopback interface.
    pub(crate) fn loopback() -> Namespace {
        let here = IpAddr::V4(Ipv4Addr::LOCALHOST);
        Namespace { inside: here, outside: here, namespace: None }
    }

    /// Creates the namespace of a broker, with private addresses that differ between runs.
    pub(crate) fn create(number: usize) -> io::Result<Namespace> {
        let process = std::process::id();
        if number >= MAX_NAMESPACES {
            return Err(io::Error::other(format!("more than {MAX_NAMESPACES} namespaces")));
        }
        let [_, .., run] = (process % 64).to_be_bytes();
        let address = |last| Ipv4Addr::new(10, 128 + run, number as u8, last);
        let (outside, inside) = (address(1), address(2));
        let name = format!("enroute-{process}-{number}");
        // An interface name has at most 15 characters.
        let (near, far) = (format!("e{process:x}n{number}"), format!("e{process:x}f{number}"));
        ip(&["netns", "add", &name])?;
        let space = Namespace { inside: inside.into(), outside: outside.into(), namespace: Some(name.clone()) };
        ip(&["link", "add", &near, "type", "veth", "peer", "name", &far, "netns", &name])?;
        ip(&["addr", "add", &format!("{outside}/30"), "dev", &near])?;
        ip(&["link", "set", &near, "up"])?;
        ip(&["-n", &name, "addr", "add", &format!("{inside}/30"), "dev", &far])?;
        ip(&["-n", &name, "link", "set", &far, "up"])?;
        ip(&["-n", &name, "link", "set", "lo", "up"])?;
        Ok(space)
    }

    /// The name by which `ip` knows the namespace. Loopback has none.
    pub(crate) fn name(&self) -> &str {
        self.namespace.as_deref().unwrap_or_default()
    }

    /// The command prefix that runs a program in this namespace. The program keeps the prefix's process id.
    pub(crate) fn within(&self) -> Vec<String> {
        let namespace = self.namespace.iter();
        namespace.flat_map(|name| ["ip", "netns", "exec", name].map(str::to_owned)).collect()
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        if let Some(name) = &self.namespace {
            // The interface disappears with the namespace's last process. A failure cannot be handled here.
            let _ = ip(&["netns", "del", name]);
        }
    }
}

pub(crate) fn ip(arguments: &[&str]) -> io::Result<()> {
    let output = Command::new("ip").args(arguments).output();
    let output = output.map_err(|error| io::Error::other(format!("cannot run `ip` to create namespaces: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("ip {}: {} (namespaces need root)", arguments.join(" "), said.trim())))
}
