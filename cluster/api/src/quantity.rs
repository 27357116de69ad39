//! Quantities: amounts of resources that are parsed, compared, added and formatted as upstream's `resource.Quantity`.
//!
//! A quantity is stored in billionths of the unit, upstream's smallest step. Smaller parts are rounded up, away from
//! zero, so that a tiny request does not become zero. All operations saturate instead of overflowing.

use crate::QuantityText;
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

/// Billionths in one unit.
const NANOS: i128 = 1_000_000_000;

/// Maximum quantity in billionths: 10^38 is the largest power of ten that fits an `i128`, and far above the
/// exabytes, for which there is a suffix.
const MAX_NANOS: i128 = 10_i128.pow(38);

/// Maximum quantity with a binary suffix, in billionths. Upstream caps those at the largest `int64`.
const MAX_BINARY_NANOS: i128 = (i64::MAX as i128) * NANOS;

/// Maximum exponent. Beyond it, any quantity but zero is at its limit or the smallest amount.
const MAX_EXPONENT: i64 = 1_000;

/// Number of decimal digits of a fraction that are multiplied by a binary suffix: 19 digits times 2^60 fits 128 bits.
const FRACTION_DIGITS: usize = 19;

/// The notation of a quantity, by its suffixes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// `n u m k M G T P E`: powers of a thousand.
    DecimalSi,
    /// `Ki Mi Gi Ti Pi Ei`: powers of 1024.
    BinarySi,
    /// `e3`, `E6`.
    DecimalExponent,
}

/// Errors of texts that are not quantities. The messages are upstream's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuantityError {
    /// The text does not look like a number with a suffix.
    #[error("quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'")]
    Format,
    /// The suffix is unknown.
    #[error("unable to parse quantity's suffix")]
    Suffix,
}

/// An amount of a resource, with its preferred notation. Comparisons ignore the notation.
#[derive(Clone, Copy, Debug)]
pub struct Quantity {
    nanos: i128,
    format: Format,
}

impl Quantity {
    /// Zero.
    pub const ZERO: Self = Self { nanos: 0, format: Format::DecimalSi };

    /// Parses upstream's notation.
    ///
    /// # Errors
    /// The text is not a quantity, which is the user's mistake.
    pub fn parse(text: &str) -> Result<Self, QuantityError> {
        let parts = Parts::split(text)?;
        let (base, exponent, mut format) = suffix(parts.suffix).ok_or(QuantityError::Suffix)?;
        let mut nanos = parts.magnitude(base, exponent);
        if format == Format::BinarySi {
            nanos = nanos.min(MAX_BINARY_NANOS);
            if nanos > 0 && nanos < NANOS {
                format = Format::DecimalSi;
            }
        }
        Ok(Self { nanos: if parts.negative { -nanos } else { nanos }, format })
    }

    /// Creates a quantity of whole units.
    pub fn of(value: i64) -> Self {
        Self { nanos: i128::from(value) * NANOS, format: Format::DecimalSi }
    }

    /// Creates a quantity of whole units with binary suffixes, such as memory.
    pub fn of_bytes(value: i64) -> Self {
        Self { nanos: i128::from(value) * NANOS, format: Format::BinarySi }
    }

    /// Creates a quantity of thousandths, such as CPU time.
    pub fn of_milli(value: i64) -> Self {
        Self { nanos: i128::from(value) * (NANOS / 1_000), format: Format::DecimalSi }
    }

    /// Returns the exact amount in billionths.
    pub fn nanos(&self) -> i128 {
        self.nanos
    }

    /// Returns its notation.
    pub fn format(&self) -> Format {
        self.format
    }

    /// Returns the amount in units, rounded away from zero, saturating.
    pub fn value(&self) -> i64 {
        saturate(divide_up(self.nanos, NANOS))
    }

    /// Returns the amount in thousandths, rounded away from zero, saturating.
    pub fn milli_value(&self) -> i64 {
        saturate(divide_up(self.nanos, NANOS / 1_000))
    }

    /// Returns whether it is zero.
    pub fn is_zero(&self) -> bool {
        self.nanos == 0
    }

    /// Returns whether it is negative.
    pub fn is_negative(&self) -> bool {
        self.nanos < 0
    }

    /// Returns whether it is a whole number of units.
    pub fn is_whole(&self) -> bool {
        self.nanos % NANOS == 0
    }

    /// Rounds to thousandths, away from zero. Upstream's defaulting does so with every quantity of a resource.
    pub fn round_up_milli(self) -> Self {
        let milli = NANOS / 1_000;
        Self { nanos: divide_up(self.nanos, milli) * milli, ..self }
    }

    /// Rounds to whole units, away from zero.
    pub fn round_up(self) -> Self {
        Self { nanos: divide_up(self.nanos, NANOS) * NANOS, ..self }
    }

