//! Advertisements: a publisher declares its events and learns whether they have subscribers.

use crate::channels::event_loop::ControlInput;
use crate::{Client, ClientError, Interested, Node, Publication};
use enroute_filter::{Event, Filter};
use enroute_types::Receipt;
use tokio::sync::watch;

/// The name of the advertisement in its session, where it is the only one.
const NAME: &str = "advertisement";

/// A publisher that declares its events in advance and learns whether they have subscribers. [`Node::advertise`]
/// creates it, with a session of its own. Dropping it withdraws the advertisement.
#[derive(Debug)]
pub struct Advertisement {
    client: Client,
    interest: watch::Receiver<Interested>,
}

impl Advertisement {
    /// Watches whether any subscription overlaps the advertisement. While the value is [`Interested::No`], the program
    /// can skip producing events. It should publish while the value is [`Interested::Unknown`]. The channel closes when
    /// the node stops.
    ///
    /// ```no_run
    /// # async fn example(node: enroute_node::Node) -> Result<(), Box<dyn std::error::Error>> {
    /// # use enroute_node::Interested;
    /// # async fn measure() -> enroute_filter::Event { enroute_filter::Event::builder().build().expect("an event") }
    /// let readings = node.advertise("device = 'd1' AND celsius IS NOT NULL".parse()?).await?;
    /// let mut interest = readings.interest();
    /// // Waits while there is no subscriber.
    /// while interest.wait_for(|interest| *interest != Interested::No).await.is_ok() {
    ///     readings.publish(measure().await).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn interest(&self) -> watch::Receiver<Interested> {
        self.interest.clone()
    }

    /// As [`Client::publish`].
    ///
    /// # Errors
    /// [`ClientError::Refused`] if the event does not match the advertisement, otherwise as [`Client::publish`].
    pub async fn publish(&self, event: Event) -> Result<Receipt, ClientError> {
        self.client.publish(event).await
    }

    /// As [`Client::publish_nowait`].
    ///
    /// # Errors
    /// As [`Client::publish_nowait`].
    pub async fn publish_nowait(&self, event: Event) -> Result<Publication, ClientError> {
        self.client.publish_nowait(event).await
    }

    /// Publishes the pending events and withdraws the advertisement. Dropping it does the same without waiting.
    pub async fn close(self) {
        self.client.close().await;
    }
}

impl Node {
    /// Advertises the events that the program will publish, and tracks whether they have subscribers. Returns when the
    /// other brokers have sent their matching subscriptions, or after 10 s.
    ///
    /// # Errors
    /// As [`Node::client`] and [`Client::advertise`].
    pub async fn advertise(&self, filter: Filter) -> Result<Advertisement, ClientError> {
        let client = self.client().await?;
        client.advertise(NAME, filter.clone()).await?;
        let (sender, mut interest) = watch::channel(Interested::Unknown);
        self.handles
            .core
            .control
            .send(ControlInput::Watch { filter, interest: sender })
            .await
            .map_err(|_| stopped())?;
        interest.changed().await.map_err(|_| stopped())?;
        Ok(Advertisement { client, interest })
    }

    /// As [`Node::advertise`], but returns immediately, so that a program can make many advertisements concurrently.
    /// Until the network is ready, published events are queued and the interest is [`Interested::Unknown`]. The
    /// interest channel closes if the broker refuses the filter.
    ///
    /// # Errors
    /// As [`Node::client`].
    pub async fn advertise_nowait(&self, filter: Filter) -> Result<Advertisement, ClientError> {
        let client = self.client().await?;
        let advertising = client.advertise_nowait(NAME, filter.clone()).await?;
        let (sender, interest) = watch::channel(Interested::Unknown);
        let core = self.handles.core.clone();
        self.handles.tasks.spawn(async move {
            let answer = tokio::select! {
                answer = advertising => answer,
                () = sender.closed() => return,
            };
            match answer {
                // If the node has stopped, dropping the sender closes the interest channel.
                Ok(_) => drop(core.control.send(ControlInput::Watch { filter, interest: sender }).await),
                Err(error) => tracing::warn!(%error, "an advertisement failed"),
            }
        });
        Ok(Advertisement { client, interest })
    }

    /// Whether the event would reach any subscriber in the network if it were published here now. The answer is known
    /// only for advertised events, and not at a leaf broker without a parent. It costs as much as matching the event.
    pub async fn interested(&self, event: &Event) -> Interested {
        let query = |answer| ControlInput::Interested { event: event.clone(), answer };
        self.handles.core.query(query).await.unwrap_or(Interested::Unknown)
    }
}

fn stopped() -> ClientError {
    ClientError::Disconnected { reason: "the node has stopped".into() }
}
