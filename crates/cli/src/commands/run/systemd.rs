//! Reports readiness and liveness to systemd, as `sd_notify` does. Without its variables, this does nothing.

use std::time::Duration;

/// Reports that the broker serves. It then feeds the watchdog for as long as `is_alive` answers with true.
pub(super) fn report_ready<F>(is_alive: impl Fn() -> F + Send + 'static)
where
    F: Future<Output = bool> + Send,
{
    notify("READY=1");
    let variable = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let is_ours = variable("WATCHDOG_PID").is_none_or(|process| process == u64::from(std::process::id()));
    let Some(timeout) = variable("WATCHDOG_USEC").filter(|micros| is_ours && *micros >= 1_000) else { return };
    tokio::spawn(async move {
        while is_alive().await {
            notify("WATCHDOG=1");
            tokio::time::sleep(Duration::from_micros(timeout / 3)).await; // sleep: the watchdog's interval
        }
    });
}

/// Reports the start of a shutdown, which has a timeout of its own.
pub(super) fn report_stopping() {
    notify("STOPPING=1");
}

#[cfg(target_os = "linux")]
fn notify(state: &str) {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let send = || {
        let address = match socket.as_encoded_bytes().strip_prefix(b"@") {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(&socket)?,
        };
        let sender = UnixDatagram::unbound()?;
        sender.set_nonblocking(true)?;
        sender.send_to_addr(state.as_bytes(), &address)
    };
    if let Err(error) = send() {
        tracing::warn!(%error, "cannot send {state} to the service manager");
    }
}

#[cfg(not(target_os = "linux"))]
fn notify(_: &str) {}
