//! Descriptors for `poll`. A task fetches one event ahead, and a pipe holds one byte while that event waits.

use crate::enroute_event;
use crate::failure::Failure;
use crate::runtime::Runtime;
use std::ffi::c_int;
use std::io::{PipeReader, Read, Write};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

type Next = Result<enroute_event, Failure>;

/// It does nothing until the program asks for the descriptor.
#[derive(Default)]
pub(crate) struct Prefetcher(Mutex<Option<(Arc<Slot>, JoinHandle<()>)>>);

struct Slot {
    events: tokio::sync::Mutex<mpsc::Receiver<Next>>,
    pipe: PipeReader,
}

impl std::fmt::Debug for Prefetcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Prefetcher")
    }
}

impl Prefetcher {
    /// Starts the task unless it runs. A source that has ended repeats its failure, so the descriptor stays readable.
    pub(crate) fn descriptor<F>(
        &self,
        runtime: &Runtime,
        next: impl Fn() -> F + Send + 'static,
    ) -> Result<c_int, Failure>
    where
        F: Future<Output = Next> + Send,
    {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((slot, _)) = &*state {
            return number_of(&slot.pipe);
        }
        let (pipe, mut signal) = std::io::pipe().map_err(Failure::failed)?;
        let (sender, events) = mpsc::channel(1);
        let number = number_of(&pipe)?;
        let task = runtime.spawn(async move {
            while let Ok(room) = sender.reserve().await {
                // The event comes first, so that a program which the byte wakes finds it.
                room.send(next().await);
                if signal.write_all(&[1]).is_err() {
                    return;
                }
            }
        });
        *state = Some((Arc::new(Slot { events: events.into(), pipe }), task));
        Ok(number)
    }

    /// Returns the prefetched event, or else the result of `direct`.
    pub(crate) async fn next_or(&self, direct: impl Future<Output = Next>) -> Next {
        let slot = self.0.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(|(slot, _)| slot.clone());
        let Some(slot) = slot else { return direct.await };
        let next = slot.events.lock().await.recv().await.ok_or_else(Failure::closed)?;
        // The byte follows the event at once. If the task has ended, the pipe stays readable anyway.
        let _ = (&slot.pipe).read_exact(&mut [0]);
        next
    }

    /// Ends the task, which releases its source, and closes the descriptor.
    pub(crate) async fn stop(&self) {
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some((_slot, task)) = state {
            task.abort();
            let _ = task.await;
        }
    }
}

#[cfg(unix)]
fn number_of(pipe: &PipeReader) -> Result<c_int, Failure> {
    Ok(std::os::fd::AsRawFd::as_raw_fd(pipe))
}

#[cfg(not(unix))]
fn number_of(_: &PipeReader) -> Result<c_int, Failure> {
    Err(Failure::failed("descriptors exist only on Unix"))
}
