//! The async runtimes and signal handling of commands.

use crate::failure::{Context, Failure};
use std::future::Future;
use std::io::{IsTerminal, stdin};
use std::pin::{Pin, pin};
use tokio::runtime::{Builder, Runtime};

/// Runs brokers on all cores.
pub(crate) fn multi_thread(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    run(Builder::new_multi_thread().enable_all().build(), pin!(work))
}

/// Runs a client on the current thread.
pub(crate) fn current_thread(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    run(Builder::new_current_thread().enable_all().build(), pin!(work))
}

/// Takes a trait object, so that the runtime's loop is compiled once for all commands.
fn run(
    runtime: std::io::Result<Runtime>,
    work: Pin<&mut dyn Future<Output = Result<(), Failure>>>,
) -> Result<(), Failure> {
    let runtime = runtime.context("cannot start the async runtime")?;
    let result = runtime.block_on(work);
    // Do not wait for blocking tasks, such as a DNS lookup.
    runtime.shutdown_background();
    result
}

/// Receives ctrl-C, and SIGTERM on Unix. Once this has been created, these signals no longer kill the process.
pub(crate) struct Interrupts {
    #[cfg(unix)]
    signals: [tokio::signal::unix::Signal; 2],
}

impl Interrupts {
    /// Call this inside a runtime, before starting work that needs a graceful shutdown.
    pub(crate) fn new() -> Result<Interrupts, Failure> {
        #[cfg(unix)]
        {
            use tokio::signal::unix::{SignalKind, signal};
            let failed = |error| Failure::new("cannot handle signals").because(&error);
            let interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
            let terminate = signal(SignalKind::terminate()).map_err(failed)?;
            Ok(Interrupts { signals: [interrupt, terminate] })
        }
        #[cfg(not(unix))]
        Ok(Interrupts {})
    }

    /// Runs `work`, and cancels it with [`Failure::Interrupted`] if a signal arrives.
    pub(crate) async fn interruptible<T>(
        &mut self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            result = work => result,
            () = self.next() => Err(Failure::Interrupted),
        }
    }

    /// Waits for the next signal. Cancel safe.
    #[cfg(unix)]
    pub(crate) async fn next(&mut self) {
        let [interrupt, terminate] = &mut self.signals;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }

    /// Waits for the next signal.
    #[cfg(not(unix))]
    pub(crate) async fn next(&mut self) {
        if tokio::signal::ctrl_c().await.is_err() {
            std::future::pending().await
        }
    }
}

/// Receives SIGHUP on Unix. Once this has been created, the signal no longer kills the process.
pub(crate) struct Hangups {
    /// Whether standard input was a terminal at the start.
    had_terminal: bool,
    #[cfg(unix)]
    signal: Option<tokio::signal::unix::Signal>,
}

impl Hangups {
    pub(crate) fn new() -> Hangups {
        Hangups {
            had_terminal: stdin().is_terminal(),
            #[cfg(unix)]
            signal: tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup()).ok(),
        }
    }

    /// Waits for the next SIGHUP. Returns `false` if it was caused by the terminal closing.
    pub(crate) async fn next(&mut self) -> bool {
        #[cfg(unix)]
        if let Some(signal) = &mut self.signal {
            signal.recv().await;
            return !self.had_terminal || stdin().is_terminal();
        }
        std::future::pending().await
    }
}
