//! Error codes, and the last error message of each thread.

use crate::enroute_code;
use crate::runtime::Runtime;
use enroute_client::{ClientError, ParseError, Refusal, RejectionKind, RequestError};
use std::cell::RefCell;
use std::ffi::{CString, c_char};
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};

thread_local! {
    static LAST_ERROR: RefCell<LastError> = RefCell::default();
    static LAST_WARNING: RefCell<Option<CString>> = const { RefCell::new(None) };
}

/// The strings that describe a thread's last failure.
#[derive(Default)]
pub(crate) struct LastError {
    pub(crate) message: CString,
    pub(crate) hint: CString,
    pub(crate) kind: CString,
}

/// The error of a call from C.
pub(crate) struct Failure {
    code: enroute_code,
    text: String,
    hint: &'static str,
    kind: &'static str,
}

impl Failure {
    pub(crate) fn new(code: enroute_code, text: impl Display) -> Failure {
        Failure { code, text: text.to_string(), hint: "", kind: "" }
    }

    pub(crate) fn hint(self, hint: &'static str) -> Failure {
        Failure { hint, ..self }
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
        let code = match &error {
            ClientError::Refused(refusal) if is_timeout(refusal) => enroute_code::ENROUTE_TIMEOUT,
            ClientError::Address { .. } | ClientError::Unsendable(_) => enroute_code::ENROUTE_INVALID,
            ClientError::Unreachable { .. } | ClientError::Disconnected { .. } => enroute_code::ENROUTE_UNREACHABLE,
            ClientError::HelloRefused(_) | ClientError::Refused(_) => enroute_code::ENROUTE_REFUSED,
            ClientError::Protocol { .. } => enroute_code::ENROUTE_FAILED,
        };
        let kind = if let ClientError::Refused(refusal) = &error { kind_of(refusal) } else { "" };
        Failure { code, text: error.to_string(), hint: error.hint().unwrap_or_default(), kind }
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Failure {
        let (code, kind) = match error {
            RequestError::Nobody => (enroute_code::ENROUTE_REFUSED, "no_responders"),
            RequestError::TimedOut => (enroute_code::ENROUTE_TIMEOUT, ""),
            RequestError::Client(error) => return error.into(),
        };
        Failure { code, text: error.to_string(), hint: error.hint().unwrap_or_default(), kind }
    }
}

impl From<ParseError> for Failure {
    fn from(error: ParseError) -> Failure {
        Failure::invalid(error).hint("`enroute filter explain FILTER` shows the position of the error")
    }
}

fn is_timeout(refusal: &Refusal) -> bool {
    refusal.rejection().is_some_and(|rejection| rejection.kind.is_timeout())
}

fn kind_of(refusal: &Refusal) -> &'static str {
    match (refusal, refusal.rejection().map(|rejection| rejection.kind)) {
        (Refusal::NotPermitted(_), _) | (_, Some(RejectionKind::NotOwner)) => "not_permitted",
        (Refusal::UnknownName { .. }, _) => "unknown_name",
        (Refusal::TakenOver { .. }, _) => "taken_over",
        (Refusal::NothingStored, _) => "no_storage",
        (_, Some(RejectionKind::LogFull)) => "log_full",
        (_, Some(RejectionKind::FilterChange)) => "filter_change",
        (_, Some(RejectionKind::OutOfSequence)) => "out_of_sequence",
        (_, Some(RejectionKind::NotUploaded)) => "not_uploaded",
        (_, Some(RejectionKind::NotSynced)) => "not_synced",
        (_, Some(RejectionKind::UploadLost)) => "upload_lost",
        _ => "",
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
        Err(Failure { code, text, hint, kind }) => {
            let error = LastError { message: c_text(&text), hint: c_text(hint), kind: c_text(kind) };
            // In an `atexit` handler the thread's storage may be gone. The code still reports the failure.
            let _ = LAST_ERROR.try_with(|last| last.replace(error));
            code
        }
    }
}

/// One of the strings of this thread's last failure.
pub(crate) fn last_error(part: fn(&LastError) -> &CString) -> *const c_char {
    let exiting = c"the error message is unavailable while the thread exits";
    LAST_ERROR.try_with(|last| part(&last.borrow()).as_ptr()).unwrap_or(exiting.as_ptr())
}

/// Records what filters cannot see of the event that this thread is about to send.
pub(crate) fn set_warning(warning: Option<&str>) {
    // In an `atexit` handler the thread's storage may be gone.
    let _ = LAST_WARNING.try_with(|last| last.replace(warning.map(c_text)));
}

pub(crate) fn last_warning() -> *const c_char {
    LAST_WARNING.try_with(|last| last.borrow().as_ref().map(|it| it.as_ptr())).ok().flatten().unwrap_or(c"".as_ptr())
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
        LAST_ERROR.with_borrow(|last| assert_eq!(last.message.to_str(), Ok("internal error: a bug")));
    }
}
