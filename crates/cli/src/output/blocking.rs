//! Blocking writes to a stream that another process has made non-blocking, which happens with shared terminals and
//! pipes.

use std::io::{self, ErrorKind, Write};
use std::thread::sleep;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// Retries writes that fail with `WouldBlock`.
pub(super) struct BlockingWriter<W>(pub(super) W);

impl<W: Write> BlockingWriter<W> {
    fn retry<T>(&mut self, mut attempt: impl FnMut(&mut W) -> io::Result<T>) -> io::Result<T> {
        loop {
            match attempt(&mut self.0) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(RETRY_INTERVAL), // sleep: polling
                other => return other,
            }
        }
    }
}

impl<W: Write> Write for BlockingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.retry(|stream| stream.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.retry(Write::flush)
    }
}
