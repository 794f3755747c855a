//! Plans the `errors` of a task.

use crate::ErrorRuleDefinition;
use crate::expr::{Expression, Reading};
use crate::plan::check_names::word;
use crate::plan::expressions::{Compiler, ExpressionPosition};

/// Maximum number of rules of one step, with those of the defaults.
const RULES_MAX: usize = 32;

/// A rule of `errors`.
#[derive(Debug)]
pub(crate) struct ErrorRule {
    pub(crate) condition: Expression,
    pub(crate) failure_type: Option<String>,
    pub(crate) retryable: Option<bool>,
}

impl Compiler<'_> {
    pub(in crate::plan) fn error_rules(&mut self, at: &ExpressionPosition, rules: &[ErrorRuleDefinition]) -> Vec<ErrorRule> {
        if rules.len() > RULES_MAX {
            let message = format!("with those of the defaults, the step has {} rules, more than {RULES_MAX}", rules.len());
            self.error(format!("{}.errors", at.path), "too-large", message, "combine conditions with `||`");
            return Vec::new();
        }
        let reading = Reading { template: at.reading.template, ..Reading::default() };
        let at = |index| ExpressionPosition { path: format!("{}.errors[{index}]", at.path), reading, ..at.clone() };
        rules.iter().enumerate().filter_map(|(index, rule)| self.error_rule(&at(index), rule)).collect()
    }

    fn error_rule(&mut self, at: &ExpressionPosition, rule: &ErrorRuleDefinition) -> Option<ErrorRule> {
        let failure_type = Some(rule.failure_type.clone()).filter(|name| !name.is_empty());
        let path = format!("{}.type", at.path);
        match &failure_type {
            Some(name) if name.starts_with("Quorus") => {
                self.error(path, "invalid-error-type", "types that begin with `Quorus` are reserved", "choose another name");
            }
            Some(name) => word(&path, "the type of a failure", name, "invalid-error-type", &mut self.problems),
            None if rule.retryable.is_none() => {
                self.error(at.path.clone(), "missing-field", "the rule changes nothing", "give it `type`, `retryable`, or both");
            }
            None => {}
        }
        if rule.condition.is_empty() {
            self.error(at.path.clone(), "missing-field", "the rule has no `if`", "for example `if: error.details.status == 409`");
            return None;
        }
        let condition = self.expression_over(at, ".if", &rule.condition, &[("error", Some(&["details", "message", "type"]))])?;
        Some(ErrorRule { condition, failure_type, retryable: rule.retryable })
    }
}
