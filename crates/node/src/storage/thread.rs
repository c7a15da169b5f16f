//! The log's thread. It is not one of the runtime's blocking threads, of which a program may allow only one.

use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use tokio::sync::oneshot;

/// Dropping this waits for the thread, so that the log is closed when a runtime has been dropped with its node.
///
/// The thread ends after the core's task. That task and the one that awaits the thread therefore share this value, and
/// neither blocks in an ordinary stop.
pub(crate) struct LogThread(Option<JoinHandle<()>>);

impl LogThread {
    /// The receiver is answered when `work` has returned, and closed if it has panicked.
    pub(super) fn spawn(work: impl FnOnce() + Send + 'static) -> io::Result<(Arc<LogThread>, oneshot::Receiver<()>)> {
        let (sender, ended) = oneshot::channel();
        let runtime = tokio::runtime::Handle::current();
        let thread = Builder::new().name("log writer".into()).spawn(move || {
            let _context = runtime.enter();
            work();
            let _ = sender.send(());
        })?;
        Ok((Arc::new(LogThread(Some(thread))), ended))
    }
}

impl Drop for LogThread {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            let _ = thread.join();
        }
    }
}
