//! Translates the subscription handles in a connection's deliveries back into names.

use crate::ClientError;
use enroute_collections::{Order, prefetch};
use enroute_types::{Delivery, Handles};
use enroute_wire::HandleDelivery;
use std::sync::Arc;

/// The names of the handles that the broker has defined. Handles do not outlive their connection.
#[derive(Default)]
pub(super) struct HandleTable {
    /// Indexed by handle. An entry outlives its subscription, because deliveries for that may still be queued.
    entries: Vec<Option<Entry>>,
    /// The handles of the previous delivery and their names, which the next one often repeats.
    latest: (Vec<u32>, Arc<[Arc<str>]>),
}

#[derive(Clone)]
struct Entry {
    /// The first bytes of the name as a big-endian number. They decide most comparisons without a cache miss.
    prefix: u64,
    name: Arc<str>,
}

impl HandleTable {
    /// Applies a frame's definitions, and returns its delivery if it has one. `requests` returns the number of requests
    /// on this connection. Each subscription takes a request, so that number limits the handles and the table's size.
    pub(super) fn resolve(
        &mut self,
        mut frame: HandleDelivery,
        requests: impl FnOnce() -> u64,
    ) -> Result<Option<Delivery>, ClientError> {
        if !frame.definitions.is_empty() {
            self.define(std::mem::take(&mut frame.definitions), requests())?;
        }
        if frame.handles().len() == 0 {
            return Ok(None);
        }
        let subscriptions = self.names(|| frame.handles())?;
        Ok(Some(Delivery { id: frame.id, event: frame.event, subscriptions }))
    }

    /// As [`HandleTable::resolve`], for a delivery that is not encoded. Returns its names.
    pub(super) fn resolve_shared(
        &mut self,
        handles: Handles,
        requests: impl FnOnce() -> u64,
    ) -> Result<Arc<[Arc<str>]>, ClientError> {
        if !handles.definitions.is_empty() {
            self.define(handles.definitions, requests())?;
        }
        self.names(|| handles.matching.iter().copied())
    }

    fn names<I: Iterator<Item = u32>>(&mut self, handles: impl Fn() -> I) -> Result<Arc<[Arc<str>]>, ClientError> {
        if !handles().eq(self.latest.0.iter().copied()) {
            let handles: Vec<u32> = handles().collect();
            let names = self.sorted_names(&handles)?;
            self.latest = (handles, names);
        }
        Ok(Arc::clone(&self.latest.1))
    }

    fn define(&mut self, definitions: Vec<(u32, Arc<str>)>, requests: u64) -> Result<(), ClientError> {
        self.latest.0.clear();
        for (handle, name) in definitions {
            if u64::from(handle) >= requests {
                return Err(ClientError::protocol(format!("subscription handle {handle} is out of range")));
            }
            let (index, mut prefix) = (handle as usize, [0; size_of::<u64>()]);
            for (place, byte) in prefix.iter_mut().zip(name.bytes()) {
                *place = byte;
            }
            if index >= self.entries.len() {
                self.entries.resize(index + 1, None);
            }
            self.entries[index] = Some(Entry { prefix: u64::from_be_bytes(prefix), name });
        }
        Ok(())
    }

    fn sorted_names(&self, handles: &[u32]) -> Result<Arc<[Arc<str>]>, ClientError> {
        let mut names = Vec::with_capacity(handles.len());
        for &handle in handles {
            let Some(Some(Entry { prefix, name })) = self.entries.get(handle as usize) else {
                return Err(ClientError::protocol(format!("subscription handle {handle} is not defined")));
            };
            // The reference count lies just before the text, and loads while the names are sorted.
            if let Some(first) = name.as_bytes().first() {
                prefetch(first);
            }
            names.push((*prefix, name));
        }
        names.order();
        Ok(names.iter().map(|(_, name)| Arc::clone(name)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use enroute_types::{BrokerId, EventId, Handles};
    use enroute_wire::{FrameReader, Traffic, encode_handle_delivery};

    /// Resolves a delivery on a connection that has made ten requests, and returns its names.
    fn resolve(table: &mut HandleTable, matching: &[u32], definitions: &[(u32, &str)]) -> Result<String, ClientError> {
        let (mut handles, mut bytes) = (Handles::default(), BytesMut::new());
        handles.matching = matching.into();
        handles.definitions = definitions.iter().map(|&(handle, name)| (handle, name.into())).collect();
        let id = EventId { origin: BrokerId(1), incarnation: 1, sequence: 1 };
        encode_handle_delivery(id, b"event", &handles, &mut bytes).unwrap();
        let mut frames = FrameReader::new(Traffic::ToClient);
        frames.push(&bytes);
        let frame = HandleDelivery::decode(&frames.next_frame().unwrap().unwrap()).unwrap().unwrap();
        Ok(table.resolve(frame, || 10)?.unwrap().subscriptions.join(","))
    }

    #[test]
    fn names_are_sorted_and_follow_the_latest_definition() {
        let table = &mut HandleTable::default();
        let definitions = [(9, "long name 10"), (0, "é"), (3, "long name 1"), (4, ""), (5, "b")];
        assert_eq!(resolve(table, &[9, 0, 3, 4, 5], &definitions).unwrap(), ",b,long name 1,long name 10,é");
        assert_eq!(resolve(table, &[0, 5], &[]).unwrap(), "b,é");
        assert_eq!(resolve(table, &[0, 5], &[(0, "a")]).unwrap(), "a,b");
    }

    #[test]
    fn an_undefined_or_implausible_handle_is_an_error() {
        let table = &mut HandleTable::default();
        assert!(resolve(table, &[2], &[(3, "a")]).is_err());
        assert!(resolve(table, &[4], &[]).is_err());
        assert!(resolve(table, &[3], &[(u32::MAX, "a")]).is_err());
        assert_eq!(table.entries.len(), 4);
    }
}
