//! Replaces getrandom(2) for this program, so that hash maps iterate in the same order in every run of a seed.
//!
//! The standard library seeds `HashMap` through a weak reference to this symbol. Everything else that is random in a
//! broker comes from its driver.

use std::ffi::{c_uint, c_void};

/// # Safety
/// `buffer` must be valid for writes of `length` bytes, as getrandom(2) requires.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, _flags: c_uint) -> isize {
    // SAFETY: the caller guarantees that the range is writable.
    unsafe { buffer.cast::<u8>().write_bytes(0x5a, length) };
    length as isize
}
