//! The model of INCRBYFLOAT: Redis on x86 adds 80-bit floats, and prints 17 decimals.

use rustc_apfloat::{
    Float as _, FloatConvert as _, Round,
    ieee::{Quad, X87DoubleExtended},
};

use crate::syntax::Failure;

const DECIMALS: usize = 17;

pub fn add(left: &[u8], right: &[u8]) -> Result<String, Failure> {
    let sum = (parse(left)? + parse(right)?).value;
    if !sum.is_finite() {
        return Err(Failure::Value("increment would produce NaN or Infinity"));
    }
    // The wider significand holds the product exactly.
    let magnitude: Quad = sum.abs().convert(&mut false).value;
    let scaled = (magnitude * Quad::from_u128(10_u128.pow(DECIMALS as u32)).value).value;
    let scaled = scaled.round_to_integral(Round::NearestTiesToEven).value;
    let digits = format!("{:0>1$}", format!("{scaled:5000.5000}").trim(), DECIMALS + 1);
    let (whole, fraction) = digits.split_at(digits.len() - DECIMALS);
    let sign = if sum.is_negative() && !scaled.is_zero() { "-" } else { "" };
    Ok(match fraction.trim_end_matches('0') {
        "" => format!("{sign}{whole}"),
        fraction => format!("{sign}{whole}.{fraction}"),
    })
}

fn parse(bytes: &[u8]) -> Result<X87DoubleExtended, Failure> {
    let text = String::from_utf8_lossy(bytes);
    let is_number = text.parse::<f64>().is_ok_and(|number| !number.is_nan());
    is_number
        .then(|| text.parse().ok())
        .flatten()
        .ok_or(Failure::Value("value is not a valid float"))
}
