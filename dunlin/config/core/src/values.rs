//! Parses values, with the same rules for flags, variables and the file.
//!
//! White space, line ends and quotes around a value are ignored, because secrets of
//! Kubernetes often end with a line end, and `docker run --env-file` keeps quotes. Times
//! and sizes can have units, and lists can have any of the usual separators.

/// Removes white space and one pair of quotes around a value.
pub fn clean(text: &str) -> &str {
    let text = trim(text);
    ['"', '\'']
        .into_iter()
        .find_map(|quote| {
            let inner = text.strip_prefix(quote)?.strip_suffix(quote)?;
            (!inner.contains(quote)).then(|| trim(inner))
        })
        .unwrap_or(text)
}

/// Removes white space, control characters and byte-order marks around a value.
pub fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || c.is_control() || c == '\u{feff}')
}

/// The items of a list, without empty ones.
pub fn items(text: &str) -> impl Iterator<Item = &str> {
    let between = |c: char| c == ',' || c.is_whitespace();
    text.split(between).filter(|item| !item.is_empty())
}

/// Parses yes or no.
pub fn boolean(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err("expected true or false".into()),
    }
}

/// Parses a whole number.
pub fn count<N: TryFrom<u64>>(text: &str) -> Result<N, String> {
    amount(text, &[], 1, "a whole number")
}

/// Parses a number of seconds, or a time with units.
pub fn seconds<N: TryFrom<u64>>(text: &str) -> Result<N, String> {
    let expected = "a whole number of seconds, or a time such as 30s, 5m or 2h";
    amount(text, TIMES, 1_000, expected)
}

/// Parses a number of bytes, or a size with a unit, which is a multiple of 1024.
pub fn bytes<N: TryFrom<u64>>(text: &str) -> Result<N, String> {
    let expected = "a number of bytes, or a size such as 64k or 10MB (k is 1024)";
    amount(text, SIZES, 1, expected)
}

/// Units of time, in milliseconds.
const TIMES: &[(&str, u64)] = &[
    ("ms", 1),
    ("s", 1_000),
    ("sec", 1_000),
    ("second", 1_000),
    ("seconds", 1_000),
    ("m", 60_000),
    ("min", 60_000),
    ("minute", 60_000),
    ("minutes", 60_000),
    ("h", 3_600_000),
    ("hour", 3_600_000),
    ("hours", 3_600_000),
    ("d", 86_400_000),
    ("day", 86_400_000),
    ("days", 86_400_000),
];

/// Units of size in bytes, with the meaning that they have in nginx, HAProxy, PostgreSQL
/// and NATS.
const SIZES: &[(&str, u64)] = &[
    ("b", 1),
    ("k", 1 << 10),
    ("kb", 1 << 10),
    ("ki", 1 << 10),
    ("kib", 1 << 10),
    ("m", 1 << 20),
    ("mb", 1 << 20),
    ("mi", 1 << 20),
    ("mib", 1 << 20),
    ("g", 1 << 30),
    ("gb", 1 << 30),
    ("gi", 1 << 30),
    ("gib", 1 << 30),
    ("t", 1 << 40),
    ("tb", 1 << 40),
    ("ti", 1 << 40),
    ("tib", 1 << 40),
];

/// Parses a number with a unit, or a sum such as `1m30s`, as a multiple of `one`. A number
/// without a unit is returned unchanged.
fn amount<N: TryFrom<u64>>(
    text: &str,
    units: &[(&str, u64)],
    one: u64,
    expected: &str,
) -> Result<N, String> {
    let sum = || {
        let (mut rest, mut sum) = (text.trim(), 0_u64);
        if rest.is_empty() {
            return None;
        }
        while !rest.is_empty() {
            let end = rest.find(|c: char| !c.is_ascii_digit() && !['_', '.'].contains(&c));
            let (number, behind) = rest.split_at(end.unwrap_or(rest.len()));
            let behind = behind.trim_start();
            let end = behind.find(|c: char| !c.is_alphabetic());
            let (unit, behind) = behind.split_at(end.unwrap_or(behind.len()));
            let factor = if unit.is_empty() {
                // Only a single number can be without a unit.
                (number.len() == text.trim().len()).then_some(one)?
            } else {
                let unit = unit.to_ascii_lowercase();
                units.iter().find(|(name, _)| *name == unit)?.1
            };
            sum = sum.checked_add(multiply(number, factor)?)?;
            rest = behind.trim_start();
        }
        (sum % one == 0).then_some(sum / one)
    };
    let number = sum().ok_or_else(|| format!("expected {expected}"))?;
    N::try_from(number).map_err(|_| format!("{number} is too large"))
}

/// Multiplies a decimal number by a factor, if the result is whole.
fn multiply(number: &str, factor: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if !whole.starts_with(|c: char| c.is_ascii_digit()) || fraction.contains('.') {
        return None;
    }
    let fraction = fraction.trim_end_matches(['0', '_']).replace('_', "");
    let digits = whole.replace('_', "") + &fraction;
    let decimals = u32::try_from(fraction.len()).ok()?;
    let product = digits.parse::<u128>().ok()?.checked_mul(factor.into())?;
    let divisor = 10_u128.checked_pow(decimals)?;
    (product % divisor == 0).then(|| u64::try_from(product / divisor).ok())?
}
