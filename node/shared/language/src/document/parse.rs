//! Parses YAML 1.2, and therefore JSON, to [`Node`]s.
//!
//! It uses the events of the YAML parser instead of serde, because serde stops at the first error
//! and does not tell how a scalar was quoted. The text is not trusted. Its size, its depth and the
//! size of its expanded aliases are limited before anything is built, so code that goes through a
//! document may be recursive.

use std::collections::{BTreeMap, BTreeSet};

use granit_parser::{Event, Parser, ScalarStyle};

use crate::{
    diagnostics::{finding::Finding, span::Span},
    document::{
        node::{Entry, Key, Layout, Literal, Node, Scalar, Value},
        parse::layout::layout,
    },
    scale::{self, OR_RAISE},
};

pub(crate) use layout::locate;

mod layout;
mod syntax;
mod tags;
mod typography;

/// Maximum size of a text in bytes: enough for 10,000 steps of 100 bytes each.
pub const TEXT_BYTES_MAX: usize = 1024 * 1024;
/// Maximum depth of nested values. Steps nest at most 16 deep, and each level takes a few levels of
/// the text.
pub(crate) const DEPTH_MAX: usize = 64;
/// Maximum number of values and keys, with aliases expanded. A text without aliases can't contain
/// more than half a million.
const NODES_MAX: usize = 500_000;
/// Maximum length of the keys and values that aliases repeat, in bytes.
const REPEATED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Maximum length of the keys, counted for each value below them. The path of each value is kept for messages.
pub(crate) const PATH_BYTES_MAX: usize = 64 * 1024 * 1024;

/// One document of a text.
#[derive(Debug)]
pub(crate) struct Document {
    pub(crate) root: Node,
    pub(crate) findings: Vec<Finding>,
}

/// Parses all documents of a text, without empty ones. A syntax error ends the last document, whose
/// root is then [`Value::Broken`].
pub(crate) fn parse(text: &str) -> Vec<Document> {
    if text.len() > TEXT_BYTES_MAX {
        let message = format!("the text has {} bytes; a definition has at most {TEXT_BYTES_MAX}", text.len());
        return vec![broken(Finding::error("too-large", "", Span::default(), message).hint("split it into several workflows"))];
    }
    parse_any_size(text)
}

/// The same for a text whose size the caller has limited. The limits of values and keys grow with that size.
pub(crate) fn parse_any_size(text: &str) -> Vec<Document> {
    let mut documents = Vec::new();
    let options = granit_parser::options! {
        emit_comments: false,
        emit_unresolved_aliases: true,
        flow_nesting_limit: DEPTH_MAX,
        block_nesting_limit: DEPTH_MAX,
    };
    let mut composer = Composer {
        text,
        events: Parser::new_from_str_with_options(text, options),
        anchors: BTreeMap::new(),
        shares: text.len().div_ceil(TEXT_BYTES_MAX).max(1),
        nodes: 0,
        repeated_bytes: 0,
        path_bytes: 0,
        findings: Vec::new(),
    };
    loop {
        match composer.document() {
            Ok(Some(root)) => documents.push(Document { root, findings: std::mem::take(&mut composer.findings) }),
            Ok(None) => break,
            Err(stop) => {
                let mut document = broken(*stop);
                document.findings.append(&mut composer.findings);
                documents.push(document);
                break;
            }
        }
    }
    typography::explain_spaces(text, &mut documents);
    documents
}

/// The comments of a text, up to its first syntax error.
pub(crate) fn comments(text: &str) -> Vec<Span> {
    let options = granit_parser::options! {
        emit_comments: true,
        max_buffered_comment_events: text.len(),
        emit_unresolved_aliases: true,
        flow_nesting_limit: DEPTH_MAX,
        block_nesting_limit: DEPTH_MAX,
    };
    let events = Parser::new_from_str_with_options(text, options).map_while(Result::ok);
    events.filter(|(event, _)| matches!(event, Event::Comment { .. })).map(|(_, span)| byte_span(&span)).collect()
}

fn broken(finding: Finding) -> Document {
    Document { root: Node { span: Span::default(), value: Value::Broken }, findings: vec![finding] }
}

/// An error after which the text can't be read further.
type Stop = Box<Finding>;
type ParserOf<'a> = Parser<'a, granit_parser::StrInput<'a>>;

/// The value of an anchor, which its aliases repeat, and how deep it is.
#[derive(Clone)]
struct Anchored {
    node: Node,
    height: usize,
}