    /// Returns the sum in the notation of `self`, or of `other` if `self` is zero.
    #[expect(clippy::should_implement_trait, reason = "saturates, which `+` would hide")]
    pub fn add(self, other: Self) -> Self {
        self.with(other, self.nanos.saturating_add(other.nanos))
    }

    /// Returns the difference in the notation of `self`, or of `other` if `self` is zero.
    #[expect(clippy::should_implement_trait, reason = "saturates, which `-` would hide")]
    pub fn sub(self, other: Self) -> Self {
        self.with(other, self.nanos.saturating_sub(other.nanos))
    }

    /// Returns the product with a whole number.
    pub fn times(self, factor: i64) -> Self {
        self.with(self, self.nanos.saturating_mul(i128::from(factor)))
    }

    fn with(self, other: Self, nanos: i128) -> Self {
        let format = if self.nanos == 0 { other.format } else { self.format };
        Self { nanos: nanos.clamp(-MAX_NANOS, MAX_NANOS), format }
    }

    /// Returns the text in which the API transfers it.
    pub fn to_text(&self) -> QuantityText {
        QuantityText(self.to_string())
    }

    fn write_decimal(&self, f: &mut fmt::Formatter<'_>, exponents: bool) -> fmt::Result {
        let (mut number, mut exponent) = (self.nanos, -9_i32);
        while number % 1_000 == 0 {
            number /= 1_000;
            exponent += 3;
        }
        let suffix = DECIMAL.iter().find(|(_, power)| *power == exponent).map(|(text, _)| *text);
        match suffix {
            Some(_) if exponents && exponent == 0 => write!(f, "{number}"),
            Some(suffix) if !exponents => write!(f, "{number}{suffix}"),
            Some(_) | None => write!(f, "{number}e{exponent}"),
        }
    }

    fn write_binary(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mut number, mut place) = (self.nanos / NANOS, 0_usize);
        while number % 1_024 == 0 && place < BINARY.len() {
            number /= 1_024;
            place += 1;
        }
        let suffix = place.checked_sub(1).map_or("", |place| BINARY[place].0);
        write!(f, "{number}{suffix}")
    }
}

/// Writes the canonical form, which has the largest suffix that leaves a whole number.
impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.nanos == 0 {
            return f.write_str("0");
        }
        match self.format {
            Format::BinarySi if self.is_whole() && self.nanos.abs() >= 1_024 * NANOS => self.write_binary(f),
            Format::BinarySi | Format::DecimalSi => self.write_decimal(f, false),
            Format::DecimalExponent => self.write_decimal(f, true),
        }
    }
}

impl PartialEq for Quantity {
    fn eq(&self, other: &Self) -> bool {
        self.nanos == other.nanos
    }
}

impl Eq for Quantity {}

impl PartialOrd for Quantity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Quantity {
    fn cmp(&self, other: &Self) -> Ordering {
        self.nanos.cmp(&other.nanos)
    }
}

impl Default for Quantity {
    fn default() -> Self {
        Self::ZERO
    }
}

impl FromStr for Quantity {
    type Err = QuantityError;
    fn from_str(text: &str) -> Result<Self, QuantityError> {
        Self::parse(text)
    }
}

impl TryFrom<&QuantityText> for Quantity {
    type Error = QuantityError;
    fn try_from(text: &QuantityText) -> Result<Self, QuantityError> {
        Self::parse(&text.0)
    }
}

impl From<&Quantity> for QuantityText {
    fn from(quantity: &Quantity) -> Self {
        quantity.to_text()
    }
}

/// Decimal suffixes with their powers of ten.
const DECIMAL: [(&str, i32); 10] =
    [("n", -9), ("u", -6), ("m", -3), ("", 0), ("k", 3), ("M", 6), ("G", 9), ("T", 12), ("P", 15), ("E", 18)];

/// Binary suffixes with their powers of two.
const BINARY: [(&str, i64); 6] = [("Ki", 10), ("Mi", 20), ("Gi", 30), ("Ti", 40), ("Pi", 50), ("Ei", 60)];

/// The base of a suffix's power.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Base {
    Ten,
    Two,
}

fn suffix(text: &str) -> Option<(Base, i64, Format)> {
    if let Some((_, power)) = DECIMAL.iter().find(|(suffix, _)| *suffix == text) {
        return Some((Base::Ten, i64::from(*power), Format::DecimalSi));
    }
    if let Some((_, power)) = BINARY.iter().find(|(suffix, _)| *suffix == text) {
        return Some((Base::Two, *power, Format::BinarySi));
    }
    let exponent: i64 = text.strip_prefix(['e', 'E'])?.parse().ok()?;
    Some((Base::Ten, exponent.clamp(-MAX_EXPONENT, MAX_EXPONENT), Format::DecimalExponent))
}

