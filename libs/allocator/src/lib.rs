//! The allocator, which also pools the buffers of file data (docs/design/data-path.md).
//!
//! jemalloc gives each thread an arena, and returns free memory to the system within a second. A stream allocates on
//! changing threads and in bursts, so most of its buffers would be fresh pages. Large allocations therefore share one
//! arena that keeps its pages longer. That includes the buffers of hyper and h2, which no pool of ours could reach.
//!
//! Each allocation calls code of this crate, so it is no part of the binary's crate, which `dev` does not optimise.

#![allow(unsafe_code)]

mod compare;

use std::ffi::{CStr, CString, c_char, c_int, c_uint, c_void};
use std::io;
use std::ptr::null_mut;

/// glibc's allocator would never return large buffers to the system.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The smallest allocation in the shared arena, and the option that sets it. jemalloc ignores a threshold below four of its
/// pages, which have 64 KiB on Arm.
///
/// By default, a thread also trims its cache after each 64 KiB that it allocates, which a single request does.
const TUNING: (usize, &CStr) = if cfg!(target_arch = "aarch64") {
    (
        256 << 10,
        c"tcache_gc_incr_bytes:16777216,oversize_threshold:262144",
    )
} else {
    (
        128 << 10,
        c"tcache_gc_incr_bytes:16777216,oversize_threshold:131072",
    )
};
const POOLED_BYTES: usize = TUNING.0;
/// That arena returns its free pages gradually over this time.
const POOL_DECAY_MS: isize = 30_000;

/// A C string, which jemalloc reads before the first allocation.
#[unsafe(export_name = "malloc_conf")]
static OPTIONS: &u8 = &TUNING.1.to_bytes_with_nul()[0];

unsafe extern "C" {
    fn mallctl(
        name: *const c_char,
        old: *mut c_void,
        old_size: *mut usize,
        new: *mut c_void,
        new_size: usize,
    ) -> c_int;
}

/// Makes the shared arena keep its pages. Fails if `MALLOC_CONF` has turned that arena off.
pub fn pool_large_buffers() -> io::Result<()> {
    // Its first allocation creates the arena, whose index follows those of the threads.
    drop(std::hint::black_box(Vec::<u8>::with_capacity(POOLED_BYTES)));
    let arena: c_uint = control(c"opt.narenas", None)?;
    let name = CString::new(format!("arena.{arena}.dirty_decay_ms"))?;
    control(&name, Some(POOL_DECAY_MS)).map(drop)
}

/// Returns an integer setting, and replaces it with `new`.
fn control<T: Default>(name: &CStr, mut new: Option<T>) -> io::Result<T> {
    let (mut old, mut size) = (T::default(), size_of::<T>());
    let (new, new_size) = new
        .as_mut()
        .map_or((null_mut(), 0), |it| (std::ptr::from_mut(it), size));
    // SAFETY: each pointer is null or refers to an integer of the stated size, which outlives the call.
    match unsafe {
        mallctl(
            name.as_ptr(),
            (&raw mut old).cast(),
            &raw mut size,
            new.cast(),
            new_size,
        )
    } {
        0 => Ok(old),
        errno => Err(io::Error::from_raw_os_error(errno)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_buffers_have_an_arena_of_their_own() {
        pool_large_buffers().unwrap();
        assert_eq!(
            control::<usize>(c"opt.oversize_threshold", None).unwrap(),
            POOLED_BYTES
        );
        assert!(control::<isize>(c"arena.0.dirty_decay_ms", None).unwrap() < POOL_DECAY_MS);
    }
}
