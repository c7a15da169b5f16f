//! The invariants of the cursors.

use super::Readers;
use crate::common::invariants::{Checked, ensure};
use crate::envelope::Stream;

impl Readers {
    pub(crate) fn check_invariants(&self) -> Checked {
        let (mut proxied, mut reliable) = (0, 0);
        for (&origin, cursor) in &self.cursors {
            let (source, stream) = origin;
            ensure!(
                cursor.first_valid_fetch <= cursor.last_fetch + 1,
                "the cursor in {origin:?} would ignore the response to its next fetch"
            );
            ensure!(
                cursor.pending_fetch().is_none() || cursor.first_valid_fetch <= cursor.last_fetch,
                "the cursor in {origin:?} waits for a response that it would ignore"
            );
            if let Some(proxy) = cursor.proxy.filter(|proxy| *proxy != source) {
                ensure!(self.by_proxy.contains(&(proxy, origin)), "{origin:?} is not listed under its proxy");
                proxied += 1;
            }
            if stream == Stream::Reliable {
                ensure!(self.reliable.contains(&source), "{origin:?} is not listed as reliable");
                reliable += 1;
            }
        }
        ensure!(self.by_proxy.len() == proxied, "a stream is listed under a former proxy");
        ensure!(self.reliable.len() == reliable, "a reliable stream is listed without a cursor");
        Ok(())
    }
}
