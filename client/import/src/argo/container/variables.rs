//! Does what Kubernetes does to a command and to the values of `env`: it replaces each `$(NAME)` by a variable, and `$$` by `$`.
//!
//! A variable from a Secret or a ConfigMap has a value only in the pod, so Kubernetes must still replace it there.

use std::collections::{BTreeMap, BTreeSet};

use quorus_language::TEXT_BYTES_MAX;

use crate::argo::{
    Refusal,
    document::At,
    scope::Scope,
    text::{Piece, Text},
};

/// The name of a variable that only the pod has stands between two of these.
const MARK: char = '\u{2}';
/// In a container with `envFrom`, each other `$(NAME)` may be a variable.
const COMMANDS: &str = "arch cat date env hostname id ls mktemp nproc pwd tty uname uuidgen whoami";
const HINT: &str = "let a shell read it, as `$NAME`";

/// The variables that a container has defined so far.
pub(in crate::argo) struct Variables {
    /// Each value still has its `{{...}}`.
    values: BTreeMap<String, String>,
    has_env_from: bool,
    /// How many bytes the values may still add to other texts.
    room: usize,
}

/// A text in which all variables are replaced, but for those that only the pod has.
#[derive(Default)]
pub(in crate::argo) struct Expanded(Text);

impl Variables {
    pub(super) fn new(container: &At<'_>) -> Self {
        Self { values: BTreeMap::new(), has_env_from: container.get("envFrom").is_some(), room: TEXT_BYTES_MAX }
    }

    /// Adds an element of `env`, and returns its value. `None` for one with `valueFrom`.
    pub(super) fn define(&mut self, variable: &At<'_>, scope: &Scope<'_>) -> Result<Option<Expanded>, Refusal> {
        let name = variable.name();
        if variable.get("valueFrom").is_some() {
            self.values.insert(name.clone(), format!("{MARK}{name}{MARK}"));
            return Ok(None);
        }
        variable.allow("name value");
        let at = variable.get("value");
        let source = at.as_ref().map(|at| self.replaced(at)).transpose()?.unwrap_or_default();
        let text = scope.text_of(&source, at.as_ref().unwrap_or(variable));
        self.values.insert(name, source);
        text.map(|text| Some(Expanded(text)))
    }

    pub(in crate::argo) fn expand(&mut self, at: &At<'_>, scope: &Scope<'_>) -> Result<Expanded, Refusal> {
        scope.text_of(&self.replaced(at)?, at).map(Expanded)
    }

    /// True if Kubernetes may find a variable with this name.
    pub(in crate::argo) fn may_have(&self, name: &str) -> bool {
        let is_key = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
        self.values.contains_key(name) || self.has_env_from && is_key && COMMANDS.split(' ').all(|command| command != name)
    }

    fn replaced(&mut self, at: &At<'_>) -> Result<String, Refusal> {
        let (source, mut text) = (at.text(), String::new());
        if source.contains(MARK) {
            return Err(at.refusal("this text has the character U+0002", "remove it"));
        }
        let (mut rest, last_bracket) = (source.as_str(), source.rfind(')').map_or(0, |position| source.len() - position));
        while let Some((before, after)) = rest.split_once('$') {
            text.push_str(before);
            let reference = after.strip_prefix('(').filter(|inner| inner.len() >= last_bracket && last_bracket > 0);
            let Some((name, behind)) = reference.and_then(|inner| inner.split_once(')')) else {
                text.push('$');
                rest = after.strip_prefix('$').unwrap_or(after);
                continue;
            };
            rest = behind;
            if let Some(value) = self.values.get(name) {
                let too_large = || at.refusal(format!("with their variables, these texts have more than {TEXT_BYTES_MAX} bytes"), HINT);
                self.room = self.room.checked_sub(value.len()).ok_or_else(too_large)?;
                text.push_str(value);
            } else if self.may_have(name) {
                text.push_str(&format!("{MARK}{name}{MARK}"));
            } else {
                text.push_str(&format!("$({name})"));
            }
        }
        Ok(text + rest)
    }
}

impl Expanded {
    /// The variables in it that only the pod has.
    pub(in crate::argo) fn names(&self) -> BTreeSet<String> {
        self.literals().flat_map(|text| text.split(MARK).skip(1).step_by(2)).map(str::to_owned).collect()
    }

    /// True if `$(NAME)` stands in it as a text, after a `$$`.
    pub(in crate::argo) fn spells(&self, name: &str) -> bool {
        self.literals().any(|text| text.contains(&format!("$({name})")))
    }

    pub(in crate::argo) fn is_computed(&self) -> bool {
        self.0.is_computed()
    }

    /// The text for a step, in which only the variables of its `expand` are replaced.
    pub(in crate::argo) fn for_step(&self) -> Text {
        self.written("$")
    }

    /// The text for a profile, which Kubernetes expands again.
    pub(super) fn for_profile(&self) -> Text {
        self.written("$$")
    }

    fn literals(&self) -> impl Iterator<Item = &str> {
        self.0.0.iter().filter_map(|piece| if let Piece::Literal(text) = piece { Some(text.as_str()) } else { None })
    }

    fn written(&self, dollar: &str) -> Text {
        let part = |(position, part): (usize, &str)| if position % 2 == 0 { part.replace('$', dollar) } else { format!("$({part})") };
        let piece = |piece: &Piece| match piece {
            Piece::Literal(text) => Piece::Literal(text.split(MARK).enumerate().map(part).collect()),
            other => other.clone(),
        };
        Text(self.0.0.iter().map(piece).collect())
    }
}

/// The refusal of a variable that only the pod has, in a text that a shell has to put together.
pub(in crate::argo) fn only_in_pod(at: &At<'_>, name: &str) -> Refusal {
    at.refusal(format!("`$({name})` has a value only in the pod"), HINT)
}

/// The names of each `$(NAME)` in a text.
pub(in crate::argo) fn referenced(text: &str) -> impl Iterator<Item = &str> {
    text.split("$(").skip(1).filter_map(|rest| rest.split_once(')')).map(|(name, _)| name)
}
