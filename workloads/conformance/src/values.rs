//! Helpers that interpret field values: lists and quantities.

use serde_json::Value;

/// Returns the elements of a list, or none if the field is absent.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns the names of objects, in their order.
pub fn names(objects: &[Value]) -> Vec<&str> {
    objects.iter().filter_map(|object| object["metadata"]["name"].as_str()).collect()
}

/// Returns a quantity such as `100m` or `2Gi` in thousandths, or `None` if the value is not one.
pub fn thousandths(quantity: &Value) -> Option<i128> {
    let text = quantity.as_str()?;
    let end = text.find(|character: char| !character.is_ascii_digit() && character != '.').unwrap_or(text.len());
    let (number, suffix) = text.split_at(end);
    let factor: i128 = match suffix {
        "m" => 1,
        "" => 1000,
        "k" => 1_000_000,
        "M" => 1_000_000_000,
        "G" => 1_000_000_000_000,
        "Ki" => 1000 << 10,
        "Mi" => 1000 << 20,
        "Gi" => 1000 << 30,
        "Ti" => 1000 << 40,
        _ => return None,
    };
    let (whole, part) = number.split_once('.').unwrap_or((number, ""));
    let digits: i128 = format!("{whole}{part}").parse().ok()?;
    Some(digits * factor / 10i128.checked_pow(u32::try_from(part.len()).ok()?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_compared_by_value() {
        let of = |text: &str| thousandths(&text.into());
        assert_eq!(of("500m"), Some(500));
        assert_eq!(of("0.5"), Some(500));
        assert_eq!(of("1Gi"), of("1024Mi"));
        assert_eq!(of("1.5Ki"), of("1536"));
        assert_eq!(of("much"), None);
    }
}
