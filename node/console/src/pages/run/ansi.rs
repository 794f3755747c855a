//! Shows a line of a terminal: its colours become classes, and all other control sequences are removed.
//! Addresses of the web become links.

use std::ops::Range;

use anstyle_parse::{Params, Parser, Perform};
use maud::{Html, html};

use crate::parts::is_web_address;

/// The names of the first eight colours, as classes in the style sheet. Bright colours are shown as these, too.
const COLOURS: [&str; 8] = ["grey", "red", "green", "yellow", "blue", "magenta", "cyan", "white"];

/// How a text looks. Colours of the background are left out, because a text on them might be unreadable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Style {
    /// A position in [`COLOURS`].
    colour: Option<usize>,
    bold: bool,
    dim: bool,
    italic: bool,
    underline: bool,
}

impl Style {
    fn classes(self) -> String {
        let marks = [(self.bold, "bold"), (self.dim, "dim"), (self.italic, "italic"), (self.underline, "underline")];
        let marks = marks.into_iter().filter_map(|(is_set, name)| is_set.then_some(name));
        self.colour.map(|colour| COLOURS[colour]).into_iter().chain(marks).map(|name| format!("ansi-{name}")).collect::<Vec<_>>().join(" ")
    }

    /// Applies the parameters of the sequence "select graphic rendition".
    fn select(&mut self, params: &Params) {
        let mut params = params.iter();
        while let Some(param) = params.next() {
            match *param {
                [0] => *self = Self::default(),
                [1] => self.bold = true,
                [2] => self.dim = true,
                [3] => self.italic = true,
                [24] | [4, 0] => self.underline = false,
                [4, ..] => self.underline = true,
                [22] => (self.bold, self.dim) = (false, false),
                [23] => self.italic = false,
                [code @ (30..=37 | 90..=97)] => self.colour = Some(usize::from(code % 10)),
                [39] => self.colour = None,
                [38] => self.colour = extended(params.by_ref().flatten().copied()),
                // These have a colour of the background or of the underline, whose numbers must not be read as codes.
                [48 | 58] => drop(extended(params.by_ref().flatten().copied())),
                [38, 2, _, red, green, blue] => self.colour = nearest([red, green, blue]),
                [38, ref rest @ ..] => self.colour = extended(rest.iter().copied()),
                _ => {}
            }
        }
    }
}

/// Reads one of 256 colours, or the red, green and blue of a colour.
fn extended(mut numbers: impl Iterator<Item = u16>) -> Option<usize> {
    match (numbers.next()?, numbers.next()?) {
        (5, basic @ 0..16) => Some(usize::from(basic % 8)),
        (5, cube @ 16..232) => nearest([(cube - 16) / 36, (cube - 16) / 6 % 6, (cube - 16) % 6]),
        (2, red) => nearest([red, numbers.next()?, numbers.next()?]),
        _ => None,
    }
}

/// The basic colour with the most similar hue. `None` for shades of grey.
fn nearest(channels: [u16; 3]) -> Option<usize> {
    let (most, least) = (*channels.iter().max()?, *channels.iter().min()?);
    let bits = channels.iter().zip([1, 2, 4]).filter(|(channel, _)| **channel - least > (most - least) / 2).map(|(_, bit)| bit);
    (most > least).then(|| bits.sum())
}

/// A text without control sequences. The message of a failure often ends with a coloured line of its command.
pub(super) fn plain(text: &str) -> String {
    if !text.contains(|character: char| character.is_control() && character != '\n') {
        return text.to_owned();
    }
    text.lines().map(|line| Line::parse(line, &mut Style::default()).text()).collect::<Vec<_>>().join("\n")
}

/// Where a text has addresses of the web. A link always shows the whole address to which it leads.
fn links(text: &str) -> Vec<Range<usize>> {
    let is_inside = |character: char| character.is_ascii_graphic() && !"<>\"'`\\|{}^".contains(character);
    let (mut links, mut read) = (Vec::new(), 0);
    for (start, _) in text.match_indices("http") {
        let rest = &text[start..];
        if start < read || !is_web_address(rest) {
            continue;
        }
        let (word, after) = rest.split_at(rest.find(|character| !is_inside(character)).unwrap_or(rest.len()));
        read = start + word.len();
        // A closing bracket belongs to the text around the address, unless the address has opened one.
        let is_around =
            |last: char| ".,;:!?".contains(last) || (last == ')' && !word.contains('(')) || (last == ']' && !word.contains('['));
        let address = word.trim_end_matches(is_around);
        let is_cut = after.starts_with(|next: char| next == '…' || next.is_alphanumeric());
        // A user's name before the host can look like the host.
        if !is_cut && reqwest::Url::parse(address).is_ok_and(|url| url.username().is_empty() && url.password().is_none()) {
            links.push(start..start + address.len());
        }
    }
    links
}

/// A line, in parts that have one style each.
#[derive(Debug, Default)]
pub(super) struct Line {
    parts: Vec<(Style, String)>,
    style: Style,
    /// True after a carriage return: in a terminal, the next text would replace the line.
    has_returned: bool,
    /// The number of parts that are dim already, because a carriage return follows them.
    overwritten: usize,
}

impl Line {
    /// Reads a line. `style` is that of the end of the line before, and becomes that of the end of this one.
    pub(super) fn parse(text: &str, style: &mut Style) -> Self {
        let (mut parser, mut line): (Parser, _) = (Parser::default(), Self { style: *style, ..Self::default() });
        text.bytes().for_each(|byte| parser.advance(&mut line, byte));
        *style = line.style;
        line
    }

