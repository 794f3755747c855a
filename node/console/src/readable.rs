//! Keeps texts of users from reordering, hiding or covering what surrounds them on a page.
//!
//! [`html`] is applied to each response, so pages need no call for it:
//! - Direction controls and invisible characters become escapes such as `\u202e`, as on the command line. So do marks
//!   that are stacked on a letter, or that strike through a digit. Joiners stay in the scripts and emoji that need them.
//! - Right-to-left words are isolated. Otherwise, browsers would swap them with the numbers beside them.
//! - The colours of terminals are removed.
//!
//! Invariant: the values that forms send back stay as they are.

use std::{borrow::Cow, fmt::Write as _};

use quorus_text::after_colour;

/// The isolates of Unicode. Those of users are escaped first, so the remaining ones are ours.
const BEGIN_ESCAPE: char = '\u{2066}';
const BEGIN_RIGHT_TO_LEFT: char = '\u{2067}';
const END: char = '\u{2069}';
/// The attributes that browsers show or read aloud.
const SHOWN_ATTRIBUTES: [&str; 6] = [" title=", " aria-label=", " placeholder=", " alt=", " data-label=", " data-tip="];
/// The most marks on one letter. Hebrew and Tibetan need as many.
const MARKS_MAX: usize = 4;
/// The most spaces in a row that browsers don't collapse. More could move a text to the next line, or out of sight.
const WIDE_SPACES_MAX: usize = 8;
/// The tags after a black flag that make it the flag of England, Scotland or Wales.
const FLAGS: [&str; 3] = [
    "\u{e0067}\u{e0062}\u{e0065}\u{e006e}\u{e0067}\u{e007f}",
    "\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}",
    "\u{e0067}\u{e0062}\u{e0077}\u{e006c}\u{e0073}\u{e007f}",
];
/// Makes the picture of a key from the digit before it.
const KEYCAP: &str = "\u{fe0f}\u{20e3}";

/// Makes the texts of a page safe to read. Texts and attributes must be escaped, so that only tags have angle brackets.
pub(super) fn html(page: &str) -> String {
    let mut safe = String::with_capacity(page.len());
    let mut drawings = 0_usize;
    for (number, piece) in page.split('<').enumerate() {
        let (tag, text) = if number == 0 { ("", piece) } else { piece.split_once('>').unwrap_or((piece, "")) };
        let name = tag.split(' ').next().unwrap_or_default();
        drawings = (drawings + usize::from(name == "svg")).saturating_sub(usize::from(name == "/svg"));
        let shown = if name == "textarea" { Cow::Borrowed(text) } else { isolated(text) };
        if number > 0 {
            safe.push('<');
            push_tag(&mut safe, tag);
            // Without a value, an option sends its text.
            if name == "option" && shown != text && !tag.contains(" value=") {
                let _ = write!(safe, " value=\"{text}\"");
            }
            safe.push('>');
        }
        let takes_elements = drawings == 0 && !matches!(name, "textarea" | "option" | "title");
        if takes_elements && shown.contains(END) {
            let marked = shown.replace(BEGIN_ESCAPE, r#"<bdi class="escaped">"#).replace(BEGIN_RIGHT_TO_LEFT, r#"<bdi dir="rtl">"#);
            // One element around the text keeps it one item of a flexible box.
            let _ = write!(safe, r#"<bdi dir="ltr">{}</bdi>"#, marked.replace(END, "</bdi>"));
        } else {
            safe.push_str(&shown);
        }
    }
    safe
}

fn push_tag(safe: &mut String, tag: &str) {
    let mut before = "";
    for (number, part) in tag.split('"').enumerate() {
        if number > 0 {
            safe.push('"');
        }
        let is_shown = number % 2 == 1 && SHOWN_ATTRIBUTES.iter().any(|name| before.ends_with(name));
        safe.push_str(&if is_shown { isolated(part) } else { Cow::Borrowed(part) });
        before = part;
    }
}

/// A text with escapes, and with isolates around these and around right-to-left words.
fn isolated(text: &str) -> Cow<'_, str> {
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\n' | b'\t')) {
        return Cow::Borrowed(text);
    }
    // A sequence that was cut off loses only its escape character.
    let mut pieces = text.split('\x1b');
    let first = pieces.next().unwrap_or_default();
    let colourless: String = std::iter::once(first).chain(pieces.map(|piece| after_colour(piece).unwrap_or(piece))).collect();
    Cow::Owned(escaped(&colourless).split_inclusive('\n').map(with_directions).collect())
}

