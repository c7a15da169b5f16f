//! Hash functions for integers.

/// Multiplies two numbers and folds the 128-bit product. The result resists collisions as far as the inputs are mixed
/// with secrets.
#[inline]
pub fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product >> 64) as u64 ^ product as u64
}

/// Hashes a number. If clients can choose the number, `secret` must be unpredictable.
#[inline]
pub fn hash_number(number: u64, secret: u64) -> u64 {
    let once = fold(number ^ secret, 0x9E37_79B9_7F4A_7C15);
    fold(once ^ 0x5851_F42D_4C95_7F2D, 0xF39C_C060_5CED_C835)
}