    /// The text without its styles.
    pub(super) fn text(&self) -> String {
        self.parts.iter().map(|(_, text)| text.as_str()).collect()
    }

    pub(super) fn markup(&self) -> Html {
        let text = self.text();
        let links = links(&text);
        // Where the text before each link begins, and the text after the last one.
        let starts: Vec<usize> = std::iter::once(0).chain(links.iter().map(|link| link.end)).collect();
        html! {
            @for (link, start) in links.iter().zip(&starts) {
                (self.styled(*start..link.start))
                a class="in-text" href=(&text[link.clone()]) rel="noreferrer" { (self.styled(link.clone())) }
            }
            (self.styled(starts[links.len()]..text.len()))
        }
    }

    /// A range of the text, with its styles.
    fn styled(&self, range: Range<usize>) -> Html {
        let pieces = self.parts.iter().scan(0, |end: &mut usize, (style, text)| {
            let start = std::mem::replace(end, *end + text.len());
            let inside = |at: usize| at.saturating_sub(start).min(text.len());
            Some((style, &text[inside(range.start)..inside(range.end)]))
        });
        html! {
            @for (style, text) in pieces.filter(|(_, text)| !text.is_empty()) {
                @if *style == Style::default() { (text) } @else { span class=(style.classes()) { (text) } }
            }
        }
    }

    fn push(&mut self, character: char) {
        if std::mem::take(&mut self.has_returned) {
            // What a terminal would overwrite stays readable, so that a line can't hide a part of itself.
            self.parts.iter_mut().skip(self.overwritten).for_each(|(style, _)| style.dim = true);
            self.parts.push((Style { dim: true, ..Style::default() }, '␍'.into()));
            self.overwritten = self.parts.len();
        }
        match self.parts.last_mut() {
            Some((style, text)) if *style == self.style => text.push(character),
            _ => self.parts.push((self.style, character.into())),
        }
    }
}

impl Perform for Line {
    fn print(&mut self, character: char) {
        if !character.is_control() {
            self.push(character);
        }
    }

    fn execute(&mut self, byte: u8) {
        match byte {
            b'\t' => self.push('\t'),
            // A line break would look like a further line of the log.
            b'\n' => self.push('␤'),
            b'\r' => self.has_returned = !self.parts.is_empty(),
            _ => {}
        }
    }

    fn csi_dispatch(&mut self, params: &Params, intermediates: &[u8], ignore: bool, action: u8) {
        if action == b'm' && intermediates.is_empty() && !ignore {
            self.style.select(params);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str) -> String {
        Line::parse(text, &mut Style::default()).markup().into_string()
    }

    #[test]
    fn colours_become_classes_and_markup_stays_text() {
        assert_eq!(shown("\x1b[1;32mPASS\x1b[m <b>ü"), r#"<span class="ansi-green ansi-bold">PASS</span> &lt;b&gt;ü"#);
        for red in ["91", "38;5;9", "38;5;196", "38:5:196", "38;2;250;40;30", "38:2::250:40:30", "48;5;1;31", "48;2;1;3;4;31"] {
            assert_eq!(shown(&format!("\x1b[{red}mx")), r#"<span class="ansi-red">x</span>"#, "{red}");
        }
        assert_eq!(shown("\x1b[38;5;244mgrey\x1b[38;2;9;9;9m\x1b[38m"), "grey");
    }

    #[test]
    fn other_control_sequences_are_removed() {
        assert_eq!(shown("\x1b[2K\x1b]8;;javascript:x\x1b\\link\x1b]8;;\x07\x07\u{9b}\tend\r"), "link\tend");
        assert_eq!(shown("\r10%\r100%"), r#"<span class="ansi-dim">10%</span><span class="ansi-dim">␍</span>100%"#);
        assert_eq!(plain("denied\r\r55%\rok\r\n"), "denied␍55%␍ok");
        assert_eq!(shown("one\ntwo"), "one␤two");
        assert_eq!(plain("exit code 1:\n\x1b[31mno space\x1b[0m"), "exit code 1:\nno space");
    }

    #[test]
    fn addresses_of_the_web_are_links() {
        let found = |text: &'static str| links(text).into_iter().map(|link| &text[link]).collect::<Vec<_>>();
        assert_eq!(
            found("see (https://a.org/x?u=http://b), \"http://c.org/d_(e)\"."),
            ["https://a.org/x?u=http://b", "http://c.org/d_(e)"]
        );
        assert!(found("javascript:x http:// https://a.org@b.org https://a.org/cu… https://bänk.org").is_empty());
        let link = r#"ü <a class="in-text" href="http://a/b" rel="noreferrer">http://a/<span class="ansi-red">b</span></a>"#;
        assert_eq!(shown("ü http://a/\x1b[31mb c"), format!(r#"{link}<span class="ansi-red"> c</span>"#));
    }

    #[test]
    fn a_colour_lasts_until_it_is_reset() {
        let mut style = Style::default();
        let lines = ["\x1b[31ma", "b\x1b[0m", "c"].map(|text| Line::parse(text, &mut style).markup().into_string());
        assert_eq!(lines, [r#"<span class="ansi-red">a</span>"#, r#"<span class="ansi-red">b</span>"#, "c"]);
    }
}