fn escaped(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    // The last character that is shown as it is, the marks on it, and the wide spaces since the last visible character.
    let (mut base, mut marks, mut wide_spaces) = (' ', String::new(), 0);
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        let emoji = match base {
            '\u{1f3f4}' => FLAGS.into_iter().find(|tags| rest.starts_with(tags)),
            '0'..='9' | '#' | '*' => Some(KEYCAP).filter(|keycap| rest.starts_with(keycap)),
            _ => None,
        };
        if let Some(emoji) = emoji {
            shown.push_str(emoji);
            (base, rest) = (' ', &rest[emoji.len()..]);
            continue;
        }
        rest = &rest[next.len_utf8()..];
        wide_spaces = if next.is_whitespace() { wide_spaces + usize::from(!next.is_ascii()) } else { 0 };
        let is_kept = match next {
            '\n' | '\t' | ' ' => true,
            '\r' => rest.starts_with('\n'),
            _ if is_invisible(next) => is_needed(next, base) && !marks.contains(next),
            _ if is_mark(next) => fits(next, base, &marks),
            _ => wide_spaces <= WIDE_SPACES_MAX,
        };
        if !is_kept {
            push_escape(&mut shown, next);
            base = ' ';
        } else if is_mark(next) || is_invisible(next) {
            shown.push(next);
            marks.push(next);
        } else {
            shown.push(next);
            base = next;
            marks.clear();
        }
    }
    shown
}

/// Adds the escape that JSON has for a character. Escapes in a row share their isolate.
fn push_escape(shown: &mut String, character: char) {
    if shown.ends_with(END) {
        shown.pop();
    } else {
        shown.push(BEGIN_ESCAPE);
    }
    if character == '\r' {
        shown.push_str("\\r");
    } else {
        for unit in character.encode_utf16(&mut [0; 2]) {
            let _ = write!(shown, "\\u{unit:04x}");
        }
    }
    shown.push(END);
}

/// True for control characters, separators of lines, and the "default ignorable" characters of Unicode.
fn is_invisible(character: char) -> bool {
    let is_listed = matches!(u32::from(character),
        0xad | 0x34f | 0x61c | 0x115f..=0x1160 | 0x17b4..=0x17b5 | 0x180b..=0x180f | 0x200b..=0x200f | 0x2028..=0x202e | 0x2060..=0x206f
        | 0x3164 | 0xfe00..=0xfe0f | 0xfeff | 0xffa0 | 0xfff0..=0xfffc | 0x1_bca0..=0x1_bca3 | 0x1_d173..=0x1_d17a | 0xe_0000..=0xe_0fff);
    is_listed || character.is_control()
}

/// True if an invisible character can change how the character before it is drawn, or where its word ends.
fn is_needed(invisible: char, base: char) -> bool {
    match u32::from(invisible) {
        // Latin, Greek and Cyrillic letters have no joiners.
        0x200c | 0x200d => base >= '\u{590}' && !base.is_whitespace(),
        // Thai, Lao, Tibetan, Burmese and Khmer have no spaces between words.
        0x200b => matches!(u32::from(base), 0xe00..=0x109f | 0x1780..=0x17ff),
        0x180b..=0x180f => matches!(u32::from(base), 0x1800..=0x18af),
        0xfe00..=0xfe0f | 0xe_0100..=0xe_01ef => !base.is_ascii() && !base.is_whitespace(),
        _ => false,
    }
}

/// True for a character that is drawn onto the one before it, or that Unicode does not know.
fn is_mark(character: char) -> bool {
    let is_private = matches!(u32::from(character), 0xe000..=0xf8ff | 0xf_0000..);
    // Only this method tells what the standard library knows about marks.
    !character.is_ascii() && !character.is_whitespace() && !is_private && character.escape_debug().len() > 1
}

/// True if a mark can be a part of a written language. `marks` are those that its letter already has.
fn fits(mark: char, base: char, marks: &str) -> bool {
    let is_huge = matches!(u32::from(mark), 0x488..=0x489 | 0x1abe | 0x20dd..=0x20e4 | 0xa670..=0xa672);
    let max = if base < '\u{590}' { 2 } else { MARKS_MAX };
    base.is_alphabetic() && !is_huge && !marks.contains(mark) && marks.chars().count() < max
}

fn is_right_to_left(character: char) -> bool {
    matches!(u32::from(character), 0x590..=0x8ff | 0xfb1d..=0xfdff | 0xfe70..=0xfefc | 0x1_0800..=0x1_0fff | 0x1_e800..=0x1_efff)
}

/// True for the digits of Arabic and Persian, and the separators between them.
fn is_eastern_digit(character: char) -> bool {
    matches!(u32::from(character), 0x660..=0x669 | 0x66b..=0x66c | 0x6f0..=0x6f9)
}

