//! Sizes as Hadoop prints them.

/// Formats a size, with a binary prefix if `human` is set.
pub fn size(bytes: u64, human: bool) -> String {
    const PREFIXES: [char; 6] = ['K', 'M', 'G', 'T', 'P', 'E'];
    if !human || bytes < 1024 {
        return bytes.to_string();
    }
    let mut at = (bytes.ilog2() / 10 - 1) as usize;
    let unit = |at: usize| 1_u128 << (10 * (at + 1));
    if u128::from(bytes).is_multiple_of(unit(at)) {
        return format!("{} {}", u128::from(bytes) / unit(at), PREFIXES[at]);
    }
    let tenths = |at| (u128::from(bytes) * 20 + unit(at)) / (2 * unit(at));
    if tenths(at) >= 10240 && at + 1 < PREFIXES.len() {
        at += 1;
    }
    let tenths = tenths(at);
    format!("{}.{} {}", tenths / 10, tenths % 10, PREFIXES[at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_one_digit_and_a_prefix() {
        for (bytes, text) in [
            (0, "0"),
            (1023, "1023"),
            (1024, "1 K"),
            (1280, "1.3 K"),
            (1536, "1.5 K"),
            (1_048_575, "1.0 M"),
            (1 << 20, "1 M"),
            (5 << 30, "5 G"),
            (u64::MAX, "16.0 E"),
        ] {
            assert_eq!(size(bytes, true), text);
        }
        assert_eq!(size(1536, false), "1536");
    }
}
