//! Keeps the parsing of long filters and bodies from delaying deliveries.

use tokio::runtime::{Handle, RuntimeFlavor};

/// A shorter text is usually parsed in less time than it takes to hand over a thread's tasks.
const LONG_TEXT_BYTES: usize = 256;

/// Runs `parse` on a filter's text. If that is long, another thread meanwhile takes over this one's tasks.
pub(crate) fn without_blocking<T>(text: &str, parse: impl FnOnce(&str) -> T) -> T {
    without_blocking_if(text.len() >= LONG_TEXT_BYTES, || parse(text))
}

/// The same for any input.
pub(crate) fn without_blocking_if<T>(is_long: bool, parse: impl FnOnce() -> T) -> T {
    let has_threads = || Handle::try_current().is_ok_and(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread);
    if is_long && has_threads() { tokio::task::block_in_place(parse) } else { parse() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_long_text_is_parsed() {
        let parsing = tokio::spawn(async {
            let (sender, receiver) = std::sync::mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            without_blocking(&" ".repeat(LONG_TEXT_BYTES), |_| receiver.recv_timeout(Duration::from_secs(60)))
        });
        assert_eq!(parsing.await.unwrap(), Ok(()));
    }
}
