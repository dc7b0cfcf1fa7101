//! The Rabin fingerprint of a sliding window, by which restic's format cuts files into chunks.
//!
//! This replaces the crate `rustic_cdc`, with the names that `rustic_core` uses. `rustic_core` 0.14 makes a new
//! fingerprint for each file, and that crate divides 16,000 polynomials for its tables: that was most of the time of a
//! backup of small files. The fingerprints are the same, so new backups share their chunks with older ones.

/// A polynomial over GF(2). Bit `n` is the coefficient of xⁿ.
pub type Polynom64 = u64;

/// Arithmetic of polynomials.
pub trait Polynom {
    /// It is -1 for the zero polynomial.
    fn degree(&self) -> i32;

    /// The remainder of the division by `divisor`, which must not be zero.
    #[must_use]
    fn modulo(&self, divisor: &Self) -> Self;
}

impl Polynom for Polynom64 {
    fn degree(&self) -> i32 {
        self.checked_ilog2().map_or(-1, u32::cast_signed)
    }

    fn modulo(&self, divisor: &Self) -> Self {
        let shifts = (0..=self.degree() - divisor.degree()).rev();
        // Subtracting makes the rest smaller exactly if it clears the leading term.
        shifts.fold(*self, |rest, shift| rest.min(rest ^ (divisor << shift)))
    }
}

/// A hash of the latest bytes.
pub trait RollingHash64 {
    /// Starts again with the first bytes of `bytes`, one fewer than the window holds. Returns their number.
    fn reset_and_prefill_window(&mut self, bytes: &mut impl Iterator<Item = u8>) -> usize;

    /// Replaces the oldest byte.
    fn slide(&mut self, byte: u8);
}

/// The window's bytes as a polynomial, modulo the repository's polynomial.
#[derive(Debug)]
pub struct Rabin64 {
    /// The fingerprint.
    pub hash: Polynom64,
    /// A ring whose size is a power of two.
    window: Box<[u8]>,
    oldest: usize,
    /// The position of the hash's highest 8 bits.
    top: i32,
    /// What each value of the oldest byte contributes to the hash.
    leaving: [Polynom64; 256],
    /// Reduces the hash after a shift by one byte, for each value of the bits that exceed it.
    overflow: [Polynom64; 256],
}

impl Rabin64 {
    /// The window has 2^`window_bits` bytes. The degree of `divisor` is between 8 and 56.
    pub fn new_with_polynom(window_bits: u32, divisor: &Polynom64) -> Self {
        let (size, degree) = (1_usize << window_bits, divisor.degree());
        let oldest_bit = (0..8 * (size - 1)).fold(1, |power, _| times_x(power, *divisor));
        let remainders = multiples(divisor ^ (1 << degree), *divisor);
        Self {
            hash: 0,
            window: vec![0; size].into(),
            oldest: 0,
            top: degree - 8,
            leaving: multiples(oldest_bit, *divisor),
            overflow: std::array::from_fn(|bits| remainders[bits] | (bits as u64) << degree),
        }
    }
}

fn times_x(remainder: Polynom64, divisor: Polynom64) -> Polynom64 {
    (remainder << 1).min((remainder << 1) ^ divisor)
}

/// The products of `remainder` and each byte, modulo `divisor`.
fn multiples(remainder: Polynom64, divisor: Polynom64) -> [Polynom64; 256] {
    let mut table = [0; 256];
    for byte in 1..table.len() {
        table[byte] = times_x(table[byte / 2], divisor) ^ (remainder * (byte as u64 % 2));
    }
    table
}

impl RollingHash64 for Rabin64 {
    fn reset_and_prefill_window(&mut self, bytes: &mut impl Iterator<Item = u8>) -> usize {
        self.window.fill(0);
        (self.hash, self.oldest) = (0, 0);
        for byte in bytes.take(self.window.len() - 1) {
            self.slide(byte);
        }
        self.oldest
    }

    #[inline]
    fn slide(&mut self, byte: u8) {
        let left = std::mem::replace(&mut self.window[self.oldest], byte);
        self.oldest = (self.oldest + 1) & (self.window.len() - 1);
        let rest = self.hash ^ self.leaving[usize::from(left)];
        let excess = usize::from((rest >> self.top) as u8);
        self.hash = (rest << 8 | u64::from(byte)) ^ self.overflow[excess];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn divides_polynomials() {
        // x⁴ + x + 1 = (x² + x) (x² + x + 1) + 1
        assert_eq!(0b1_0011.modulo(&0b111), 1);
        assert_eq!(0b11.modulo(&0b111), 0b11);
        assert_eq!(u64::MAX.modulo(&0b11), 0);
        assert_eq!([0, 1, u64::MAX].map(|p| p.degree()), [-1, 0, 63]);
    }

    #[test]
    fn the_hash_is_the_remainder_of_the_window() {
        let bytes =
            Vec::from_iter((0..2000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8));
        for divisor in [0x003D_A335_8B4D_C173, 0x0025_B468_838D_CB75] {
            let mut rabin = Rabin64::new_with_polynom(6, &divisor);
            for start in [0, 1000] {
                let count = rabin.reset_and_prefill_window(&mut bytes[start..].iter().copied());
                assert_eq!(count, 63);
                for end in start + count..start + 1000 {
                    rabin.slide(bytes[end]);
                    let append =
                        |hash: u64, byte: &u8| (hash << 8 | u64::from(*byte)).modulo(&divisor);
                    assert_eq!(rabin.hash, bytes[end - 63..=end].iter().fold(0, append));
                }
            }
        }
    }
}
