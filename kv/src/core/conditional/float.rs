//! The arithmetic of INCRBYFLOAT. Redis on x86 adds 80-bit floats and prints 17 decimals, so `0.1 + 0.2` is `0.3`.
//! Software floats give the same digits on every machine.

use rustc_apfloat::{Float as _, Round, Status, ieee::X87DoubleExtended as Extended};

/// Maximum length of a number, as in Redis.
const MAX_NUMBER_BYTES: usize = 5 * 1024;
const DECIMALS: usize = 17;

/// The reason why two numbers have no sum.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Error {
    Invalid,
    NotFinite,
}

/// Adds two decimal numbers, and formats the sum without an exponent or trailing zeros.
pub(super) fn add(left: &[u8], right: &[u8]) -> Result<String, Error> {
    let sum = (parse(left).ok_or(Error::Invalid)? + parse(right).ok_or(Error::Invalid)?).value;
    sum.is_finite().then(|| format(sum)).ok_or(Error::NotFinite)
}

fn parse(bytes: &[u8]) -> Option<Extended> {
    let text = str::from_utf8(bytes).ok().filter(|text| text.len() < MAX_NUMBER_BYTES)?;
    // The standard library decides the syntax. It rounds a large number to infinity, but accepts it.
    if text.parse::<f64>().ok()?.is_nan() {
        return None;
    }

    if text.contains(['i', 'I']) {
        return Some(Extended::INFINITY);
    }

    let parsed = Extended::from_str_r(text, Round::NearestTiesToEven).ok()?;
    let is_lost = parsed.status.contains(Status::UNDERFLOW) && parsed.value.is_zero();
    (parsed.value.is_finite() && !is_lost).then_some(parsed.value)
}

fn format(number: Extended) -> String {
    // The magnitude is `significand / 2^shift`.
    let bits = number.abs().to_bits();
    let significand = u128::from(bits as u64);
    let shift = 16_383 + 63 - (bits >> 64) as i32;
    let Ok(shift @ 1..) = u32::try_from(shift) else {
        // An integer. The width is the number of zeros that may stand in for an exponent.
        return format!("{number:MAX_NUMBER_BYTES$.MAX_NUMBER_BYTES$}").trim().into();
    };

    // Round to a multiple of 10^-17, with ties to even.
    let scale = 10_u128.pow(DECIMALS as u32);
    let scaled = significand * scale;
    let shift = shift.min(u128::BITS - 1);
    let quotient = scaled >> shift;
    let remainder = scaled & ((1 << shift) - 1);
    let half = 1 << (shift - 1);
    let rounded = quotient + u128::from(remainder > half || remainder == half && quotient % 2 == 1);

    let sign = if number.is_negative() && rounded > 0 { "-" } else { "" };
    let text = format!("{sign}{}.{:0DECIMALS$}", rounded / scale, rounded % scale);
    text.trim_end_matches('0').trim_end_matches('.').into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected sums are those of redis-server 7.0.15 on x86-64.
    #[test]
    fn sums_have_the_digits_of_redis() {
        for (left, right, sum) in [
            ("0.1", "0.2", Ok("0.3")),
            ("10.50", "0.1", Ok("10.6")),
            ("5.0e3", "2.0e2", Ok("5200")),
            ("1000", "0.1", Ok("1000.09999999999999998")),
            ("1", "-1", Ok("0")),
            ("0", "-1e-30", Ok("0")),
            // Ties round to the even digit.
            ("0", "0.000003814697265625", Ok("0.00000381469726562")),
            ("0", "0.000011444091796875", Ok("0.00001144409179688")),
            ("0", "1.2e-17", Ok("0.00000000000000001")),
            ("0", "1.7e-17", Ok("0.00000000000000002")),
            ("0", "-1e-17", Ok("-0.00000000000000001")),
            ("-.5", "+0", Ok("-0.5")),
            ("0", "1e30", Ok("1000000000000000000024696061952")),
            ("0", "-1e20", Ok("-100000000000000000000")),
            ("0", "inf", Err(Error::NotFinite)),
            ("0", "nan", Err(Error::Invalid)),
            ("0", "1e5000", Err(Error::Invalid)),
            ("0", "1e-99999999999999999999", Err(Error::Invalid)),
            (" 1", "1", Err(Error::Invalid)),
            ("", "1", Err(Error::Invalid)),
        ] {
            assert_eq!(
                add(left.as_bytes(), right.as_bytes()),
                sum.map(String::from),
                "{left} + {right}"
            );
        }
    }
}
