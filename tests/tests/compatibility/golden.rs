//! Golden bytes: the files in `golden/` have a line `NAME HEX` for each sample value.
//!
//! Released nodes and journals depend on these bytes, so a line never changes and nothing regenerates the files. A new kind of
//! message or entry gets a sample, and adds the line that the failing test prints.

use std::{collections::BTreeMap, fmt::Debug};

/// Values with the names of their lines.
pub type Samples<T> = Vec<(String, T)>;

/// Lists sample values for each variant of an enum. It does not compile if a variant is missing.
macro_rules! samples {
    ($enum:ident { $($variant:ident => [$($value:expr),+ $(,)?]),+ $(,)? }) => {{
        let variant_of = |value: &$enum| match value {
            $($enum::$variant { .. } => stringify!($variant)),+
        };
        let mut samples = Vec::new();
        $(for (number, value) in [$($value),+].into_iter().enumerate() {
            let variant = stringify!($variant);
            assert_eq!(variant_of(&value), variant, "{value:?} is listed under another variant");
            samples.push((format!("{}::{variant}.{number}", stringify!($enum)), value));
        })+
        samples
    }};
}
pub(crate) use samples;

/// Wraps each sample in an enclosing value, and keeps its name.
pub fn wrap<T, U>(samples: Samples<T>, enclose: impl Fn(T) -> U) -> Samples<U> {
    samples.into_iter().map(|(name, value)| (name, enclose(value))).collect()
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Parses hexadecimal digits, and ignores spaces between them.
pub fn unhex(text: &str) -> Vec<u8> {
    let text = text.replace(' ', "");
    (0..text.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap())
        .collect()
}

/// Checks that each sample encodes to its line, that the line decodes to the sample, and that no line lacks a sample.
pub fn check<T: Debug + PartialEq>(
    golden: &str,
    samples: &Samples<T>,
    encode: impl Fn(&T) -> Vec<u8>,
    decode: impl Fn(&[u8]) -> T,
) {
    let mut lines: BTreeMap<&str, &str> =
        golden.lines().map(|line| line.split_once(' ').unwrap()).collect();
    let mut missing = String::new();
    for (name, value) in samples {
        let encoded = hex(&encode(value));
        let Some(released) = lines.remove(name.as_str()) else {
            missing += &format!("\n{name} {encoded}");
            continue;
        };
        assert_eq!(encoded, released, "the encoding of {name} has changed");
        assert_eq!(decode(&unhex(released)), *value, "{name} decodes to another value");
    }
    assert!(lines.is_empty(), "released values have no sample: {:?}", lines.keys());
    assert!(missing.is_empty(), "add these lines to the golden file:{missing}\n");
}