struct Composer<'a> {
    text: &'a str,
    events: ParserOf<'a>,
    anchors: BTreeMap<usize, Anchored>,
    /// The size of the text in units of [`TEXT_BYTES_MAX`]. Each unit adds a part of the limits of values and keys, enough for usual texts.
    shares: usize,
    nodes: usize,
    /// How much text aliases have repeated so far.
    repeated_bytes: usize,
    path_bytes: usize,
    findings: Vec<Finding>,
}

impl<'a> Composer<'a> {
    fn next(&mut self) -> Result<(Event<'a>, Span), Stop> {
        match self.events.next() {
            Some(Ok((event, span))) => Ok((event, byte_span(&span))),
            Some(Err(error)) => Err(Box::new(syntax::finding(self.text, &error))),
            None => Err(Box::new(Finding::error("syntax", "", Span::new(self.text.len(), self.text.len()), "the text ends too early"))),
        }
    }

    /// The root of the next document that is not empty.
    fn document(&mut self) -> Result<Option<Node>, Stop> {
        loop {
            match self.next()? {
                (Event::StreamEnd { .. }, _) => return Ok(None),
                (Event::DocumentStart { .. }, _) => {
                    self.anchors.clear();
                    let (event, span) = self.next()?;
                    let (root, _) = self.node(event, span, 1)?;
                    self.path_bytes += root.path_bytes(0);
                    let max = scale::limit(PATH_BYTES_MAX).max(self.shares * (PATH_BYTES_MAX / 4));
                    if self.path_bytes > max {
                        let message = format!("the keys have more than {max} bytes, counted for each value below them");
                        return Err(Box::new(Finding::error("too-large", "", span, message).hint(format!("use shorter keys, {OR_RAISE}"))));
                    }
                    if !root.is_null() {
                        return Ok(Some(root));
                    }
                }
                _ => {}
            }
        }
    }

