//! Padmé: padded lengths that reveal only O(log log n) bits of a size. They do not hide the
//! length of an object's data frames, which its clear trailer gives.
//!
//! Nikitin et al., "Reducing Metadata Leakage from Encrypted Files and Communication with PURBs"
//! (PETS 2019). A length of n bits keeps about log2(n) leading bits; the others become zero by
//! rounding up. The padding is at most 12 %, 3 % at 1 MiB, and less above.

/// The smallest Padmé length that is at least `length` (bytes). Saturates near `u64::MAX`.
pub fn padme(length: u64) -> u64 {
    if length < 2 {
        return length;
    }
    let exponent = u64::from(length.ilog2());
    let kept_bits = u64::from(exponent.checked_ilog2().unwrap_or(0)) + 1;
    let cleared = exponent.saturating_sub(kept_bits);
    let mask = (1u64 << cleared) - 1;
    length.checked_add(mask).map_or(u64::MAX, |raised| raised & !mask)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn known_lengths() {
        // From the paper's definition: E = floor(log2 L), S = floor(log2 E) + 1, clear E - S bits.
        for (length, padded) in
            [(0, 0), (1, 1), (2, 2), (8, 8), (9, 10), (100, 104), (1000, 1024), (1 << 20, 1 << 20)]
        {
            assert_eq!(padme(length), padded, "{length}");
        }
        assert_eq!(padme((1 << 20) + 1), (1 << 20) + (1 << 15));
    }

    proptest! {
        #[test]
        fn never_shorter_never_much_longer_and_stable(length in 0u64..1 << 50) {
            let padded = padme(length);
            prop_assert!(padded >= length);
            prop_assert!(padded - length <= length / 8 + 1);
            prop_assert_eq!(padme(padded), padded);
        }
    }
}
