//! An embedded broker.

use crate::failure::{Failure, c_text, ffi_call};
use crate::pointers::{handle, into_handle, required, take_handle, text, write};
use crate::runtime::Runtime;
use crate::{enroute_client, enroute_code};
use ::enroute_node::{Node, NodeBuilder, NodeError, Settings};
use std::ffi::{CString, c_char};
use std::sync::Arc;

/// A broker embedded in the program.
#[derive(Debug)]
pub struct enroute_node {
    node: Arc<Node>,
    address: CString,
}

/// Parsing and starting need more stack than the caller's thread may have.
fn start(
    runtime: &Runtime,
    configure: impl FnOnce() -> Result<NodeBuilder, NodeError> + Send + 'static,
) -> Result<enroute_node, Failure> {
    runtime.run(async move {
        let node = configure().map_err(Failure::invalid)?.start().await.map_err(Failure::failed)?;
        let address = node.addresses().first().map(ToString::to_string).unwrap_or_default();
        Ok(enroute_node { node: Arc::new(node), address: c_text(&address) })
    })
}

/// Starts a node. `settings` is TOML with the broker's settings, such as "listen = ['127.0.0.1:7440']", or
/// "leaf = ['192.0.2.1:7440']" for a leaf broker. It can set `data_dir` for a lasting identity, and `invitation`.
/// enroute_node_start_file() reads a whole configuration file.
///
/// # Safety
/// `settings` is a string, and `node` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_node_start(settings: *const c_char, node: *mut *mut enroute_node) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let settings = unsafe { text(settings) }?.to_owned();
        let started = start(runtime, move || {
            let (config, settings) = Settings::from_toml(&settings)?;
            Ok(Node::builder().config(config).settings(settings))
        })?;
        // SAFETY: as the caller promises.
        unsafe { into_handle(node, started) }
    })
}

/// Starts a node from a configuration file, such as the one that `enroute fleet add` has written for a site. Relative
/// paths follow the rules of `enroute run`. The library has no gateway, so it logs a warning for a table `[gateway]`,
/// and ignores it. Any other setting that only the program has is refused by name.
///
/// # Safety
/// `path` is a string, and `node` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_node_start_file(path: *const c_char, node: *mut *mut enroute_node) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let path = unsafe { text(path) }?.to_owned();
        let started = start(runtime, move || Node::builder().config_file(path))?;
        // SAFETY: as the caller promises.
        unsafe { into_handle(node, started) }
    })
}

/// Returns the node's status, as `enroute status --json` prints it. It includes the health, the uplink and the backlog.
/// Free the string with enroute_string_free(). Once the node has stopped by itself, as an unattended one does when its
/// storage fails, the call returns ENROUTE_CLOSED, and enroute_error() has the cause.
///
/// # Safety
/// `node` is a node that has not been stopped. `json` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_node_status(node: *const enroute_node, json: *mut *mut c_char) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let node = unsafe { handle(node) }?.node.clone();
        required(json)?;
        let status = runtime.run(async move {
            let report = node.status_report().await.ok().filter(|_| node.failure().is_none());
            let cause = || node.failure().map_or_else(String::new, |cause| format!(": {cause}"));
            let stopped =
                || Failure::new(enroute_code::ENROUTE_CLOSED, format_args!("the node has stopped{}", cause()));
            serde_json::to_string(&report.ok_or_else(stopped)?).map_err(Failure::failed)
        })?;
        // SAFETY: as the caller promises.
        unsafe { write(json, c_text(&status).into_raw()) };
        Ok(())
    })
}

/// Frees a string from enroute_node_status().
///
/// # Safety
/// `string` is NULL, or such a string that has not been freed or shortened.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_string_free(string: *mut c_char) {
    if !string.is_null() {
        // SAFETY: as the caller promises.
        drop(unsafe { CString::from_raw(string) });
    }
}

/// Returns the node's first listening address, or an empty string. The string is valid until the node is stopped.
///
/// # Safety
/// `node` is a node that has not been stopped.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_node_address(node: *const enroute_node) -> *const c_char {
    // SAFETY: as the caller promises.
    unsafe { handle(node) }.map_or(c"".as_ptr(), |node| node.address.as_ptr())
}

/// Creates an in-process client of a node.
///
/// # Safety
/// `node` is a node that has not been stopped. `client` is writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_node_client(
    node: *const enroute_node,
    client: *mut *mut enroute_client,
) -> enroute_code {
    ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        let node = unsafe { handle(node) }?;
        let started = runtime.block_on(node.node.client())?;
        // SAFETY: as the caller promises.
        unsafe { into_handle(client, enroute_client::new(started)) }
    })
}

/// Sends the pending events, stops the node and frees it. Its clients must be closed separately. For reliable and durable
/// events that are still unsent, it waits a few seconds. Only enroute_sync() and enroute_wait_uploaded() confirm their
/// arrival.
///
/// # Safety
/// `node` is NULL, or a node that has not been stopped and that no other call uses.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn enroute_node_stop(node: *mut enroute_node) {
    let _ = ffi_call(|runtime| {
        // SAFETY: as the caller promises.
        if let Some(node) = unsafe { take_handle(node) } {
            runtime.block_on(async move { node.node.shutdown().await });
        }
        Ok(())
    });
}
