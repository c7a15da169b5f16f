//! The oracle for the wills of clean MQTT sessions. A will is identified by the connection that has stored it.
//!
//! 1. A will is published at most once, and never after a confirmed disconnect.
//! 2. It does not follow the start of a newer connection that its broker can know of.
//! 3. If a device's last connection ends without a disconnect, its will is published.
//!
//! A broker that has lost its disk may lose or repeat a will. Wall clocks order the claims that a fault has separated,
//! so rules 2 and 3 need correct clocks.

use crate::oracle::{Checked, require};
use std::collections::BTreeMap;

/// The wills of one device.
#[derive(Debug, Default)]
pub(crate) struct Wills {
    /// The wills that are published or withdrawn, each with its broker.
    ended: BTreeMap<u64, usize>,
    /// The will of the last connection and its broker, until a gateway has been told to publish it.
    pub(crate) owed: Option<(u64, usize)>,
}

impl Wills {
    /// Records that a broker has confirmed the publication or the withdrawal of a will.
    pub(crate) fn end(&mut self, will: u64, host: usize) {
        self.ended.insert(will, host);
    }

    /// Checks rules 1 and 2 for a will that is due. `live` is the open connection that its broker can know of.
    pub(crate) fn due(&mut self, will: u64, live: Option<u64>) -> Checked {
        self.owed.take_if(|(owed, _)| *owed == will);
        require(!self.ended.contains_key(&will), "has a will that is due after its end")?;
        require(live < Some(will), "is connected, but its will is due")
    }

    pub(crate) fn lose_disk(&mut self, host: usize) {
        self.ended.retain(|_, at| *at != host);
        self.owed.take_if(|(_, at)| *at == host);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_will_of_a_live_or_disconnected_device_is_a_violation() {
        let mut wills = Wills::default();
        assert!(wills.due(1, Some(2)).unwrap_err().contains("is connected"));
        assert_eq!(wills.due(1, None), Ok(()));
        wills.end(1, 0);
        assert!(wills.due(1, None).unwrap_err().contains("after its end"));
    }
}
