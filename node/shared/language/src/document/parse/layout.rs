//! Determines how the text of a scalar is laid out in the source, and converts positions in the
//! text to positions in the source.

use granit_parser::ScalarStyle;

use crate::{
    diagnostics::span::Span,
    document::node::{Layout, Scalar},
};

pub(crate) fn layout(source: &str, span: Span, text: &str, style: ScalarStyle) -> Layout {
    let quote = match style {
        ScalarStyle::Plain { .. } => 0,
        ScalarStyle::SingleQuoted { .. } | ScalarStyle::DoubleQuoted { .. } => 1,
        ScalarStyle::Literal { .. } => return Layout::Block,
        _ => return Layout::Altered,
    };
    let start = span.start + quote;
    match source.get(start..) {
        Some(rest) if rest.starts_with(text) => Layout::Verbatim(start),
        _ => Layout::Altered,
    }
}

/// Converts a byte offset in the scalar's text to one in `source`. `None` if the layout does not
/// allow it.
pub(crate) fn locate(source: &str, span: Span, scalar: &Scalar, offset: usize) -> Option<usize> {
    match scalar.layout {
        Layout::Verbatim(start) => (offset <= scalar.text.len()).then_some(start + offset),
        Layout::Altered => None,
        Layout::Block => {
            let before = scalar.text.get(..offset)?;
            let (line, column) = (before.matches('\n').count(), offset - before.rfind('\n').map_or(0, |at| at + 1));
            let text_line = scalar.text.lines().nth(line)?;
            // The span of a block contains only its content, not the `|` before it.
            let mut start = span.start;
            for (number, source_line) in source.get(span.range())?.split_inclusive('\n').enumerate() {
                if number == line {
                    let indent = source_line.find(text_line)?;
                    return Some(start + indent + column);
                }
                start += source_line.len();
            }
            None
        }
    }
}
