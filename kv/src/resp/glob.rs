//! Glob patterns, as in Redis. `*` matches any bytes, `?` one byte, `[a-c]` one byte in a class, and `[^a-c]` one byte
//! outside it. A backslash makes the next byte literal.

/// The maximum length of a pattern in bytes: enough for the longest key with every byte in brackets.
pub const MAX_PATTERN_BYTES: usize = 2_048;

/// The number of 64-bit state words that the longest pattern needs.
const MAX_WORDS: usize = MAX_PATTERN_BYTES / 64 + 1;

/// A pattern exceeds [`MAX_PATTERN_BYTES`]. The field is its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("ERR pattern of {0} bytes exceeds the limit of {MAX_PATTERN_BYTES}; nothing was done")]
pub struct PatternTooLong(pub usize);

/// A compiled pattern. It never backtracks: each byte of a text costs one operation for every 64 elements of the pattern.
///
/// An element is a byte, a `?` or a class. State `n` of the automaton means that `n` elements have matched, and a bit set
/// holds all active states.
///
/// Source: Baeza-Yates and Gonnet, "A New Approach to Text Searching" (1992).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    elements: usize,
    /// The states that a star follows: any byte keeps them active.
    stars: Vec<u64>,
    /// For each word of states and each byte, the states that the byte can enter.
    enters: Vec<[u64; 256]>,
}

impl Pattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    ///
    /// It is longer than [`MAX_PATTERN_BYTES`].
    pub fn new(mut pattern: &[u8]) -> Result<Self, PatternTooLong> {
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(PatternTooLong(pattern.len()));
        }
        let mut elements = 0;
        let mut stars = vec![0];
        let mut enters = vec![[0; 256]];
        while let Some(first) = pattern.first() {
            if *first == b'*' {
                stars[elements / 64] |= 1 << (elements % 64);
                pattern = &pattern[1..];
                continue;
            }
            elements += 1;
            let word = elements / 64;
            let bit = 1 << (elements % 64);
            stars.resize(word + 1, 0);
            enters.resize(word + 1, [0; 256]);
            let bytes = if b"?[\\".contains(first) { 0..=u8::MAX } else { *first..=*first };
            for byte in bytes.filter(|byte| match_element(pattern, *byte).0) {
                enters[word][usize::from(byte)] |= bit;
            }
            pattern = &pattern[match_element(pattern, 0).1..];
        }
        Ok(Self { elements, stars, enters })
    }

    /// Returns whether `text` matches the pattern.
    pub fn matches(&self, text: &[u8]) -> bool {
        if text.len() < self.elements {
            return false;
        }
        let mut states = [0; MAX_WORDS];
        states[0] = 1;
        let last = self.elements / 64;
        let accepting = 1 << (self.elements % 64);
        for byte in text {
            if states[last] & self.stars[last] & accepting != 0 {
                return true;
            }
            let mut carry = 0;
            let mut active = 0;
            for ((word, stars), enters) in states.iter_mut().zip(&self.stars).zip(&self.enters) {
                let next = ((*word << 1 | carry) & enters[usize::from(*byte)]) | (*word & stars);
                carry = *word >> 63;
                *word = next;
                active |= next;
            }
            if active == 0 {
                return false;
            }
        }
        states[last] & accepting != 0
    }
}

/// Returns whether `text` matches a pattern, by backtracking. The cost is up to the product of their lengths, so use
/// [`Pattern`] for keys.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let mut at = 0;
    let mut text_at = 0;
    // The pattern offset after the last star, and the text offset up to which that star has matched. On a mismatch the
    // star takes one more byte; earlier stars never need to be revisited.
    let mut star: Option<(usize, usize)> = None;
    loop {
        if pattern.get(at) == Some(&b'*') {
            at += 1;
            star = Some((at, text_at));
            continue;
        }
        let Some(byte) = text.get(text_at) else { return at == pattern.len() };
        match pattern
            .get(at..)
            .filter(|rest| !rest.is_empty())
            .map(|rest| match_element(rest, *byte))
        {
            Some((true, length)) => (at, text_at) = (at + length, text_at + 1),
            Some((false, _)) | None => {
                let Some((after, covered)) = star else { return false };
                at = after;
                text_at = covered + 1;
                star = Some((after, text_at));
            }
        }
    }
}

/// Returns whether `byte` matches the pattern's first element, and that element's length.
fn match_element(pattern: &[u8], byte: u8) -> (bool, usize) {
    match pattern {
        [b'?', ..] => (true, 1),
        [b'\\', literal, ..] => (*literal == byte, 2),
        [b'[', rest @ ..] => {
            let (is_in, length) = class(rest, byte);
            (is_in, 1 + length)
        }
        [literal, ..] => (*literal == byte, 1),
        [] => (false, 0),
    }
}

