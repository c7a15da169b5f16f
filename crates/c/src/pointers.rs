//! What becomes of pointers that come from C, and of values that go there. Null is an error everywhere, and never read.

use crate::enroute_code;
use crate::failure::Failure;
use std::ffi::{CStr, c_char};

/// # Safety
/// `pointer` is null, or a string that ends with a zero and that nobody changes during the call.
pub(crate) unsafe fn text<'a>(pointer: *const c_char) -> Result<&'a str, Failure> {
    if pointer.is_null() {
        return Err(null());
    }
    // SAFETY: it is not null, and for the rest as the caller promises.
    unsafe { CStr::from_ptr(pointer) }.to_str().map_err(|_| Failure::invalid("a string is not valid UTF-8"))
}

/// As [`text`], for an argument that may be null.
///
/// # Safety
/// As for [`text`].
pub(crate) unsafe fn optional_text<'a>(pointer: *const c_char) -> Result<Option<&'a str>, Failure> {
    // SAFETY: as the caller promises.
    (!pointer.is_null()).then(|| unsafe { text(pointer) }).transpose()
}

/// # Safety
/// `pointer` is null, or points to `length` bytes that nobody changes during the call.
pub(crate) unsafe fn bytes<'a>(pointer: *const u8, length: usize) -> Result<&'a [u8], Failure> {
    match (pointer.is_null(), length) {
        (_, 0) => Ok(&[]),
        (true, _) => Err(null()),
        // SAFETY: it is not null, and for the rest as the caller promises.
        (false, _) => Ok(unsafe { std::slice::from_raw_parts(pointer, length) }),
    }
}

/// What [`into_handle`] has given.
///
/// # Safety
/// `pointer` is null, or comes from [`into_handle`] and has not gone to [`take_handle`], nor does it during the call.
pub(crate) unsafe fn handle<'a, T>(pointer: *const T) -> Result<&'a T, Failure> {
    // SAFETY: `into_handle` made it of a box, and only shared references are ever made of it until `take_handle`.
    unsafe { pointer.as_ref() }.ok_or_else(null)
}

/// Hands a value over to C.
///
/// # Safety
/// `to` is null or can be written to.
pub(crate) unsafe fn into_handle<T>(to: *mut *mut T, value: T) -> Result<(), Failure> {
    if to.is_null() {
        return Err(null());
    }
    // SAFETY: it is not null, and for the rest as the caller promises.
    unsafe { to.write(Box::into_raw(Box::new(value))) };
    Ok(())
}

/// Takes back what [`into_handle`] has given; nothing if that is null.
///
/// # Safety
/// `pointer` is null, or comes from [`into_handle`], and nobody uses it any more.
pub(crate) unsafe fn take_handle<T>(pointer: *mut T) -> Option<T> {
    // SAFETY: `into_handle` made it of a box, and this is the only time that it becomes one again.
    (!pointer.is_null()).then(|| *unsafe { Box::from_raw(pointer) })
}

/// # Safety
/// `to` is null or can be written to.
pub(crate) unsafe fn write<T>(to: *mut T, value: T) {
    if !to.is_null() {
        // SAFETY: it is not null, and for the rest as the caller promises.
        unsafe { to.write(value) };
    }
}

fn null() -> Failure {
    Failure::new(enroute_code::ENROUTE_INVALID, "a required pointer is NULL")
}
