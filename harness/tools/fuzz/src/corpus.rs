//! The corpus of inputs, and their mutations.

use rt::random::Random;
use std::collections::BTreeSet;
use std::ops::Range;

/// Maximum size of an input: enough for nesting that would overflow a stack.
const MAX_INPUT_BYTES: usize = 1 << 16;
/// Maximum size of inputs that are kept for further mutation. Large ones would slow the search down.
const MAX_KEPT_BYTES: usize = 4096;
/// Maximum number of outcomes, which is otherwise unbounded because errors quote their input.
const MAX_OUTCOMES: usize = 10_000;

/// Values at the limits of binary integers, varints and UTF-8.
const BINARY: &[&[u8]] = &[
    b"\0",
    b"\x7f",
    b"\x80",
    b"\xff\xff",
    b"\xc0\x0c",
    b"\0\0\0\0",
    b"\x7f\xff\xff\xff",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\x7f",
    b"\x80\x80\x80\x80\x80\x80\x80\x80\x80\x01",
    b"\xed\xa0\x80",
];
/// Boundary values of numbers, and multi-byte characters.
const WORDS: &str = "0 -1 255 65536 2147483647 -2147483648 4294967296 9223372036854775807 -9223372036854775808 \
    18446744073709551615 18446744073709551615u 99999999999999999999999999999999999999999 1e308 -1e308 1e-320 \
    1e2147483647 0.0 9999 null é İ \u{85} \u{2028} \u{feff} \u{10ffff}";

/// The samples of a format, and one input for each outcome so far.
pub struct Corpus {
    inputs: Vec<Vec<u8>>,
    samples: usize,
    outcomes: BTreeSet<String>,
    random: Random,
}

impl Corpus {
    /// Creates a corpus of at least one sample.
    pub fn new(inputs: Vec<Vec<u8>>, seed: u64) -> Self {
        Self { samples: inputs.len(), inputs, outcomes: BTreeSet::new(), random: Random::from_seed(seed) }
    }

    /// Returns an input with one or more mutations.
    pub fn mutant(&mut self) -> Vec<u8> {
        let mut input = self.pick();
        loop {
            self.mutate(&mut input);
            input.truncate(MAX_INPUT_BYTES);
            if self.random.chance(550) {
                return input;
            }
        }
    }

    /// Keeps an input unless an earlier one had the same outcome, ignoring numbers and quoted text.
    pub fn keep_if_new(&mut self, input: Vec<u8>, outcome: &str) {
        let unquoted = outcome.lines().take(1).flat_map(|line| line.split(['"', '\'', '`']).step_by(2));
        let class = unquoted.flat_map(str::chars).filter(char::is_ascii_alphabetic).take(80).collect();
        if input.len() <= MAX_KEPT_BYTES && self.outcomes.len() < MAX_OUTCOMES && self.outcomes.insert(class) {
            self.inputs.push(input);
        }
    }

    /// Returns the number of different outcomes.
    pub fn outcomes(&self) -> usize {
        self.outcomes.len()
    }

    /// Picks an input to mutate. Prefers the valid samples, because parsers reject most other inputs early.
    fn pick(&mut self) -> Vec<u8> {
        let among = if self.random.chance(600) { self.samples } else { self.inputs.len() };
        let index = self.below(among);
        self.inputs[index].clone()
    }

    fn mutate(&mut self, input: &mut Vec<u8>) {
        let mut range = self.range(input);
        let (replacement, keeps_length) = match self.below(16) {
            0 | 1 => (Vec::new(), false),
            2 | 3 => (vec![self.below(256) as u8], true),
            4 | 5 => (vec![input.get(range.start).unwrap_or(&0) ^ (1 << self.below(8))], true),
            6 | 7 => (BINARY[self.below(BINARY.len())].to_vec(), self.random.chance(700)),
            8..=10 => {
                let words: Vec<&str> = WORDS.split(' ').collect();
                (words[self.below(words.len())].into(), self.random.chance(200))
            }
            11 => (input[range.clone()].repeat(if self.random.chance(50) { 5_000 } else { 2 + self.below(30) }), false),
            _ => {
                let other = self.pick();
                (other[self.range(&other)].to_vec(), self.random.chance(200))
            }
        };
        // In binary formats, any other length invalidates the enclosing message.
        if keeps_length {
            range.end = input.len().min(range.start + replacement.len());
        }
        input.splice(range, replacement);
    }

    /// Returns the range of a number, of a word, or of arbitrary bytes.
    fn range(&mut self, input: &[u8]) -> Range<usize> {
        let at = self.below(input.len() + 1);
        let belongs = match self.below(4) {
            0 => u8::is_ascii_digit,
            1 => u8::is_ascii_alphanumeric,
            2 => return at..input.len().min(at + self.below(4)),
            _ => return at..input.len().min(at + self.below(64)),
        };
        let at = at + input[at..].iter().position(belongs).unwrap_or(0);
        let before = input[..at].iter().rev().take_while(|byte| belongs(byte)).count();
        at - before..at + input[at..].iter().take_while(|byte| belongs(byte)).count()
    }

    fn below(&mut self, end: usize) -> usize {
        self.random.below(end as u64) as usize
    }
}
