//! A comparison of bytes that never touches an empty slice.
//!
//! prost compares each field of bytes with `b""` before it encodes it, and an empty slice in Rust points to no mapped page.
//! With AVX-512, glibc loads from such an address under an empty mask, and the processor takes 80 ns instead of 2 to
//! suppress the fault. That was a tenth of the OM's time for a create.

use std::ffi::{c_int, c_void};

unsafe extern "C" {
    fn memcmp(left: *const c_void, right: *const c_void, length: usize) -> c_int;
}

/// Replaces the function of the C library, which the compiler calls for `==` on slices. Returns 0 if they are equal.
///
/// # Safety
///
/// Both pointers must be valid for reads of `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn bcmp(left: *const c_void, right: *const c_void, length: usize) -> c_int {
    match length {
        0 => 0,
        // SAFETY: the caller guarantees the same.
        _ => unsafe { memcmp(left, right, length) },
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    #[test]
    fn slices_are_equal_only_with_the_same_bytes() {
        let is_equal = |left: &[u8], right: &[u8]| black_box(left) == black_box(right);
        assert!(is_equal(b"", &[]) && is_equal(b"ab", &b"abc"[..2]));
        assert!(!is_equal(b"ab", b"ac") && !is_equal(b"b", b"a"));
    }
}
