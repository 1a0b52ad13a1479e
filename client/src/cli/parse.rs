//! Value parsers that several commands share.

use std::time::Duration;

use atelier_client::NodeId;
use atelier_prompt::options::SIDES;

const YEAR_MS: u64 = 366 * 24 * 3_600_000;

/// A seed as it was given; `None` is -1, which asks for a random one.
pub(crate) type Seed = Option<u64>;

/// Reads a whole number of this range, and says which it is.
pub(crate) fn whole<N: TryFrom<u64>>(text: &str, least: u64, most: u64) -> Result<N, String> {
    let number = text.parse().ok().filter(|number| (least..=most).contains(number));
    number
        .and_then(|number| N::try_from(number).ok())
        .ok_or_else(|| format!("expected a whole number from {least} to {most}"))
}

/// Reads a seed, or -1.
pub(crate) fn seed(text: &str) -> Result<Seed, String> {
    match text {
        "-1" => Ok(None),
        _ => whole(text, 0, u64::MAX).map(Some).map_err(|why| format!("{why}, or -1 for random")),
    }
}

/// Reads `256` or `1024x768`.
pub(crate) fn size(text: &str) -> Result<(u32, u32), String> {
    let side = |text: &str| text.trim().parse().ok().filter(|side: &u32| SIDES.contains(side));
    let (width, height) = text.split_once(['x', 'X', '×']).unwrap_or((text, text));
    side(width).zip(side(height)).ok_or_else(|| {
        let (least, most) = SIDES.into_inner();
        format!("expected 256 or 1024x768, each side from {least} to {most}")
    })
}

/// Reads what to draw: a shell makes nothing of a variable that is not set, and a picture of nothing is seldom meant.
pub(crate) fn prompt(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err("the prompt is empty; describe the image to generate".to_owned());
    }
    Ok(text.to_owned())
}

/// Reads 90, 90s, 1500ms, 10m, 2h or 7d.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    match milliseconds(text)? {
        ms @ 1..=YEAR_MS => Ok(Duration::from_millis(ms)),
        _ => Err("expected a time above zero and at most a year".to_owned()),
    }
}

/// As [`duration`], of any length.
pub(crate) fn milliseconds(text: &str) -> Result<u64, String> {
    let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let unit_ms: u64 = match &text[digits.len()..] {
        "ms" => 1,
        "" | "s" => 1_000,
        "m" | "min" => 60_000,
        "h" => 3_600_000,
        "d" => 24 * 3_600_000,
        unit => return Err(format!("unknown unit {unit:?}; use ms, s, m, h or d")),
    };
    let number: u64 = digits.parse().map_err(|_| {
        format!("{digits:?} is not a whole number; expected a time such as 90s or 10m")
    })?;
    Ok(number.saturating_mul(unit_ms))
}

/// Reads the id of a member.
pub(crate) fn node(text: &str) -> Result<NodeId, String> {
    let expected = "expected a member id such as 2; `atelier member list` shows the ids";
    text.parse().ok().filter(|node| *node > 0).ok_or_else(|| expected.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_one_side_or_two() {
        assert_eq!((size("256"), size("1024x768")), (Ok((256, 256)), Ok((1024, 768))));
        assert_eq!(size("1920 × 1080"), Ok((1920, 1080)));
        for text in ["", "x", "256x", "48", "256x2064", "64x64x64", "-64"] {
            assert!(size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_only_negative_seed_is_minus_one() {
        assert_eq!((seed("0"), seed("-1")), (Ok(Some(0)), Ok(None)));
        assert!(seed("-2").is_err_and(|why| why.ends_with("or -1 for random")));
    }

    #[test]
    fn times_are_read_with_their_units() {
        let ms = |text| duration(text).map(|time| time.as_millis());
        assert_eq!(ms("90"), Ok(90_000));
        assert_eq!(ms("1500ms"), Ok(1_500));
        assert_eq!(ms("10m"), Ok(600_000));
        assert_eq!(ms("2h"), Ok(7_200_000));
        assert_eq!(ms("366d"), Ok(366 * 86_400_000));
        for text in
            ["", "s", "0", "-1", "1.5s", "1w", "367d", "99999999999999999999", "9999h5", "é"]
        {
            assert!(ms(text).is_err(), "{text:?}");
        }
    }
}
