//! The MD5 compression function (RFC 1321) for eight independent messages, one in each 32-bit lane of an AVX2 vector.

use std::{
    arch::x86_64::{
        __m256i, _mm256_add_epi32, _mm256_and_si256, _mm256_loadu_si256, _mm256_or_si256, _mm256_permute2x128_si256,
        _mm256_set1_epi32, _mm256_setzero_si256, _mm256_sllv_epi32, _mm256_srlv_epi32, _mm256_unpackhi_epi32,
        _mm256_unpackhi_epi64, _mm256_unpacklo_epi32, _mm256_unpacklo_epi64, _mm256_xor_si256,
    },
    mem::transmute,
};

use super::{Block, LANES, State};

/// The integer part of 2³² × |sin(i)|, for i from 1 to 64, by round.
#[rustfmt::skip]
const SINES: [[u32; 16]; 4] = [
    [
        0xd76a_a478, 0xe8c7_b756, 0x2420_70db, 0xc1bd_ceee, 0xf57c_0faf, 0x4787_c62a, 0xa830_4613, 0xfd46_9501,
        0x6980_98d8, 0x8b44_f7af, 0xffff_5bb1, 0x895c_d7be, 0x6b90_1122, 0xfd98_7193, 0xa679_438e, 0x49b4_0821,
    ],
    [
        0xf61e_2562, 0xc040_b340, 0x265e_5a51, 0xe9b6_c7aa, 0xd62f_105d, 0x0244_1453, 0xd8a1_e681, 0xe7d3_fbc8,
        0x21e1_cde6, 0xc337_07d6, 0xf4d5_0d87, 0x455a_14ed, 0xa9e3_e905, 0xfcef_a3f8, 0x676f_02d9, 0x8d2a_4c8a,
    ],
    [
        0xfffa_3942, 0x8771_f681, 0x6d9d_6122, 0xfde5_380c, 0xa4be_ea44, 0x4bde_cfa9, 0xf6bb_4b60, 0xbebf_bc70,
        0x289b_7ec6, 0xeaa1_27fa, 0xd4ef_3085, 0x0488_1d05, 0xd9d4_d039, 0xe6db_99e5, 0x1fa2_7cf8, 0xc4ac_5665,
    ],
    [
        0xf429_2244, 0x432a_ff97, 0xab94_23a7, 0xfc93_a039, 0x655b_59c3, 0x8f0c_cc92, 0xffef_f47d, 0x8584_5dd1,
        0x6fa8_7e4f, 0xfe2c_e6e0, 0xa301_4314, 0x4e08_11a1, 0xf753_7e82, 0xbd3a_f235, 0x2ad7_d2bb, 0xeb86_d391,
    ],
];
/// The left rotation of each step, by round. It repeats after four steps.
const ROTATIONS: [[i32; 4]; 4] = [[7, 12, 17, 22], [5, 9, 14, 20], [4, 11, 16, 23], [6, 10, 15, 21]];

/// Advances each state by the blocks of its lane. All lanes must have the same number of blocks.
#[target_feature(enable = "avx2")]
pub(super) fn compress(states: &mut [State; LANES], lanes: [&[Block]; LANES]) {
    let count = lanes[0].len();
    assert!(lanes.iter().all(|blocks| blocks.len() == count), "all lanes have the same number of blocks");
    let by_word: [[u32; LANES]; 4] = std::array::from_fn(|word| states.map(|state| state[word]));
    // SAFETY: both types have the same size, and every bit pattern is valid in each.
    let mut state = unsafe { transmute::<[[u32; LANES]; 4], [__m256i; 4]>(by_word) };
    for block in 0..count {
        let mut rows = [[_mm256_setzero_si256(); LANES]; 2];
        for (lane, blocks) in lanes.iter().enumerate() {
            let (low, high) = blocks[block].split_at(32);
            // SAFETY: the slice has the 32 bytes that are loaded, and the load needs no alignment.
            rows[0][lane] = unsafe { _mm256_loadu_si256(low.as_ptr().cast()) };
            // SAFETY: as above.
            rows[1][lane] = unsafe { _mm256_loadu_si256(high.as_ptr().cast()) };
        }
        let words = [transpose(&rows[0]), transpose(&rows[1])];
        let words = words.as_flattened();
        let mixed = round::<3>(round::<2>(round::<1>(round::<0>(state, words), words), words), words);
        for (word, mixed) in state.iter_mut().zip(mixed) {
            *word = _mm256_add_epi32(*word, mixed);
        }
    }
    // SAFETY: both types have the same size, and every bit pattern is valid in each.
    let by_word = unsafe { transmute::<[__m256i; 4], [[u32; LANES]; 4]>(state) };
    *states = std::array::from_fn(|lane| by_word.map(|word| word[lane]));
}