/// Isolates the right-to-left parts of a line, so that all parts follow each other from left to right. A part is a row of
/// words. If the line has only right-to-left words, it is a sentence of such a language, and is one part with its numbers.
fn with_directions(line: &str) -> String {
    let is_letter = |character: char| is_right_to_left(character) && !is_eastern_digit(character);
    // Quotes are entities, and so count as Latin letters: a line of JSON is no sentence.
    let is_sentence = line.trim_start().starts_with(is_letter) && !line.contains(|one: char| one.is_alphabetic() && !is_right_to_left(one));
    let (mut shown, mut rest) = (String::with_capacity(line.len()), line);
    while let Some(begin) = rest.find(is_right_to_left) {
        let (before, part) = rest.split_at(begin);
        let is_number = part.starts_with(is_eastern_digit);
        let belongs =
            |one: char| is_sentence || if is_number { is_eastern_digit(one) } else { is_letter(one) || is_mark(one) || one == ' ' };
        let reach = part.find(|one| !belongs(one)).unwrap_or(part.len());
        let words = part[..reach].trim_end_matches(|one| !is_right_to_left(one) && !is_mark(one));
        let _ = write!(shown, "{before}{BEGIN_RIGHT_TO_LEFT}{words}{END}");
        rest = &part[words.len()..];
    }
    shown + rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parts::Fragment as _;

    /// A text with brackets in place of the isolates.
    fn shown(text: &str) -> String {
        isolated(text).replace([BEGIN_ESCAPE, BEGIN_RIGHT_TO_LEFT], "[").replace(END, "]")
    }

    #[test]
    fn what_can_reorder_hide_or_cover_becomes_an_escape() {
        for (text, expected) in [
            ("Bob\u{202e} 9001\u{2069}\u{2028}", r"Bob[\u202e] 9001[\u2069\u2028]"),
            ("ad\u{200d}min\u{200b}\u{e0041}", r"ad[\u200d]min[\u200b\udb40\udc41]"),
            ("ok\rfailed\r\n", "ok[\\r]failed\r\n"),
            ("9\u{336} a\u{489}", r"9[\u0336] a[\u0489]"),
            ("a\u{300}\u{301}\u{302}\u{303}", "a\u{300}\u{301}[\\u0302\\u0303]"),
            ("ก\u{e49}\u{e49}", "ก\u{e49}[\\u0e49]"),
            ("\x1b[1;31merror\x1b[0m: 503 \x1b[3", "error: 503 "),
        ] {
            assert_eq!(shown(text), expected);
        }
        assert_eq!(shown(&"\u{2003} ".repeat(9)), format!("{}[\\u2003] ", "\u{2003} ".repeat(8)));
    }

    #[test]
    fn languages_and_emoji_stay_as_they_are() {
        let wales = format!("\u{1f3f4}{}", FLAGS[2]);
        for text in ["grüße e\u{323}\u{302}", "👨\u{200d}👩\u{200d}👧 ❤\u{fe0f}\u{200d}🔥 1\u{fe0f}\u{20e3}", "क्\u{200d}ष हिन्दी น้ำ", &wales]
        {
            assert_eq!(shown(text), text);
        }
        assert_eq!(shown("می\u{200c}خواهم"), "[می\u{200c}خواهم]");
    }

    #[test]
    fn right_to_left_words_are_apart_from_the_numbers_beside_them() {
        assert_eq!(shown("Refund דוד לוי 100 - 200 usd"), "Refund [דוד לוי] 100 - 200 usd");
        assert_eq!(shown("דוד 9001"), "[דוד] 9001");
        assert_eq!(shown("to علي ٩٠ ١"), "to [علي] [٩٠] [١]");
        assert_eq!(shown("להחזיר 9001 שקל?\n&quot;א&quot;: &quot;ב&quot;"), "[להחזיר 9001 שקל]?\n&quot;[א]&quot;: &quot;[ב]&quot;");
    }

    #[test]
    fn forms_keep_their_values_and_elements_stand_only_where_they_may() {
        let text = "a\u{202e}\x1b[0m";
        let page =
            maud::html! { input value=(text) title=(text); textarea { (text) } option { (text) } svg { text { (text) } } p { (text) } };
        let plain = "a\u{2066}\\u202e\u{2069}";
        let expected = [
            format!(r#"<input value="{text}" title="{plain}"><textarea>{text}</textarea><option value="{text}">{plain}</option>"#),
            format!(r#"<svg><text>{plain}</text></svg><p><bdi dir="ltr">a<bdi class="escaped">\u202e</bdi></bdi></p>"#),
        ];
        assert_eq!(html(&page.source()), expected.concat());
    }
}
