//! Leads the links that brokers choose themselves through proxies, so that faults apply to them too.
//!
//! A broker with `mesh = true` dials the address that another one announces. That is the address of a **gate**, which
//! finds the dialling process and passes the connection to the proxy of that pair's link. Clients dial the same address
//! when they look for the home of a durable subscription, and the gate passes them to the broker.

use super::{LINK_CHUNKS, Link, Network};
use crate::RealError;
use crate::platform::{has_socket, processes_with_arguments, socket_between};
use crate::process::multiaddress;
use crate::proxy::{Proxy, Wire};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, spawn_blocking, yield_now};

/// The file in a data directory with the addresses of other brokers.
const ADDRESS_BOOK: &str = "members";

/// The loopback address of the first gate. The others follow it.
const FIRST_GATE: Ipv4Addr = Ipv4Addr::new(127, 0, 2, 1);

impl Network {
    /// Adds the links that the brokers may choose. `can_be_full` tells whether a broker may refuse a link of the
    /// topology. No broker may have started yet.
    pub(crate) async fn open_mesh(
        &mut self,
        choices: Vec<([usize; 2], Wire)>,
        can_be_full: impl Fn(usize) -> bool,
    ) -> Result<(), RealError> {
        let fixed = self.links.len();
        self.links.extend(choices.into_iter().map(|(ends, wire)| Link::new(ends, wire, Vec::new())));
        let mut links_to = vec![BTreeMap::new(); self.brokers.len()];
        for (number, link) in self.links.iter_mut().enumerate().filter(|(_, it)| !self.leaves.contains(&it.ends[0])) {
            link.is_optional = number >= fixed || link.ends.into_iter().any(&can_be_full);
            while link.proxies.len() < 2 {
                link.proxies.push(Proxy::with_capacity(Ipv4Addr::LOCALHOST.into(), link.wire, LINK_CHUNKS).await?);
            }
            for (side, proxy) in link.proxies.iter().enumerate() {
                let dialler = self.brokers[link.ends[side]].plan.file();
                links_to[link.ends[1 - side]].insert(dialler.into_os_string(), proxy.address());
            }
        }
        for (broker, links) in links_to.into_iter().enumerate().filter(|(_, links)| !links.is_empty()) {
            let it = &mut self.brokers[broker];
            // A broker limits its failed dials to each host, so on one host a partition would delay all other dials.
            let host = Ipv4Addr::from_bits(FIRST_GATE.to_bits() + self.gates.len() as u32);
            let gate = Gate::open(host, Routes { links, clients: it.front.address() }).await?;
            it.plan.settings.insert("announce".into(), vec![multiaddress(gate.address).to_string()].into());
            self.gates.push(gate);
            // The addresses in a kept directory belong to an earlier network, and may lead to other programs now.
            match std::fs::remove_file(it.plan.data_dir().join(ADDRESS_BOOK)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }
}

/// The address that a broker announces. Dropping it closes the listener.
pub(super) struct Gate {
    address: SocketAddr,
    accepting: AbortHandle,
}

/// The destinations of a gate's connections.
struct Routes {
    /// The proxy for each other broker, by the path of its configuration file, which is on its command line.
    links: BTreeMap<OsString, SocketAddr>,
    clients: SocketAddr,
}

impl Gate {
    async fn open(host: Ipv4Addr, routes: Routes) -> io::Result<Gate> {
        let listener = TcpListener::bind((host, 0)).await?;
        let address = listener.local_addr()?;
        Ok(Gate { address, accepting: tokio::spawn(accept(listener, Arc::new(routes))).abort_handle() })
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept(listener: TcpListener, routes: Arc<Routes>) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(forward(stream, Arc::clone(&routes)))),
            // The process may have too many open files. The dialler retries, and so does this loop.
            Err(_) => yield_now().await,
        }
    }
}

async fn forward(mut near: TcpStream, routes: Arc<Routes>) -> io::Result<()> {
    let from = near.peer_addr()?;
    let to = near.local_addr()?;
    // A connection of unknown origin is closed, because it could otherwise bypass a fault.
    let Some(target) = spawn_blocking(move || routes.target(from, to)).await? else { return Ok(()) };
    let mut far = TcpStream::connect(target).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    copy_bidirectional(&mut near, &mut far).await.map(drop)
}

impl Routes {
    fn target(&self, from: SocketAddr, to: SocketAddr) -> Option<SocketAddr> {
        let (SocketAddr::V4(from), SocketAddr::V4(to)) = (from, to) else { return None };
        let socket = socket_between(from, to)?;
        let of_broker = processes_with_arguments().find_map(|(process, arguments)| {
            let proxy = arguments.iter().find_map(|argument| self.links.get(argument))?;
            has_socket(process, socket).then_some(*proxy)
        });
        Some(of_broker.unwrap_or(self.clients))
    }
}