/// Turns eight words of each lane into one vector for each word.
#[inline]
#[target_feature(enable = "avx2")]
fn transpose(rows: &[__m256i; LANES]) -> [__m256i; LANES] {
    let first = interleave(rows[0], rows[1], rows[2], rows[3]);
    let second = interleave(rows[4], rows[5], rows[6], rows[7]);
    let mut words = [_mm256_setzero_si256(); LANES];
    for (word, (first, second)) in first.into_iter().zip(second).enumerate() {
        words[word] = _mm256_permute2x128_si256::<0x20>(first, second);
        words[word + 4] = _mm256_permute2x128_si256::<0x31>(first, second);
    }
    words
}

/// Vector `i` of the result has word `i` of the four rows in its low half, and word `i + 4` in its high half.
#[inline]
#[target_feature(enable = "avx2")]
fn interleave(a: __m256i, b: __m256i, c: __m256i, d: __m256i) -> [__m256i; 4] {
    let low_ab = _mm256_unpacklo_epi32(a, b);
    let low_cd = _mm256_unpacklo_epi32(c, d);
    let high_ab = _mm256_unpackhi_epi32(a, b);
    let high_cd = _mm256_unpackhi_epi32(c, d);
    [
        _mm256_unpacklo_epi64(low_ab, low_cd),
        _mm256_unpackhi_epi64(low_ab, low_cd),
        _mm256_unpacklo_epi64(high_ab, high_cd),
        _mm256_unpackhi_epi64(high_ab, high_cd),
    ]
}

#[inline]
#[target_feature(enable = "avx2")]
fn round<const ROUND: usize>([mut a, mut b, mut c, mut d]: [__m256i; 4], words: &[__m256i]) -> [__m256i; 4] {
    for (step, sine) in SINES[ROUND].iter().enumerate() {
        let (mixed, word) = match ROUND {
            0 => (_mm256_xor_si256(d, _mm256_and_si256(b, _mm256_xor_si256(c, d))), step),
            1 => (_mm256_xor_si256(c, _mm256_and_si256(d, _mm256_xor_si256(b, c))), 5 * step + 1),
            2 => (_mm256_xor_si256(b, _mm256_xor_si256(c, d)), 3 * step + 5),
            _ => (_mm256_xor_si256(c, _mm256_or_si256(b, _mm256_xor_si256(d, _mm256_set1_epi32(-1)))), 7 * step),
        };
        let input = _mm256_add_epi32(words[word % 16], _mm256_set1_epi32(sine.cast_signed()));
        let sum = _mm256_add_epi32(_mm256_add_epi32(a, input), mixed);
        let bits = ROTATIONS[ROUND][step % 4];
        let left = _mm256_sllv_epi32(sum, _mm256_set1_epi32(bits));
        let right = _mm256_srlv_epi32(sum, _mm256_set1_epi32(32 - bits));
        (a, b, c, d) = (d, _mm256_add_epi32(b, _mm256_or_si256(left, right)), b, c);
    }
    [a, b, c, d]
}
