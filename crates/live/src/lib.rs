//! Live queries without I/O, a clock or randomness. Applications use them through `Client::live`.
//!
//! A [`Table`] holds the latest event of each key. A [`Reader`] sends it an [`Ask`] and gets one [`Page`] of changed
//! rows in reply, so at most one page per reader is in flight. The pages that bring a reader up to date are a
//! **round**, and a round that starts from nothing is a **snapshot**.
//!
//! After each round, every key is as the recomputed query had it at some moment since the reader asked for that round.
//! This holds when messages are lost, repeated or reordered, and when either side restarts. It rests on these rules:
//!
//! 1. `scope`: The table stores every event of its scope, whether or not it matches a query.
//! 2. `rank`: The event with the highest rank is kept, not the last to arrive.
//! 3. `catch-up`: The table sends no page before its replay has caught up.
//! 4. `connected`: Silence counts only while the table is connected.
//! 5. `visit`: A round visits each key that it has listed, and reads the current row.
//! 6. `list-silent`: A round lists the keys that have fallen silent, as well as the changed ones.
//! 7. `list-evicted`: It also lists the keys that were evicted or deleted, or have expired.
//! 8. `removal`: A removal is sent only for a row that was sent to this reader.
//! 9. `unchanged`: A row is sent only if it differs from the last one that was sent.
//! 10. `repeat`: An ask with the previous cursor gets the same page again.
//! 11. `snapshot`: An ask with an unknown cursor starts a snapshot.
//! 12. `incarnation`: Page ids differ between the incarnations of a table.
//! 13. `cursor`: The reader accepts only the page that answers its cursor.
//! 14. `sweep`: Rows that a snapshot does not confirm leave at its end.
//! 15. `pace`: The reader waits for [`Query::every`] between rounds.
//! 16. `tombstone`: A deleted key keeps its rank, so that an older event cannot bring it back.
//! 17. `age`: Silence and expiry count from an event's publication, not from its arrival.
//! 18. `compaction`: A stored block is dropped only after its current rows have been stored again.
//! 19. `match-both`: A change concerns the readers that match the previous row, as well as those that match the new one.
//! 20. `reindex`: An index lists each row under its current value.
//!
//! `tests/it/schedules.rs` checks the guarantee under random faults, and `crates/tools/mutations` shows that it fails
//! without any one of the rules.

#![warn(missing_debug_implementations)]

mod blocks;
mod change;
mod definition;
mod key;
mod key_map;
mod latest;
mod message;
mod options;
mod order;
mod reader;
mod retained;
mod rows;
mod table;
mod value_index;
mod view;
mod views;

#[doc(hidden)]
pub use blocks::Block;
pub use change::{Change, Counters, LeaveReason, Row, Warning};
#[doc(hidden)]
pub use definition::UnconfirmedChange;
pub use key::Key;
pub use message::{Ask, Entry, Page, PageId, ReaderId, Reply, Request};
pub use options::{Query, TableOptions, check_table_name};
pub use reader::Reader;
pub use table::{Table, TableStats};
#[doc(hidden)]
pub use views::limiting_setting;
