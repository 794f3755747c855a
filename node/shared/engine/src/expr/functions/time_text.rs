//! Reads a time from a text with a pattern of `strftime`.
//!
//! chrono reads the single directives. This module replaces those with which it would skip or misread a part of the text.
//!
//! Invariant: no error quotes the text, because it may be a hidden value.

use chrono::format::{Fixed, Item, Numeric, ParseError, Parsed, StrftimeItems, parse_and_remainder};
use chrono::{FixedOffset, NaiveDateTime, Weekday};

pub(super) const UNKNOWN_ZONE: &str = "`%Z` takes an offset, a name such as Europe/Berlin, or a usual one such as CET";

/// Abbreviations of zones, with the offsets in minutes for which they stand.
#[rustfmt::skip]
const ABBREVIATIONS: &[(&str, &[i32])] = &[
    ("UTC", &[0]), ("UT", &[0]), ("GMT", &[0]), ("Z", &[0]), ("WET", &[0]), ("WEST", &[60]), ("BST", &[60, 360]),
    ("CET", &[60]), ("CEST", &[120]), ("EET", &[120]), ("EEST", &[180]), ("MSK", &[180, 240]), ("SAST", &[120]),
    ("EST", &[-300]), ("EDT", &[-240]), ("CST", &[-360, 480]), ("CDT", &[-300]), ("MST", &[-420]), ("MDT", &[-360]),
    ("PST", &[-480, 480]), ("PDT", &[-420]), ("AKST", &[-540]), ("AKDT", &[-480]), ("HST", &[-600]),
    ("IST", &[60, 120, 330]), ("HKT", &[480]), ("JST", &[540]), ("KST", &[540]), ("AWST", &[480]), ("ACST", &[570]),
    ("ACDT", &[630]), ("AEST", &[600]), ("AEDT", &[660]), ("NZST", &[720]), ("NZDT", &[780]),
];

/// What two of these mean in Cuba. Its `CST` is the `CDT` of Chicago, so an offset can't tell them apart.
const IN_CUBA: [(&str, i32); 2] = [("CST", -300), ("CDT", -240)];

/// What a text says about its zone.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stated<'t> {
    Nothing,
    Offset(FixedOffset),
    /// A name that may be in the database of zones.
    Zone(&'t str),
    /// An abbreviation that stands for these offsets, in minutes.
    OneOf(&'static [i32]),
}

/// Returns the local time and the zone in a text, or why the text does not fit the pattern.
pub(super) fn read<'t>(text: &'t str, pattern: &str, zone: Option<&str>) -> Result<(NaiveDateTime, Stated<'t>), String> {
    let items: Vec<Item<'_>> = StrftimeItems::new(pattern.trim()).collect();
    let is_number = |at: Option<usize>| matches!(at.and_then(|at| items.get(at)), Some(Item::Numeric(..)));
    let (mut parsed, mut name) = (Parsed::new(), None);
    let mut rest = text.trim_start_matches('\u{feff}').trim();
    for (at, item) in items.iter().enumerate() {
        let touches_number = is_number(at.checked_sub(1)) || is_number(Some(at + 1));
        rest = match item {
            Item::Fixed(Fixed::TimezoneName) => {
                let end = rest.find(|char: char| !char.is_ascii_alphanumeric() && !"/_+-:".contains(char)).unwrap_or(rest.len());
                name = Some(&rest[..end]);
                &rest[end..]
            }
            Item::Numeric(number, _) => read_number(&mut parsed, rest, (item, number), touches_number)?,
            _ => read_item(&mut parsed, rest, item).map_err(|error| error.to_string())?,
        };
    }
    if !rest.is_empty() {
        return Err("trailing input".to_owned());
    }
    let local = complete(&mut parsed).and_then(|()| parsed.to_naive_datetime_with_offset(parsed.offset().unwrap_or(0)));
    let local = local.map_err(|error| error.to_string())?;
    let stated = match (parsed.offset(), name) {
        (Some(seconds), _) => fixed(seconds)?,
        (None, Some(name)) => named(name, zone)?,
        (None, None) => Stated::Nothing,
    };
    Ok((local, stated))
}

