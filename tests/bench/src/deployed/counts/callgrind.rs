//! Reads a profile in Callgrind's format (valgrind.org/docs/manual/cl-format.html), with uncompressed names.

/// The functions of jemalloc that Rust and C++ call for new memory.
const ALLOCATORS: [&str; 8] = [
    "malloc",
    "calloc",
    "realloc",
    "mallocx",
    "rallocx",
    "posix_memalign",
    "aligned_alloc",
    "memalign",
];

/// Returns the instructions and the allocations of a profile, or `None` if it is incomplete.
pub(super) fn totals(profile: &str) -> Option<[u64; 2]> {
    let (mut allocations, mut is_allocator) = (0, false);
    for line in profile.lines() {
        if let Some(callee) = line.strip_prefix("cfn=") {
            // A quote starts the depth of a recursion.
            is_allocator = ALLOCATORS.contains(&callee.split('\'').next()?);
        } else if let Some(calls) = line.strip_prefix("calls=").filter(|_| is_allocator) {
            allocations += calls.split(' ').next()?.parse::<u64>().ok()?;
        } else if let Some(instructions) = line.strip_prefix("totals: ") {
            return Some([instructions.parse().ok()?, allocations]);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_of_the_allocator_count_as_allocations() {
        let calls = "fn=main\n0 7\ncfn=malloc\ncalls=3 0\n0 60\ncfn=free\ncalls=5 0\n0 50\ncfn=realloc'2\ncalls=1 0\n0 9\n";
        assert_eq!(totals(calls), None);
        assert_eq!(totals(&format!("{calls}\ntotals: 126\n")), Some([126, 4]));
    }
}
