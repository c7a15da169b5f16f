//! Conversions between C pointers and Rust values. A null pointer is never dereferenced.

use crate::enroute_code;
use crate::failure::Failure;
use std::ffi::{CStr, c_char};

/// # Safety
/// `pointer` is null, or a NUL-terminated string that is not modified during the call.
pub(crate) unsafe fn text<'a>(pointer: *const c_char) -> Result<&'a str, Failure> {
    if pointer.is_null() {
        return Err(null());
    }
    // SAFETY: the pointer is not null, and the caller guarantees the rest.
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
/// `pointer` is null, or points to `length` bytes that are not modified during the call.
pub(crate) unsafe fn bytes<'a>(pointer: *const u8, length: usize) -> Result<&'a [u8], Failure> {
    match (pointer.is_null(), length) {
        (_, 0) => Ok(&[]),
        (true, _) => Err(null()),
        // SAFETY: the pointer is not null, and the caller guarantees the rest.
        (false, _) => Ok(unsafe { std::slice::from_raw_parts(pointer, length) }),
    }
}

/// Borrows the value of a handle.
///
/// # Safety
/// `pointer` is null, or comes from [`into_handle`] and is not passed to [`take_handle`] before the call ends.
pub(crate) unsafe fn handle<'a, T>(pointer: *const T) -> Result<&'a T, Failure> {
    // SAFETY: `into_handle` made the pointer from a box, and only shared references exist until `take_handle`.
    unsafe { pointer.as_ref() }.ok_or_else(null)
}

/// Moves a value to the heap, and writes its handle to `to`.
///
/// # Safety
/// `to` is null or can be written to.
pub(crate) unsafe fn into_handle<T>(to: *mut *mut T, value: T) -> Result<(), Failure> {
    if to.is_null() {
        return Err(null());
    }
    // SAFETY: the pointer is not null, and the caller guarantees the rest.
    unsafe { to.write(Box::into_raw(Box::new(value))) };
    Ok(())
}

/// Takes back the value of a handle, or returns `None` for a null pointer.
///
/// # Safety
/// `pointer` is null, or comes from [`into_handle`] and is not used again.
pub(crate) unsafe fn take_handle<T>(pointer: *mut T) -> Option<T> {
    // SAFETY: `into_handle` made the pointer from a box, and this is the only conversion back.
    (!pointer.is_null()).then(|| *unsafe { Box::from_raw(pointer) })
}

/// # Safety
/// `to` is null or can be written to.
pub(crate) unsafe fn write<T>(to: *mut T, value: T) {
    if !to.is_null() {
        // SAFETY: the pointer is not null, and the caller guarantees the rest.
        unsafe { to.write(value) };
    }
}

/// Copies a text and a terminating NUL to a buffer.
///
/// # Safety
/// `to` is null, or points to `size` writable bytes.
pub(crate) unsafe fn write_text(to: *mut c_char, size: usize, text: &str) -> Result<(), Failure> {
    required(to)?;
    if size <= text.len() {
        return Err(Failure::invalid(format_args!("the buffer has {size} bytes, and needs {}", text.len() + 1)));
    }
    // SAFETY: the pointer is not null, and the buffer has room for the text and one more byte.
    unsafe {
        to.copy_from_nonoverlapping(text.as_ptr().cast(), text.len());
        to.add(text.len()).write(0);
    }
    Ok(())
}

/// Checks an output argument before a call that has effects.
pub(crate) fn required<T>(pointer: *mut T) -> Result<(), Failure> {
    if pointer.is_null() { Err(null()) } else { Ok(()) }
}

fn null() -> Failure {
    Failure::new(enroute_code::ENROUTE_INVALID, "a required pointer is NULL")
}
