//! A broker with a data directory, behind a relay that keeps its address and can cut its connections.

use enroute::node::{Node, backup};
use enroute::{Builder, Client, Event, EventId, Mode, parse_address};
use enroute_testkit::TempDir;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

pub(super) struct Site {
    pub(super) node: Node,
    /// The relay's address.
    pub(super) address: String,
    /// The broker's port. Every notification cuts the relayed connections.
    port: watch::Sender<u16>,
    directory: TempDir,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    CutConnection,
    Restart,
    /// A restart from a backup, which always causes a gap.
    Restore,
}

impl Site {
    pub(super) async fn start() -> Site {
        let directory = TempDir::new("consumers");
        let node = start_node(directory.path("data")).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, port) = (listener.local_addr().unwrap().to_string(), watch::Sender::new(port_of(&node)));
        tokio::spawn(relay(listener, port.subscribe()));
        Site { node, address, port, directory }
    }

    pub(super) async fn connect(&self) -> Client {
        Builder::new(parse_address(&self.address).unwrap()).reconnect(true).connect().await.unwrap()
    }

    /// Publishes a durable event without the relay.
    pub(super) async fn store(&self, document: &str) -> EventId {
        let client = self.node.client().await.unwrap();
        client.publish_as(Mode::Durable, Event::from_document(document).unwrap()).await.unwrap().id
    }

    pub(super) async fn publish(&self, numbers: impl IntoIterator<Item = i64>) {
        for n in numbers {
            self.store(&format!(r#"{{"n":{n},"odd":{}}}"#, n % 2)).await;
        }
    }

    pub(super) async fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::CutConnection => {}
            Fault::Restart => self.restart_in("data").await,
            Fault::Restore => {
                backup(self.directory.path("data"), self.directory.path("copy")).unwrap();
                self.restart_in("copy").await;
            }
        }
        self.port.send_replace(port_of(&self.node));
    }

    async fn restart_in(&mut self, folder: &str) {
        self.node.shutdown().await;
        self.node = start_node(self.directory.path(folder)).await;
    }
}

async fn start_node(directory: String) -> Node {
    Node::builder().listen("/ip4/127.0.0.1/tcp/0".parse().unwrap()).data_dir(directory).start().await.unwrap()
}

fn port_of(node: &Node) -> u16 {
    node.addresses()[0].to_string().split('/').nth(4).unwrap().parse().unwrap()
}

async fn relay(listener: TcpListener, port: watch::Receiver<u16>) {
    while let Ok((mut client, _)) = listener.accept().await {
        let mut port = port.clone();
        let target = ("127.0.0.1", *port.borrow_and_update());
        tokio::spawn(async move {
            let Ok(mut broker) = TcpStream::connect(target).await else { return };
            tokio::select! {
                biased;
                _ = port.changed() => {}
                _ = copy_bidirectional(&mut client, &mut broker) => {}
            }
        });
    }
}
