//! The async runtimes and signal handling of commands.

use crate::failure::{Context, Failure};
use crate::platform::{HangupSignal, StopSignals};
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

/// Receives the requests to stop, such as ctrl-C. Once this has been created, they no longer kill the process.
pub(crate) struct Interrupts(StopSignals);

impl Interrupts {
    /// Call this inside a runtime, before starting work that needs a graceful shutdown.
    pub(crate) fn new() -> Result<Interrupts, Failure> {
        StopSignals::new().map(Interrupts).map_err(|error| Failure::new("cannot handle signals").because(&error))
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
    pub(crate) async fn next(&mut self) {
        self.0.next().await;
    }
}

/// Receives SIGHUP on Unix. Once this has been created, the signal no longer kills the process.
pub(crate) struct Hangups {
    /// Whether standard input was a terminal at the start.
    had_terminal: bool,
    signal: HangupSignal,
}

impl Hangups {
    pub(crate) fn new() -> Hangups {
        Hangups { had_terminal: stdin().is_terminal(), signal: HangupSignal::new() }
    }

    /// Waits for the next SIGHUP. Returns `false` if it was caused by the terminal closing.
    pub(crate) async fn next(&mut self) -> bool {
        self.signal.next().await;
        !self.had_terminal || stdin().is_terminal()
    }
}
