//! Live queries: the current rows of a table, and then the rows that enter, change, leave or fall silent.
//!
//! A table holds the latest event of each key. A private table runs inside its query. A named table runs wherever
//! [`Client::serve_table`] is called, and sends only the changed rows to its readers.
//!
//! ```no_run
//! # async fn example(client: enroute_client_core::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use enroute_client_core::live::{Change, Query, Source};
//!
//! let orders = Source::private("kind = 'order'".parse()?, "order");
//! let mut open = client.live(orders, Query::new("state = 'open'".parse()?)).await?;
//! while let Some(change) = open.next().await {
//!     match change {
//!         Change::Enter(row) | Change::Update(row) => println!("open: {}", row.attributes.to_document()),
//!         Change::Leave { key, .. } => println!("no longer open: {key:?}"),
//!         _ => {}
//!     }
//! }
//! # Ok(())
//! # }
//! ```

// `enroute-live` has the logic. This module drives it with one task for each query and each served table.

mod channel;
mod evictions;
mod intake;
mod query;
mod refusals;
mod retained;
mod served;
mod stored;
mod subscription;

#[doc(hidden)]
pub use enroute_live::limiting_setting;
pub use enroute_live::{Change, LeaveReason, Query, Row, TableOptions, TableStats, Warning, check_table_name};
pub use enroute_types::{ask_filter, page_filter};
pub use query::{LiveQuery, Source};
pub use served::ServedTable;
#[doc(hidden)]
pub use stored::Storage;

#[cfg(doc)]
use crate::Client;
use std::time::Duration;

/// Returns a name for a subscription or an advertisement that the session does not use yet.
fn unique_name() -> String {
    format!("live-{:016x}", rand::random::<u64>())
}

/// Waits for a delay, or for ever without one. Timers tick in milliseconds, so a delay of zero only yields.
async fn wake_after(delay: Option<Duration>) {
    match delay {
        Some(Duration::ZERO) => tokio::task::yield_now().await,
        _ => _ = tokio::time::timeout(delay.unwrap_or(Duration::MAX), std::future::pending::<()>()).await,
    }
}