/// The parts of a text. Digits have no leading zeros.
struct Parts<'a> {
    negative: bool,
    whole: &'a str,
    fraction: &'a str,
    suffix: &'a str,
}

impl<'a> Parts<'a> {
    fn split(text: &'a str) -> Result<Self, QuantityError> {
        if text.is_empty() {
            return Err(QuantityError::Format);
        }
        let negative = text.starts_with('-');
        let rest = text.strip_prefix(['-', '+']).unwrap_or(text).trim_start_matches('0');
        let (whole, rest) = digits(rest);
        let (fraction, suffix) = rest.strip_prefix('.').map_or(("", rest), digits);
        let exponent = suffix.trim_start_matches(|c| "eEinumkKMGTP".contains(c));
        let exponent = exponent.strip_prefix(['-', '+']).unwrap_or(exponent);
        if !digits(exponent).1.is_empty() {
            return Err(QuantityError::Format);
        }
        Ok(Self { negative, whole, fraction, suffix })
    }

    /// Returns the amount without its sign, in billionths, rounded up.
    fn magnitude(&self, base: Base, exponent: i64) -> i128 {
        let text = format!("{}{}", self.whole, self.fraction);
        let significant = text.trim_start_matches('0');
        if significant.is_empty() {
            return 0;
        }
        let places = i64::try_from(self.fraction.len()).unwrap_or(i64::MAX);
        let power = match base {
            Base::Ten => exponent.saturating_sub(places).saturating_add(9),
            Base::Two => 9_i64.saturating_sub(places),
        };
        let factor = match base {
            Base::Ten => 1,
            Base::Two => 1_i128 << exponent,
        };
        let length = i64::try_from(significant.len()).unwrap_or(i64::MAX);
        // Now the amount is 0.significant times 10 to the power of `length + power`.
        let whole_digits = length.saturating_add(power);
        if whole_digits > 38 {
            return MAX_NANOS;
        }
        let whole_digits = usize::try_from(whole_digits.max(0)).unwrap_or(0);
        let zeros = usize::try_from((-length.saturating_add(power)).max(0)).unwrap_or(usize::MAX);
        let cut = whole_digits.min(significant.len());
        let padding = u32::try_from(whole_digits - cut).unwrap_or(0);
        let whole = number(&significant[..cut]).saturating_mul(10_i128.pow(padding)).saturating_mul(factor);
        whole.saturating_add(fraction_up(&significant[cut..], zeros, factor)).min(MAX_NANOS)
    }
}

/// Returns the fraction `0.(zeros)digits` times `factor`, rounded up.
fn fraction_up(digits: &str, zeros: usize, factor: i128) -> i128 {
    let digits = digits.trim_end_matches('0');
    if digits.is_empty() {
        return 0;
    }
    let kept = FRACTION_DIGITS.saturating_sub(zeros).min(digits.len());
    let rest = FRACTION_DIGITS.saturating_sub(zeros) - kept;
    let number = number(&digits[..kept]).saturating_mul(10_i128.pow(u32::try_from(rest).unwrap_or(0)));
    let scale = 10_i128.pow(u32::try_from(FRACTION_DIGITS).unwrap_or(0));
    let product = number.saturating_mul(factor);
    // Truncated digits round the result up, so that it is never less than the requested amount.
    let more = product % scale != 0 || kept < digits.len();
    product / scale + i128::from(more)
}

fn digits(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    text.split_at(end)
}

fn number(digits: &str) -> i128 {
    digits.bytes().fold(0_i128, |sum, digit| sum.saturating_mul(10).saturating_add(i128::from(digit - b'0')))
}

fn divide_up(number: i128, divisor: i128) -> i128 {
    let more = i128::from(number % divisor != 0) * number.signum();
    number / divisor + more
}