    /// Builds the node that starts with `event`. Also returns its height.
    fn node(&mut self, event: Event<'a>, span: Span, depth: usize) -> Result<(Node, usize), Stop> {
        self.spend(1, depth, span)?;
        let (node, height, anchor) = match event {
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let kind = self.scalar_kind(&text, style, tag.as_deref(), span);
                let layout = layout(self.text, span, &text, style);
                let scalar = Scalar { text: text.into_owned(), kind, layout };
                if style.is_plain() {
                    self.findings.extend(typography::odd_quotes(&scalar, span));
                }
                (Node { span, value: Value::Scalar(scalar) }, 1, anchor)
            }
            Event::SequenceStart { anchor_id: anchor, tag, .. } => {
                self.collection_tag(tag.as_deref(), "seq", span);
                let (node, height) = self.list(span, depth)?;
                (node, height, anchor)
            }
            Event::MappingStart { anchor_id: anchor, tag, .. } => {
                self.collection_tag(tag.as_deref(), "map", span);
                let (node, height) = self.map(span, depth)?;
                (node, height, anchor)
            }
            Event::Alias { anchor_id, .. } => return self.alias(anchor_id, span, depth),
            Event::UnresolvedAlias { name, .. } => {
                self.findings.push(
                    Finding::error("unknown-anchor", "", span, format!("no anchor `&{name}` stands before this alias"))
                        .hint("quote a text that starts with `*`"),
                );
                return Ok((Node { span, value: Value::Broken }, 1));
            }
            // No other event can occur where a value is expected.
            _ => return Ok((Node { span, value: Value::Broken }, 1)),
        };
        if anchor != 0 {
            // The copy for the anchor counts towards the limit, too. Otherwise nested anchors could
            // multiply the size of a text by its depth.
            self.spend(node.size(), depth, span)?;
            self.anchors.insert(anchor, Anchored { node: node.clone(), height });
        }
        Ok((node, height))
    }

    fn alias(&mut self, id: usize, span: Span, depth: usize) -> Result<(Node, usize), Stop> {
        let Some(Anchored { mut node, height }) = self.anchors.get(&id).cloned() else {
            self.findings.push(Finding::error("unknown-anchor", "", span, "this alias stands inside what it refers to"));
            return Ok((Node { span, value: Value::Broken }, 1));
        };
        self.spend(node.size(), depth + height, span)?;
        self.repeated_bytes += node.text_bytes();
        if self.repeated_bytes > REPEATED_BYTES_MAX {
            let message = format!("aliases repeat more than {REPEATED_BYTES_MAX} bytes");
            return Err(Box::new(Finding::error("too-large", "", span, message).hint("use fewer aliases of long texts")));
        }
        // Mistakes of the value as a whole are shown at the alias, and those inside of it where
        // they are written.
        node.span = span;
        if let Value::Scalar(scalar) = &mut node.value {
            scalar.layout = Layout::Altered;
        }
        Ok((node, height))
    }

    fn list(&mut self, start: Span, depth: usize) -> Result<(Node, usize), Stop> {
        let (mut items, mut height) = (Vec::new(), 0);
        loop {
            let (event, span) = self.next()?;
            if matches!(event, Event::SequenceEnd { .. }) {
                let end = end_of(span, items.last().map(|item: &Node| item.span.end), start);
                return Ok((Node { span: Span::new(start.start, end), value: Value::List(items) }, height + 1));
            }
            let (item, item_height) = self.node(event, span, depth + 1)?;
            height = height.max(item_height);
            items.push(item);
        }
    }

    fn map(&mut self, start: Span, depth: usize) -> Result<(Node, usize), Stop> {
        let (mut entries, mut height) = (Vec::<Entry>::new(), 0);
        let mut merges = Vec::new();
        loop {
            let (event, span) = self.next()?;
            if matches!(event, Event::MappingEnd { .. }) {
                let end = end_of(span, entries.last().map(|entry| entry.value.span.end), start);
                self.merge(&mut entries, merges)?;
                let first = entries.first().map_or(start.start, |entry| entry.key.span.start.min(start.start));
                return Ok((Node { span: Span::new(first, end), value: Value::Map(entries) }, height + 1));
            }
            let plain_merge = matches!(&event, Event::Scalar { value, style: ScalarStyle::Plain { .. }, .. } if value == "<<");
            let (key, _) = self.node(event, span, depth + 1)?;
            let (event, span) = self.next()?;
            let (mut value, value_height) = self.node(event, span, depth + 1)?;
            height = height.max(value_height);
            if value.is_null() && self.text.get(value.span.range()).is_none_or(|text| text.trim().is_empty()) {
                // No value was written, so only the key can be underlined.
                value.span = key.span;
            }
            if plain_merge {
                merges.push(value);
            } else if let Some(key) = self.key(key) {
                entries.push(Entry { key, value });
            }
        }
    }

    fn key(&mut self, node: Node) -> Option<Key> {
        match node.value {
            Value::Scalar(scalar) if scalar.kind != Literal::Null => {
                // In a quoted key, an unusual space is probably intended.
                if scalar.layout == Layout::Verbatim(node.span.start) {
                    self.findings.extend(typography::odd_space(&scalar.text, node.span.start).map(Finding::warning));
                }
                return Some(Key { text: scalar.text, span: node.span });
            }
            Value::Broken => {}
            _ => {
                let found = node.describe();
                self.findings.push(Finding::error("bad-key", "", node.span, format!("a key must be text, this is {found}")));
            }
        }
        None
    }

    /// Adds the entries that `<<` refers to. The mapping's own entries take precedence.
    fn merge(&mut self, entries: &mut Vec<Entry>, merges: Vec<Node>) -> Result<(), Stop> {
        if merges.is_empty() {
            return Ok(());
        }
        let mut known: BTreeSet<String> = entries.iter().map(|entry| entry.key.text.clone()).collect();
        for merge in merges {
            let span = merge.span;
            let sources = match merge.value {
                Value::List(items) => items,
                value => vec![Node { span, value }],
            };
            for source in sources {
                let Value::Map(merged) = source.value else {
                    self.findings.push(Finding::error("bad-key", "", span, "`<<` takes a mapping, or a list of mappings"));
                    continue;
                };
                for entry in merged {
                    if known.insert(entry.key.text.clone()) {
                        self.spend(entry.value.size(), 0, span)?;
                        entries.push(entry);
                    }
                }
            }
        }
        Ok(())
    }

    fn spend(&mut self, nodes: usize, depth: usize, span: Span) -> Result<(), Stop> {
        self.nodes = self.nodes.saturating_add(nodes);
        let max = NODES_MAX.max(self.shares * (NODES_MAX / 2));
        if self.nodes > max {
            let message = format!("the text expands to more than {max} values");
            return Err(Box::new(Finding::error("too-large", "", span, message).hint("use fewer aliases")));
        }
        if depth > DEPTH_MAX {
            return Err(Box::new(Finding::error("too-deep", "", span, format!("values nest at most {DEPTH_MAX} deep"))));
        }
        Ok(())
    }
}

/// A collection in block style has no closing mark, so it ends with its last value.
fn end_of(end_event: Span, last: Option<usize>, start: Span) -> usize {
    if end_event.end > end_event.start { end_event.end } else { last.unwrap_or(start.end) }
}

fn byte_span(span: &granit_parser::Span) -> Span {
    // The parser always knows the bytes, because it reads a `&str`.
    span.byte_range().map_or(Span::default(), |range| Span::new(range.start, range.end))
}
