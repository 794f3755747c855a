//! Leads the problems of an expanded workflow back to the places where people have written its parts.

use std::collections::{BTreeMap, BTreeSet};

use quorus_engine::{Problem, TEMPLATE_SEPARATOR};

use super::expand::{UNKNOWN_TEMPLATE, Use};
use crate::{SHIPPED_NAMESPACE, SourceMap, workflow::check::covers};

/// Where the parts of an expanded workflow come from.
#[derive(Debug, Default)]
pub(crate) struct Origins {
    /// For the path of each field that comes from defaults, its path in these.
    pub(crate) inherited: BTreeMap<String, String>,
    /// The uses of templates, by the path of their step.
    pub(crate) uses: BTreeMap<String, Use>,
}

/// A problem at the place where its cause is written.
#[derive(Debug)]
pub(crate) struct Traced {
    pub(crate) problem: Problem,
    /// Set if that place is in a template.
    pub(crate) within: Option<Within>,
    /// The name of the template, if the problem is that there is none.
    pub(crate) unknown: Option<String>,
    /// True if that name is nearly that of a known template.
    pub(crate) is_misspelt: bool,
}

/// The template that has a problem, and the step of the workflow that leads to it.
#[derive(Debug)]
pub(crate) struct Within {
    /// The key in `spec.templates`.
    pub(crate) template: String,
    /// The path and the id of the step.
    pub(crate) step: (String, String),
}

impl Traced {
    /// True if an unknown template has a name that a cluster may have: none has its own in the shipped namespace.
    pub(crate) fn may_be_elsewhere(&self) -> bool {
        self.unknown.as_ref().is_some_and(|name| name.split_once('/').is_none_or(|(namespace, _)| namespace != SHIPPED_NAMESPACE))
    }

    /// The problem for those who have no text to point at.
    pub(crate) fn told(self) -> Problem {
        let Some(Within { template, step: (_, id) }) = self.within else { return self.problem };
        Problem { message: format!("{} (in template `{template}`, used by step `{id}`)", self.problem.message), ..self.problem }
    }
}

impl Origins {
    /// Moves problems to the defaults and the templates that they come from, where each is reported once.
    pub(crate) fn trace(&self, problems: Vec<Problem>) -> Vec<Traced> {
        let mut seen = BTreeSet::new();
        let traced = |mut problem: Problem| {
            let inherited = self.default_of(&problem.path);
            // A default need not have an effect in each step.
            if inherited.is_some() && matches!(problem.code, "useless-timeout" | "no-effect") {
                return None;
            }
            let step = problem.path.strip_suffix(".use.name").filter(|_| problem.code == UNKNOWN_TEMPLATE);
            let unknown = step.and_then(|step| self.uses.get(step)).map(|found| found.template.clone());
            let is_misspelt = step.is_some() && problem.hint.is_some();
            if step.is_some() && !is_misspelt {
                problem.hint =
                    Some("define it in `spec.templates`, or as a `Template`; `quorus templates list` shows those that you may use".into());
            }
            let is_copy = inherited.is_some();
            problem.path = inherited.unwrap_or(problem.path);
            let within = self.in_template(&mut problem);
            // Nobody can repair a shipped template, and older workflows have copies of older ones.
            let is_shipped =
                within.as_ref().is_some_and(|within| within.template.split_once('/').is_some_and(|(of, _)| of == SHIPPED_NAMESPACE));
            if is_shipped && matches!(problem.code, "hidden-failure" | "unchecked-format") {
                return None;
            }
            let key = (problem.path.clone(), problem.code, problem.offset, within.as_ref().map(|_| problem.message.clone()));
            (!(is_copy || within.is_some()) || seen.insert(key)).then_some(Traced { problem, within, unknown, is_misspelt })
        };
        problems.into_iter().filter_map(traced).collect()
    }

    /// Reports each `allow_private: false` that the defaults overrule. Only the text shows it: in the message, `false` is
    /// the same as nothing.
    pub(crate) fn overruled(&self, written: &SourceMap) -> Vec<Problem> {
        let allowed = self.inherited.iter().filter(|(_, origin)| *origin == "spec.defaults.allow_private");
        let problem = |(path, _): (&String, _)| {
            Problem::error(path, "overruled", "`defaults` allows private addresses, and a step can't turn that off")
                .with_hint("remove `allow_private` from `defaults`, and write it at the steps that need it")
        };
        allowed.filter(|(path, _)| written.key(path).is_some()).map(problem).collect()
    }

    fn default_of(&self, path: &str) -> Option<String> {
        prefixes(path).find_map(|prefix| Some(format!("{}{}", self.inherited.get(prefix)?, &path[prefix.len()..])))
    }

    /// Gives a problem in the steps or the output of a template the path that it has there.
    fn in_template(&self, problem: &mut Problem) -> Option<Within> {
        let step = |(path, found): (&str, &Use)| (path.to_owned(), found.id.clone());
        if let Some(rest) = problem.path.strip_prefix("spec.templates.") {
            let (path, found) =
                self.uses.iter().filter(|(_, found)| covers(&found.template, rest)).max_by_key(|(_, found)| found.template.len())?;
            let outermost = prefixes(path).find_map(|prefix| Some((prefix, self.uses.get(prefix)?)))?;
            return Some(Within { template: found.template.clone(), step: step(outermost) });
        }
        let path = problem.path.clone();
        let around = prefixes(&path).filter(|prefix| path[prefix.len()..].starts_with(".group."));
        let around: Vec<_> = around.filter_map(|prefix| Some((prefix, self.uses.get(prefix)?))).collect();
        let (prefix, innermost) = around.last()?;
        let written = format!("spec.templates.{}", innermost.template);
        problem.path = format!("{written}{}", &path[prefix.len() + ".group".len()..]);
        let local =
            |text: &str| text.replace(&format!("{}{TEMPLATE_SEPARATOR}", innermost.id), "").replace(&format!("{prefix}.group."), "");
        problem.message = local(&problem.message);
        problem.hint.iter_mut().for_each(|hint| hint.text = local(&hint.text));
        Some(Within { template: innermost.template.clone(), step: step(*around.first()?) })
    }
}

/// The paths of all parts around a part, the outermost first, and its own.
pub(crate) fn prefixes(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices(['.', '[']).map(|(end, _)| &path[..end]).chain([path])
}