/// Returns whether `byte` matches a class, and the class's length including `]`. `pattern` starts after the `[`.
fn class(pattern: &[u8], byte: u8) -> (bool, usize) {
    let is_negated = pattern.first() == Some(&b'^');
    let mut at = usize::from(is_negated);
    let mut is_in = false;
    loop {
        let (range, length) = match &pattern[at..] {
            // An unclosed class ends with the pattern.
            [] => return (is_in != is_negated, at),
            [b']', ..] => return (is_in != is_negated, at + 1),
            [b'\\', literal, ..] => (*literal..=*literal, 2),
            [from, b'-', to, ..] => (*from.min(to)..=*from.max(to), 3),
            [literal, ..] => (*literal..=*literal, 1),
        };
        is_in |= range.contains(&byte);
        at += length;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The expected results are those of `SCAN 0 MATCH` in redis-server 7.0.15.
    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, yes, no) in [
            ("h?llo", &["hello", "hallo"][..], &["hllo", "heello"][..]),
            ("h*llo", &["hllo", "heeeello"], &["hll", "ahllo"]),
            ("h[ae]llo", &["hello", "hallo"], &["hillo", "h[ae]llo"]),
            ("h[^e]llo", &["hallo", "h^llo"], &["hello"]),
            ("h[c-a]llo", &["hbllo"], &["hdllo", "h-llo"]),
            ("h[a\\]]llo", &["h]llo", "hallo"], &["h\\llo"]),
            ("h[ab", &["ha", "hb"], &["h", "hab"]),
            ("h\\*llo", &["h*llo"], &["hello"]),
            ("*a*b*", &["ab", "xaxbx"], &["ba", "a"]),
            ("**b", &["b", "ab"], &["ba"]),
            ("a\\", &["a\\"], &["a"]),
            ("[]a", &[], &["a", "]a"]),
            ("", &[""], &["a"]),
        ] {
            let compiled = Pattern::new(pattern.as_bytes()).unwrap();
            assert!(yes.iter().all(|text| compiled.matches(text.as_bytes())), "{pattern}");
            assert!(!no.iter().any(|text| compiled.matches(text.as_bytes())), "{pattern}");
            for text in yes {
                assert!(matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
            }
            for text in no {
                assert!(!matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
            }
        }
    }

    #[test]
    fn pattern_limit_is_exact_and_a_long_class_is_one_element() {
        let class = |length: usize| format!("*[{}]", "Z".repeat(length - 3));
        let longest = Pattern::new(class(MAX_PATTERN_BYTES).as_bytes()).unwrap();
        assert_eq!(longest.elements, 1);
        assert!(longest.matches(b"aZ"));
        assert!(!longest.matches(b"Za"));
        let too_long = Pattern::new(class(MAX_PATTERN_BYTES + 1).as_bytes());
        assert_eq!(too_long, Err(PatternTooLong(MAX_PATTERN_BYTES + 1)));
        let literal = [b'a'; MAX_PATTERN_BYTES];
        assert!(Pattern::new(&literal).unwrap().matches(&literal));
    }

    /// Reference matcher that tries every length for each star.
    fn naive_matches(pattern: &[u8], text: &[u8]) -> bool {
        match pattern {
            [] => text.is_empty(),
            [b'*', rest @ ..] => {
                (0..=text.len()).any(|covered| naive_matches(rest, &text[covered..]))
            }
            _ => text.split_first().is_some_and(|(byte, after)| {
                let (is_match, length) = match_element(pattern, *byte);
                is_match && naive_matches(&pattern[length..], after)
            }),
        }
    }

    proptest! {
        #![proptest_config(crate::core::tests::default_cases())]

        /// The prefix moves the rest of the pattern across the boundary between two words of states.
        #[test]
        fn compiled_pattern_agrees_with_the_backtracking_matcher(
            prefix in prop::sample::select(vec![0usize, 60, 63, 64, 126]),
            pattern in r"[ab*?\[\]^\\-]{0,8}",
            text in r"[ab\]^\\-]{0,6}",
        ) {
            let (pattern, text) = ("c".repeat(prefix) + &pattern, "c".repeat(prefix) + &text);
            let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
            prop_assert_eq!(Pattern::new(pattern).unwrap().matches(text), matches(pattern, text));
        }

        #[test]
        fn both_matchers_agree_with_the_naive_one(
            pattern in "[ab*?]{0,8}",
            text in "[ab]{0,8}",
        ) {
            let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
            prop_assert_eq!(matches(pattern, text), naive_matches(pattern, text));
            prop_assert_eq!(Pattern::new(pattern).unwrap().matches(text), naive_matches(pattern, text));
        }
    }
}
