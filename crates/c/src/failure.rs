//! Error codes, and the last error message of each thread.

use crate::enroute_code;
use crate::runtime::Runtime;
use enroute_node::ClientError;
use std::cell::RefCell;
use std::ffi::{CString, c_char};
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};

thread_local! {
    static LAST_ERROR: RefCell<CString> = RefCell::default();
}

/// The error of a call from C.
pub(crate) struct Failure {
    code: enroute_code,
    text: String,
}

impl Failure {
    pub(crate) fn new(code: enroute_code, text: impl Display) -> Failure {
        Failure { code, text: text.to_string() }
    }

    pub(crate) fn invalid(text: impl Display) -> Failure {
        Failure::new(enroute_code::ENROUTE_INVALID, text)
    }

    pub(crate) fn failed(text: impl Display) -> Failure {
        Failure::new(enroute_code::ENROUTE_FAILED, text)
    }

    pub(crate) fn timeout() -> Failure {
        Failure::new(enroute_code::ENROUTE_TIMEOUT, "timed out")
    }

    pub(crate) fn closed() -> Failure {
        Failure::new(enroute_code::ENROUTE_CLOSED, "the session is closed")
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        let code = match error {
            ClientError::Address { .. } | ClientError::Unsendable(_) => enroute_code::ENROUTE_INVALID,
            ClientError::Unreachable { .. } | ClientError::Disconnected { .. } => enroute_code::ENROUTE_UNREACHABLE,
            ClientError::HelloRefused(_) | ClientError::Refused(_) => enroute_code::ENROUTE_REFUSED,
            ClientError::Protocol { .. } => enroute_code::ENROUTE_FAILED,
        };
        Failure::new(code, error)
    }
}

/// Does the work of a call and records its error. A panic becomes an error, because unwinding into C would abort.
pub(crate) fn ffi_call(work: impl FnOnce(&Runtime) -> Result<(), Failure>) -> enroute_code {
    let result = catch_unwind(AssertUnwindSafe(|| work(Runtime::get()?))).unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(Failure::failed(format_args!("internal error: {}", message.unwrap_or("unknown panic"))))
    });
    match result {
        Ok(()) => enroute_code::ENROUTE_OK,
        Err(Failure { code, text }) => {
            // In an `atexit` handler the thread's storage may be gone. The code still reports the failure.
            let _ = LAST_ERROR.try_with(|last| last.replace(c_text(&text)));
            code
        }
    }
}

/// The text of this thread's last failure.
pub(crate) fn last_error() -> *const c_char {
    let exiting = c"the error message is unavailable while the thread exits";
    LAST_ERROR.try_with(|last| last.borrow().as_ptr()).unwrap_or(exiting.as_ptr())
}

/// Converts a text to a C string, omitting any NUL characters, which would end it.
pub(crate) fn c_text(text: &str) -> CString {
    CString::new(text.replace('\0', "")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_becomes_an_error() {
        assert_eq!(ffi_call(|_| panic!("a bug")), enroute_code::ENROUTE_FAILED);
        LAST_ERROR.with_borrow(|last| assert_eq!(last.to_str(), Ok("internal error: a bug")));
    }
}
