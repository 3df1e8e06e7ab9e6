//! The permission to run. The C library implements a semaphore without any function that this binary replaces.
#![allow(unsafe_code)]

use std::mem::MaybeUninit;

/// The semaphore on which one thread waits for its turn. It is never freed.
#[derive(Clone, Copy)]
pub(super) struct Baton(*mut libc::sem_t);

// SAFETY: any thread may use a semaphore.
unsafe impl Send for Baton {}

impl Baton {
    pub(super) fn new() -> Self {
        let semaphore = Box::leak(Box::new(MaybeUninit::uninit())).as_mut_ptr();
        // SAFETY: the memory is valid for ever.
        unsafe { libc::sem_init(semaphore, 0, 0) };
        Self(semaphore)
    }

    pub(super) fn give(self) {
        // SAFETY: `new` has initialized the semaphore.
        unsafe { libc::sem_post(self.0) };
    }

    pub(super) fn take(self) {
        // SAFETY: `new` has initialized the semaphore.
        while unsafe { libc::sem_wait(self.0) } != 0 {}
    }
}
