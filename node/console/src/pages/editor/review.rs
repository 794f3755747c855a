//! Finds out what applying a text would change, and applies it.

use quorus_language::applying::{Applied, Definition, SET_LABEL, Stored};
use quorus_node_request::wire::errors;
use quorus_proto::v1;
use tonic::Status;

use super::kinds;
use crate::{answer::fingerprint, offer, params::Params, visitor::Visitor};

/// What applying one definition would change.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) definition: Definition,
    /// The cluster's definition as canonical YAML, with its version. `None` if the cluster has none.
    pub(super) before: Option<(String, u64)>,
    pub(super) after: String,
    pub(super) warnings: Vec<String>,
    /// Why the cluster would refuse the definition, or could not be asked.
    pub(super) refusal: Option<Status>,
}

impl Change {
    fn new(mut definition: Definition, stored: Option<Stored>) -> Self {
        // A definition that names no set remains in the set that it has on the cluster.
        if let Some(set) = stored.as_ref().and_then(|stored| stored.definition.set()) {
            definition.metadata.labels.entry(SET_LABEL.to_owned()).or_insert_with(|| set.to_owned());
        }
        let (before, after) = (stored.map(|stored| (stored.definition.yaml(), stored.version)), definition.yaml());
        Self { definition, before, after, warnings: Vec::new(), refusal: None }
    }

    pub(super) fn differs(&self) -> bool {
        self.before.as_ref().is_none_or(|(before, _)| *before != self.after)
    }
}

/// What applying a text would change.
#[derive(Debug, Default)]
pub(super) struct Review {
    /// In the order in which the definitions are applied.
    pub(super) changes: Vec<Change>,
    /// Why the visitor can't apply the text in the console.
    pub(super) why_not: Option<String>,
}

impl Review {
    /// Compares definitions with those of the cluster. If the visitor may apply them, the cluster also checks them.
    pub(super) async fn of(visitor: &Visitor, definitions: Vec<Definition>) -> Self {
        let mut review = Self::default();
        for definition in definitions {
            let place = Params::default().with("namespace", &definition.namespace().unwrap_or_default());
            let why_not = offer::why_not(visitor, &place, &format!("Apply{}", definition.kind.name)).await;
            let change = match kinds::stored(&visitor.api, &definition).await {
                Ok(stored) => Change::new(definition, stored),
                Err(status) => Change { refusal: Some(status), ..Change::new(definition, None) },
            };
            review.why_not = review.why_not.or(why_not);
            review.changes.push(change);
        }
        if review.why_not.is_none() && !review.is_refused() {
            review.judge(visitor).await;
        }
        review
    }

    fn definitions(&self) -> Vec<v1::AnyDefinition> {
        self.changes.iter().map(|change| change.definition.any()).collect()
    }

    /// Gets the refusals and warnings of the cluster.
    async fn judge(&mut self, visitor: &Visitor) {
        match kinds::plan(&visitor.api, self.definitions()).await {
            Ok(planned) => {
                for (change, planned) in self.changes.iter_mut().zip(planned) {
                    change.warnings = kinds::applied(change.definition.kind, &planned).warnings;
                    change.refusal = planned.refusal.map(|refusal| errors::status(refusal.code.into(), &refusal.reason, refusal.message));
                }
            }
            Err(status) => self.changes.iter_mut().take(1).for_each(|change| change.refusal = Some(status.clone())),
        }
    }

    pub(super) fn differing(&self) -> usize {
        self.changes.iter().filter(|change| change.differs()).count()
    }

    pub(super) fn is_refused(&self) -> bool {
        self.changes.iter().any(|change| change.refusal.is_some())
    }

    /// Identifies what the visitor has seen. Only that may be applied.
    pub(super) fn fingerprint(&self) -> String {
        let sides: Vec<_> = self.changes.iter().map(|change| (&change.before, &change.after)).collect();
        fingerprint(format!("{sides:?}").as_bytes())
    }

    /// Applies the definitions. If the cluster refuses them together, returns the review again with the reason.
    pub(super) async fn apply(self, visitor: &Visitor, reason: &str) -> Result<Outcome, (Self, Status)> {
        let done = match kinds::apply_all(&visitor.api, self.definitions(), reason).await {
            Ok(done) => done,
            Err(status) => return Err((self, status)),
        };
        let applied = |(change, done): (Change, v1::DefinitionChange)| {
            let applied = kinds::applied(change.definition.kind, &done);
            (change.definition, applied)
        };
        Ok(self.changes.into_iter().zip(done).map(applied).collect())
    }
}

/// What applying a text has changed.
pub(super) type Outcome = Vec<(Definition, Applied)>;

#[cfg(test)]
mod tests {
    use super::{super::check::check, *};

    fn definition(kind: &str, metadata: &str, spec: &str) -> Definition {
        check(&format!("api_version: quorus/v1\nkind: {kind}\nmetadata: {{{metadata}}}\nspec: {{{spec}}}\n"), "").definitions.remove(0)
    }

    #[test]
    fn a_definition_stays_in_its_set_and_its_spelling_is_no_change() {
        let stored = definition("Workflow", "name: a, labels: {quorus.dev/set: shop}", "timeout: 60m, steps: [{id: a, set: 1}]");
        let change = |spec| Change::new(definition("Workflow", "name: a", spec), Some(Stored { definition: stored.clone(), version: 3 }));
        assert!(!change("steps: [{set: 1, id: a}], timeout: 1h").differs());
        let other = change("steps: [{id: a, set: 2}]");
        assert!(other.differs() && other.after.contains("shop"), "{}", other.after);
    }
}