fn read_item<'t>(parsed: &mut Parsed, text: &'t str, item: &Item<'_>) -> Result<&'t str, ParseError> {
    // These directives also take the other spellings: `Z` and `+01`, and short as well as whole names.
    let wider = match item {
        Item::Fixed(Fixed::TimezoneOffset | Fixed::TimezoneOffsetColon | Fixed::TimezoneOffsetTripleColon) => "%#z",
        Item::Fixed(Fixed::ShortMonthName) => "%B",
        Item::Fixed(Fixed::ShortWeekdayName) => "%A",
        _ => return parse_and_remainder(parsed, text, std::iter::once(item)),
    };
    parse_and_remainder(parsed, text, StrftimeItems::new(wider))
}

fn read_number<'t>(
    parsed: &mut Parsed,
    text: &'t str,
    (item, number): (&Item<'_>, &Numeric),
    touches_number: bool,
) -> Result<&'t str, String> {
    if *number == Numeric::Nanosecond {
        // chrono would take `.5` for five nanoseconds.
        let end = text.find(|char: char| !char.is_ascii_digit()).unwrap_or(text.len());
        chrono::format::parse(parsed, &format!(".{}", &text[..end]), StrftimeItems::new("%.f")).map_err(|error| error.to_string())?;
        return Ok(&text[end..]);
    }
    let rest = read_item(parsed, text, item).map_err(|error| error.to_string())?;
    // A space may stand for a leading 0.
    let width = text.len() - rest.len();
    match number {
        Numeric::Year | Numeric::IsoYear if text.trim_start().len() - rest.len() < 4 => {
            Err("a year has four digits; `%y` reads two".to_owned())
        }
        Numeric::Timestamp | Numeric::Quarter | Numeric::NumDaysFromSun | Numeric::WeekdayFromMon => Ok(rest),
        _ if touches_number && width < 2 + usize::from(*number == Numeric::Ordinal) => {
            Err("numbers without a separator need their leading zeros".to_owned())
        }
        _ => Ok(rest),
    }
}

/// Fills in the smaller parts that the text leaves out, so that a month, a week, a day or an hour means its start.
fn complete(parsed: &mut Parsed) -> Result<(), ParseError> {
    if parsed.timestamp().is_some() {
        return parsed.set_offset(parsed.offset().map_or(0, i64::from));
    }
    let has_part_of_hour = parsed.minute().or(parsed.second()).or(parsed.nanosecond()).is_some();
    let has_time = has_part_of_hour || parsed.hour_mod_12().or(parsed.hour_div_12()).is_some();
    if !has_part_of_hour {
        parsed.set_minute(0)?;
    }
    if has_time {
        return Ok(());
    }
    parsed.set_hour(0)?;
    if parsed.weekday().is_some() || parsed.day().or(parsed.ordinal()).or(parsed.week_from_sun()).or(parsed.week_from_mon()).is_some() {
        return Ok(());
    }
    if parsed.isoweek().is_some() {
        return parsed.set_weekday(Weekday::Mon);
    }
    let month = parsed.month().or(parsed.quarter().map(|quarter| 3 * quarter - 2)).unwrap_or(1);
    parsed.set_month(month.into())?;
    parsed.set_day(1)
}

fn named<'t>(name: &'t str, zone: Option<&str>) -> Result<Stated<'t>, String> {
    let in_cuba = IN_CUBA.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
    if let Some((_, minutes)) =
        in_cuba.filter(|_| zone.is_some_and(|zone| ["America/Havana", "Cuba"].iter().any(|cuba| cuba.eq_ignore_ascii_case(zone))))
    {
        return fixed(minutes * 60);
    }
    match ABBREVIATIONS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
        Some((_, [minutes])) if in_cuba.is_none() => return fixed(minutes * 60),
        Some((_, several)) => return Ok(Stated::OneOf(several)),
        None if name.contains('/') => return Ok(Stated::Zone(name)),
        None => {}
    }
    let mut parsed = Parsed::new();
    let number = name.strip_prefix("UTC").or(name.strip_prefix("GMT")).unwrap_or(name);
    let seconds = chrono::format::parse(&mut parsed, number, StrftimeItems::new("%#z")).ok().and(parsed.offset());
    fixed(seconds.ok_or(UNKNOWN_ZONE)?)
}

fn fixed(seconds: i32) -> Result<Stated<'static>, String> {
    FixedOffset::east_opt(seconds).map(Stated::Offset).ok_or_else(|| "its offset is a day or more".to_owned())
}