fn saturate(number: i128) -> i64 {
    i64::try_from(number).unwrap_or(if number < 0 { i64::MIN } else { i64::MAX })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn q(text: &str) -> Quantity {
        Quantity::parse(text).expect(text)
    }

    #[test]
    fn reads_every_suffix() {
        let cases: &[(&str, i128)] = &[
            ("0", 0),
            ("1n", 1),
            ("1u", 1_000),
            ("1m", 1_000_000),
            ("1", NANOS),
            ("1k", 1_000 * NANOS),
            ("1M", 1_000_000 * NANOS),
            ("1G", 1_000_000_000 * NANOS),
            ("1T", 1_000_000_000_000 * NANOS),
            ("1P", 1_000_000_000_000_000 * NANOS),
            ("1E", 1_000_000_000_000_000_000 * NANOS),
            ("1Ki", 1_024 * NANOS),
            ("1Mi", (1 << 20) * NANOS),
            ("1Gi", (1 << 30) * NANOS),
            ("1Ti", (1 << 40) * NANOS),
            ("1Pi", (1 << 50) * NANOS),
            ("1Ei", (1 << 60) * NANOS),
            ("1e3", 1_000 * NANOS),
            ("1E-3", NANOS / 1_000),
            ("1e+2", 100 * NANOS),
            ("-1.5", -NANOS - NANOS / 2),
            ("+1.5Ki", 1_536 * NANOS),
            ("1.", NANOS),
            (".5", NANOS / 2),
            ("007", 7 * NANOS),
        ];
        for (text, nanos) in cases {
            assert_eq!(q(text).nanos(), *nanos, "{text}");
        }
    }

    #[test]
    fn rounds_up_fractions_of_a_billionth() {
        assert_eq!(q("0.1n").nanos(), 1);
        assert_eq!(q("-0.1n").nanos(), -1);
        assert_eq!(q("1.0000000001").nanos(), NANOS + 1);
        assert_eq!(q(".000000000001Ki").to_string(), "2n");
        assert_eq!(q("1e-1000000").nanos(), 1);
        assert_eq!((q("1.1").value(), q("-1.1").value(), q("1.1m").milli_value()), (2, -2, 2));
        assert_eq!(q("100n").round_up_milli().to_string(), "1m");
    }

    #[test]
    fn saturates() {
        assert_eq!(q("100Ei").value(), i64::MAX);
        assert_eq!(q("100E").value(), i64::MAX);
        assert_eq!(q("-1e99999").value(), i64::MIN);
        assert_eq!(q("1e999999999999").nanos(), MAX_NANOS);
        assert_eq!(q("1e99").add(q("1e99")).nanos(), MAX_NANOS);
        assert_eq!(q(&"9".repeat(10_000)).nanos(), MAX_NANOS);
    }

    #[test]
    fn writes_the_canonical_form() {
        let cases = [
            ("1024Mi", "1Gi"),
            ("1000M", "1G"),
            ("1000m", "1"),
            ("0.5", "500m"),
            ("1.5Gi", "1536Mi"),
            ("1500m", "1500m"),
            ("1.5k", "1500"),
            (".001Ki", "1024m"),
            (".000001Ki", "1024u"),
            ("1023Ki", "1023Ki"),
            ("0.5Ki", "512"),
            ("1.5Ki", "1536"),
            ("1e3", "1e3"),
            ("12e4", "120e3"),
            ("1e0", "1"),
            ("1e-3", "1e-3"),
            ("0Mi", "0"),
            ("-2048Ki", "-2Mi"),
            ("1000E", "1e21"),
            ("1.00001Ki", "1024010240u"),
        ];
        for (text, canonical) in cases {
            assert_eq!(q(text).to_string(), canonical, "{text}");
        }
    }

    #[test]
    fn errors_match_upstream() {
        for text in ["", "1.1.M", "1+1.0M", "aoeu", " 1", "1 ", "1_0", "1Mi ", "é"] {
            assert_eq!(Quantity::parse(text), Err(QuantityError::Format), "{text:?}");
        }
        for text in ["0.1mi", "0.1am", ".5i", "1i", "-3.01i", "1K", "1e", "1ee3", "-3.01e-", "1e9999999999999999999"] {
            let error = Quantity::parse(text).expect_err(text);
            let format = text == "0.1am";
            assert_eq!(error, if format { QuantityError::Format } else { QuantityError::Suffix }, "{text:?}");
        }
    }

    #[test]
    fn orders_and_adds_amounts() {
        assert!(q("1Gi") > q("1G"));
        assert_eq!(q("1000m"), q("1"));
        assert_eq!(q("100m").add(q("1")).to_string(), "1100m");
        assert_eq!(q("0").add(q("1Gi")).to_string(), "1Gi");
        assert_eq!(q("1Gi").sub(q("1Mi")).to_string(), "1023Mi");
        assert_eq!(q("250m").times(8).to_string(), "2");
    }

    proptest! {
        #[test]
        fn never_panics(text in "\\PC{0,40}|[-+]?[0-9.]{0,60}[eEinumkKMGTP]{0,3}[-+]?[0-9]{0,25}") {
            if let Ok(quantity) = Quantity::parse(&text) {
                let _ = (quantity.to_string(), quantity.value(), quantity.milli_value(), quantity.add(quantity));
            }
        }

        #[test]
        fn the_canonical_form_is_the_same_amount(
            text in "[-+]?[0-9]{1,12}(\\.[0-9]{1,12})?(|n|u|m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei|e[0-9]|E-[0-9])",
        ) {
            let quantity = q(&text);
            let again = q(&quantity.to_string());
            prop_assert_eq!(quantity, again);
            prop_assert_eq!(quantity.to_string(), again.to_string());
        }
    }
}
