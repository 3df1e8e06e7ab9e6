//! The C library's own definitions of the functions that this binary replaces.
#![allow(unsafe_code)]

use std::ffi::{CStr, c_long};
use std::sync::OnceLock;

type Syscall = unsafe extern "C" fn(c_long, ...) -> c_long;

/// Returns the C library's definition of `name`, whose type must be `F`.
pub(super) unsafe fn function<F>(name: &CStr) -> F {
    // SAFETY: the caller states the type.
    unsafe { std::mem::transmute_copy(&libc::dlsym(libc::RTLD_NEXT, name.as_ptr())) }
}

pub(super) fn syscall() -> Syscall {
    static FOUND: OnceLock<Syscall> = OnceLock::new();
    // SAFETY: that is the type of the function.
    *FOUND.get_or_init(|| unsafe { function(c"syscall") })
}
