//! The CRC-32C of two joined texts from their CRCs, fast enough for millions of records. The
//! function of the crate `crc32c` builds its matrices anew in each call.
//!
//! Appending n bytes multiplies the first CRC by x^(8n) modulo the polynomial. In a CRC the highest
//! bit stands for x^0.

use std::sync::LazyLock;

const POLYNOMIAL: u32 = 0x82f6_3b78;
const ONE: u32 = 1 << 31;

/// x^(8n) for each value of each byte of n.
static POWERS: LazyLock<[[u32; 256]; 4]> = LazyLock::new(|| {
    let (mut tables, mut step) = ([[ONE; 256]; 4], ONE >> 8);
    for table in &mut tables {
        for digit in 1..256 {
            table[digit] = multiply(table[digit - 1], step);
        }
        step = multiply(table[255], step);
    }
    tables
});

fn multiply(a: u32, b: u32) -> u32 {
    let times_x = |value: u32| (value >> 1) ^ ((value & 1) * POLYNOMIAL);
    (0..32).fold(0, |product, bit| times_x(product) ^ ((a >> bit & 1) * b))
}

pub(super) fn combine(first: u32, second: u32, second_length: u32) -> u32 {
    let digits = POWERS.iter().zip(second_length.to_le_bytes()).filter(|(_, digit)| *digit > 0);
    digits.fold(first, |crc, (table, digit)| multiply(crc, table[usize::from(digit)])) ^ second
}
