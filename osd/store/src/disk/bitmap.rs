//! A bitmap that stores only its mixed words: those that are neither all zeros nor all ones.
//!
//! Large objects and large free ranges therefore cost almost no memory. Every access takes constant time.
//!
//! Invariants
//! 1. No word is both full and mixed, and a page stores its mixed words in order.
//! 2. The words from `word_count` on are zero.

const PAGE_WORDS: usize = 64;
/// A stored word, with what the memory allocator rounds up.
const MIXED_WORD_BYTES: usize = 10;

/// 64 words. Each mask has one bit for each word.
#[derive(Debug, Clone, Default)]
struct Page {
    full: u64,
    mixed: u64,
    words: Box<[u64]>,
}

impl Page {
    /// The index in `words` of the word with this bit of the masks.
    fn rank(&self, bit: u64) -> usize {
        (self.mixed & (bit - 1)).count_ones() as usize
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Bitmap {
    pages: Vec<Page>,
    word_count: usize,
    mixed_count: usize,
}

impl Bitmap {
    pub fn word_count(&self) -> usize {
        self.word_count
    }

    pub fn memory_bytes(&self) -> usize {
        self.pages.len() * size_of::<Page>() + self.mixed_count * MIXED_WORD_BYTES
    }

    pub fn is_zero(&self) -> bool {
        self.mixed_count == 0 && self.pages.iter().all(|page| page.full == 0)
    }

    /// The first of `count` adjacent zero words within one page, from `index` on. They may end behind the last word.
    pub fn next_zeros(&self, index: usize, count: usize) -> Option<usize> {
        let mut searched = u64::MAX << (index % PAGE_WORDS);
        for (number, page) in self.pages.iter().enumerate().skip(index / PAGE_WORDS) {
            let zeros = !(page.full | page.mixed) & std::mem::replace(&mut searched, u64::MAX);
            let starts = if zeros == 0 { 0 } else { (1..count).fold(zeros, |starts, _| starts & (starts >> 1)) };
            if starts != 0 {
                return Some(number * PAGE_WORDS + starts.trailing_zeros() as usize);
            }
        }
        None
    }

    /// Appends words of zeros.
    pub fn grow_to(&mut self, word_count: usize) {
        assert!(word_count >= self.word_count, "a bitmap never shrinks");
        self.word_count = word_count;
        self.pages.resize_with(word_count.div_ceil(PAGE_WORDS), Page::default);
    }

    pub fn word(&self, index: usize) -> u64 {
        let page = &self.pages[index / PAGE_WORDS];
        let bit = 1u64 << (index % PAGE_WORDS);
        if page.mixed & bit != 0 {
            page.words[page.rank(bit)]
        } else if page.full & bit != 0 {
            u64::MAX
        } else {
            0
        }
    }

    pub fn set_word(&mut self, index: usize, word: u64) {
        assert!(index < self.word_count, "word {index} is within the bitmap");
        let page = &mut self.pages[index / PAGE_WORDS];
        let bit = 1u64 << (index % PAGE_WORDS);
        page.full = if word == u64::MAX { page.full | bit } else { page.full & !bit };
        let was_mixed = page.mixed & bit != 0;
        let is_mixed = word != 0 && word != u64::MAX;
        let rank = page.rank(bit);
        match (was_mixed, is_mixed) {
            (false, false) => {}
            (true, true) => page.words[rank] = word,
            (false, true) => {
                page.words = [&page.words[..rank], &[word], &page.words[rank..]].concat().into();
                page.mixed |= bit;
                self.mixed_count += 1;
            }
            (true, false) => {
                page.words = [&page.words[..rank], &page.words[rank + 1..]].concat().into();
                page.mixed &= !bit;
                self.mixed_count -= 1;
            }
        }
    }

    /// The first word from `index` on that has a zero bit; the result may lie behind the last word.
    pub fn next_unfilled(&self, mut index: usize) -> usize {
        while let Some(page) = self.pages.get(index / PAGE_WORDS) {
            let unfilled = !page.full >> (index % PAGE_WORDS);
            if unfilled != 0 {
                return index + unfilled.trailing_zeros() as usize;
            }
            index = (index + 1).next_multiple_of(PAGE_WORDS);
        }
        index
    }
}

#[cfg(test)]
mod tests {
    use types::SeededRandom;

    use super::*;

    #[test]
    fn it_holds_what_a_vector_of_words_would() {
        tests_kit::for_each_seed(1..2, |seed| {
            let mut random = SeededRandom::new(seed);
            let mut bitmap = Bitmap::default();
            let mut model = Vec::new();
            for word_count in [1, 64, 65, 192, 200] {
                bitmap.grow_to(word_count);
                model.resize(word_count, 0);
                for step in 0..4000 {
                    let index = usize::try_from(random.below(word_count as u64)).unwrap();
                    // The second half fills whole pages.
                    let word = match random.below(3) {
                        0 if step < 2000 => 0,
                        1 if step < 2000 => random.draw(),
                        _ => u64::MAX,
                    };
                    bitmap.set_word(index, word);
                    model[index] = word;
                    assert!((0..word_count).map(|index| bitmap.word(index)).eq(model.iter().copied()));
                    let unfilled = (index..word_count).find(|index| model[*index] != u64::MAX);
                    assert_eq!(bitmap.next_unfilled(index), unfilled.unwrap_or(word_count));
                }
                assert_eq!(bitmap.mixed_count, model.iter().filter(|word| ![0, u64::MAX].contains(word)).count());
            }
        });
    }
}
