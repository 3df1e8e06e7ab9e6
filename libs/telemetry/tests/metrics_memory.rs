//! A separate test binary, because it measures the memory of its whole process.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

static ALLOCATED: AtomicUsize = AtomicUsize::new(0);

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: all calls go to the system allocator unchanged.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.fetch_add(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller upholds the contract of `alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller upholds the contract of `dealloc`.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[test]
fn latency_samples_are_freed_without_a_scrape() {
    const SAMPLES: usize = 1_000_000;
    ozone_telemetry::metrics_handle().unwrap();
    let latency = metrics::histogram!("test_seconds");
    (0..SAMPLES).for_each(|_| latency.record(0.001));
    let deadline = Instant::now() + Duration::from_secs(60);
    // A buffered sample takes 16 bytes.
    while ALLOCATED.load(Ordering::Relaxed) > SAMPLES * 4 {
        assert!(Instant::now() < deadline, "the samples are still buffered");
        // The recorder's deferred frees advance only while it is in use.
        latency.record(0.001);
        std::thread::park_timeout(Duration::from_millis(1));
    }
}
