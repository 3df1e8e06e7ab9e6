//! Replaces `malloc` for small blocks, with one free list for each size, in huge pages.
//!
//! The usual allocators keep memory for each thread. Here hundreds of threads take turns, so that memory is seldom in the
//! caches of the CPU. Large blocks stay with the C library, because most of their pages are never touched.
//!
//! The safety conditions of each function are those of its manual page.
#![allow(unsafe_code)]

use std::ffi::{c_int, c_void};
use std::ptr::null_mut;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU16, AtomicUsize};

use super::real;

const MIN_BLOCK: usize = 16;
const MAX_BLOCK: usize = 16 << 10;
/// A slab holds blocks of one size.
const SLAB: usize = 64 << 10;
/// When all are in use, the C library serves small blocks too.
const SLABS: usize = 16 << 10;
const CLASSES: usize = MAX_BLOCK / MIN_BLOCK + 1;

/// The address of the first slab. No block lies in the initial range.
static BASE: AtomicUsize = AtomicUsize::new(1 << 63);
static UNUSED_SLABS: AtomicUsize = AtomicUsize::new(0);
static BLOCK_SIZES: [AtomicU16; SLABS] = [const { AtomicU16::new(0) }; SLABS];
/// The first free block of each size. A free block begins with the address of the next.
static FREE: [AtomicPtr<c_void>; CLASSES] = [const { AtomicPtr::new(null_mut()) }; CLASSES];
/// Guards all of the above. The C library frees the memory of an ended thread while the next thread already runs.
static LOCKED: AtomicBool = AtomicBool::new(false);

unsafe extern "C" {
    fn __libc_malloc(size: usize) -> *mut c_void;
    fn __libc_memalign(alignment: usize, size: usize) -> *mut c_void;
    fn __libc_realloc(block: *mut c_void, size: usize) -> *mut c_void;
    fn __libc_free(block: *mut c_void);
}

/// Reserves the slabs, and makes the C library reuse its pages. No other thread exists yet.
pub(super) fn install() {
    let (length, access) = ((SLABS + 1) * SLAB, libc::PROT_READ | libc::PROT_WRITE);
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
    // SAFETY: the mapping is new, and the other calls are only advice.
    unsafe {
        let start = libc::mmap(null_mut(), length, access, flags, -1, 0);
        assert_ne!(start, libc::MAP_FAILED, "cannot reserve the heap");
        libc::madvise(start, length, libc::MADV_HUGEPAGE);
        BASE.store((start as usize).next_multiple_of(SLAB), Relaxed);
        libc::mallopt(libc::M_ARENA_MAX, 1);
        libc::mallopt(libc::M_MMAP_THRESHOLD, 8 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, c_int::MAX);
    }
    UNUSED_SLABS.store(SLABS, Relaxed);
}

#[inline(always)]
fn lock() {
    while LOCKED.swap(true, Acquire) {
        // SAFETY: no conditions.
        unsafe { real::syscall()(libc::SYS_sched_yield) };
    }
}

/// Returns the size of `block` if it lies in a slab.
#[inline(always)]
fn block_size(block: *mut c_void) -> Option<usize> {
    let slab = (block as usize).wrapping_sub(BASE.load(Relaxed)) / SLAB;
    Some(BLOCK_SIZES.get(slab)?.load(Relaxed).into())
}

/// The caller holds the lock, and owns the block.
#[inline(always)]
unsafe fn push(block: *mut c_void, size: usize) {
    let list = &FREE[size / MIN_BLOCK];
    // SAFETY: every block is large enough and aligned for an address.
    unsafe { *block.cast() = list.load(Relaxed) };
    list.store(block, Relaxed);
}

/// The caller holds the lock.
#[cold]
unsafe fn add_slab(size: usize) {
    let Some(slab) = UNUSED_SLABS.load(Relaxed).checked_sub(1) else {
        return;
    };
    UNUSED_SLABS.store(slab, Relaxed);
    BLOCK_SIZES[slab].store(size as u16, Relaxed);
    for at in (0..SLAB / size).rev() {
        // SAFETY: the slab was unused.
        unsafe { push((BASE.load(Relaxed) + slab * SLAB + at * size) as _, size) };
    }
}

/// Takes a block from a slab. `alignment` is a power of two.
#[inline(always)]
fn allocate(size: usize, alignment: usize) -> Option<*mut c_void> {
    if size > MAX_BLOCK || alignment > MAX_BLOCK {
        return None;
    }
    // There are four sizes for each power of two. A block is aligned because its size is a multiple of the alignment.
    let last = size.saturating_sub(1);
    let step = 1 << ((last | (4 * MIN_BLOCK)).ilog2() - 2);
    let size = (last | (step - 1) | (alignment - 1)) + 1;
    let list = &FREE[size / MIN_BLOCK];
    lock();
    if list.load(Relaxed).is_null() {
        // SAFETY: this thread holds the lock.
        unsafe { add_slab(size) };
    }
    let block = list.load(Relaxed);
    if !block.is_null() {
        // SAFETY: `push` has written the address.
        list.store(unsafe { *block.cast() }, Relaxed);
    }
    LOCKED.store(false, Release);
    (!block.is_null()).then_some(block)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn malloc(size: usize) -> *mut c_void {
    // SAFETY: no conditions.
    allocate(size, MIN_BLOCK).unwrap_or_else(|| unsafe { __libc_malloc(size) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn posix_memalign(out: *mut *mut c_void, alignment: usize, size: usize) -> c_int {
    // SAFETY: the arguments are the caller's.
    unsafe {
        *out = allocate(size, alignment).unwrap_or_else(|| __libc_memalign(alignment, size));
        if (*out).is_null() { libc::ENOMEM } else { 0 }
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn free(block: *mut c_void) {
    let Some(size) = block_size(block) else {
        // SAFETY: the block is null or the C library's.
        return unsafe { __libc_free(block) };
    };
    lock();
    // SAFETY: the caller gives the block up.
    unsafe { push(block, size) };
    LOCKED.store(false, Release);
}

#[unsafe(no_mangle)]
unsafe extern "C" fn realloc(block: *mut c_void, size: usize) -> *mut c_void {
    match block_size(block) {
        // SAFETY: the block is null or the C library's.
        None => unsafe { __libc_realloc(block, size) },
        Some(old_size) if size <= old_size => block,
        // SAFETY: both blocks have at least `old_size` bytes, and the caller gives the old one up.
        Some(old_size) => unsafe {
            let larger = malloc(size);
            if !larger.is_null() {
                larger.copy_from_nonoverlapping(block, old_size);
                free(block);
            }
            larger
        },
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn malloc_usable_size(block: *mut c_void) -> usize {
    type UsableSize = unsafe extern "C" fn(*mut c_void) -> usize;
    match block_size(block) {
        Some(size) => size,
        // SAFETY: the block is null or the C library's.
        None => unsafe { real::function::<UsableSize>(c"malloc_usable_size")(block) },
    }
}
