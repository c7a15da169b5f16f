//! The mode and the counters of a link's [compression](enroute_link::compression).

use crate::config::links::Compression;
use enroute_client_core::LinkCompression;
use std::sync::atomic::{AtomicU64, Ordering};

/// The negotiated mode of a link, and the bytes that went through compression.
#[derive(Debug)]
pub(crate) struct CompressionState {
    pub(crate) mode: Compression,
    pub(crate) sent: ByteCounts,
    pub(crate) received: ByteCounts,
}

#[derive(Debug, Default)]
pub(crate) struct ByteCounts {
    original: AtomicU64,
    compressed: AtomicU64,
}

impl ByteCounts {
    pub(crate) fn add(&self, original: usize, compressed: usize) {
        self.original.fetch_add(original as u64, Ordering::Relaxed);
        self.compressed.fetch_add(compressed as u64, Ordering::Relaxed);
    }
}

impl CompressionState {
    pub(crate) fn new(mode: Compression) -> CompressionState {
        CompressionState { mode, sent: ByteCounts::default(), received: ByteCounts::default() }
    }

    pub(crate) fn is_active(&self, is_slow: bool) -> bool {
        self.mode == Compression::On || self.mode == Compression::Auto && is_slow
    }

    pub(crate) fn status(&self, is_slow: bool) -> LinkCompression {
        let mut status = LinkCompression::default();
        status.mode = match self.mode {
            Compression::Auto => "auto",
            Compression::On => "on",
            Compression::Off => "off",
        }
        .into();
        status.active = self.is_active(is_slow);
        status.sent_bytes = self.sent.original.load(Ordering::Relaxed);
        status.sent_compressed_bytes = self.sent.compressed.load(Ordering::Relaxed);
        status.received_bytes = self.received.original.load(Ordering::Relaxed);
        status.received_compressed_bytes = self.received.compressed.load(Ordering::Relaxed);
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn off_overrides_on_and_on_overrides_auto() {
        use Compression::{Auto, Off, On};
        for (a, b, expected) in [(Auto, Auto, Auto), (Auto, On, On), (On, On, On), (Auto, Off, Off), (On, Off, Off)] {
            assert_eq!([a.negotiate(b.features()), b.negotiate(a.features())], [expected; 2]);
        }
    }
}
