//! Texts that a service parses: URLs and PromQL. Each value is escaped for the place where it
//! stands, so that it can't change the text around it.

mod promql;
mod url;

use serde_json::Value;

pub use self::url::{UrlFault, UrlPart, UrlValue, build_url, url_encoded};
use super::error::EvaluationError;
use super::expression::Scope;
use super::render::{SMUGGLED, as_text, evaluate, secret_name, spend};
use super::secret::secret_marker;
use super::template::{Piece, Template};
use crate::SECRET_MARKER;

/// The function of expressions that encodes a text for a URL.
const ENCODER: &str = "url.encode";

/// The language of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Syntax {
    Url,
    PromQl,
}

impl Template {
    /// Makes a text escape its values for this language. Secrets are inserted later, as they are.
    pub(crate) fn placed(self, syntax: Syntax) -> Self {
        if let Self::Text(pieces) = self { Self::Placed(syntax, pieces) } else { self }
    }
}

/// A piece of a text after its evaluation.
struct Rendered<'p> {
    text: String,
    /// The source of the expression. `None` for a literal.
    source: Option<&'p str>,
}

pub(super) fn render(syntax: Syntax, pieces: &[Piece], scope: &dyn Scope, budget: &mut usize) -> Result<Value, EvaluationError> {
    let mut left = *budget;
    let mut rendered = Vec::with_capacity(pieces.len());
    for piece in pieces {
        let (text, source) = match piece {
            Piece::Literal(text) => (text.clone(), None),
            Piece::Value(expression) => (as_text(evaluate(expression, scope)?), Some(expression.source())),
            Piece::Secret(name) => (secret_marker(&secret_name(name, scope)?), None),
        };
        spend(&mut left, text.len())?;
        rendered.push(Rendered { text, source });
    }
    let written = rendered.iter().filter(|piece| piece.source.is_none());
    let markers: usize = written.map(|piece| piece.text.matches(SECRET_MARKER).count()).sum();
    let text = match syntax {
        Syntax::Url => url_of(&rendered)?,
        Syntax::PromQl => promql::build(&rendered)?,
    };
    // Several values could form a reference to a secret together.
    if text.matches(SECRET_MARKER).count() > markers {
        return Err(EvaluationError::new("${...}", SMUGGLED));
    }
    spend(budget, text.len() + 2).map(|()| Value::String(text))
}

fn url_of(rendered: &[Rendered<'_>]) -> Result<String, EvaluationError> {
    // A secret at the beginning stands for a whole address, so the values after it are in the path or in the query.
    let assumed = match rendered.first().filter(|first| first.source.is_none() && first.text.starts_with(SECRET_MARKER)) {
        None => "",
        Some(_)
            if rendered.iter().find_map(|piece| piece.text.chars().find(|c| "?&".contains(*c) && piece.source.is_none())) == Some('&') =>
        {
            "https://host/?a="
        }
        Some(_) => "https://host/",
    };
    let parts: Vec<_> = std::iter::once(UrlPart::Written(assumed)).chain(rendered.iter().map(Rendered::url_part)).collect();
    let url = build_url(&parts).map_err(|fault| EvaluationError::new(rendered[fault.part - 1].source.unwrap_or_default(), fault.why))?;
    Ok(url[assumed.len()..].to_owned())
}

impl Rendered<'_> {
    /// The source of the expression shows whether the author has encoded the value, or wrote a parameter into it.
    fn url_part(&self) -> UrlPart<'_> {
        let Some(source) = self.source else { return UrlPart::Written(&self.text) };
        let has_escape = source.match_indices('%').any(|(at, _)| url::is_escape(&source[at..]));
        let is_quoted = |text: &str| source.match_indices(text).any(|(at, _)| source[..at].ends_with(['\'', '"']));
        let name = self.text.find('=').map(|end| &self.text[..=end]);
        UrlPart::Value(UrlValue {
            text: &self.text,
            is_encoded: has_escape || source.contains(ENCODER),
            adds_parameters: name.is_some_and(|name| name.contains(['?', '&']) && is_quoted(name)),
        })
    }
}

#[cfg(test)]
mod tests;
