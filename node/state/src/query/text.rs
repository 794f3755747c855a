//! Writes filters as text that [`parse`](super::parse()) reads.

use std::fmt::{self, Write};

use quorus_engine::{
    RunStatus, Timestamp,
    filter::{label_name, quoted_unless, word},
};

use super::{Comparison, Condition, Pattern, RunFilter};
use crate::codec;

impl RunFilter {
    /// The conditions as text, with absolute times.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        for condition in &self.conditions {
            // Writing to a String can't fail.
            let _ = write!(text, "{}{condition}", if text.is_empty() { "" } else { " " });
        }
        text
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RunId { negated, any } => texts(f, "id", *negated, any),
            Self::Uid { negated, any } => {
                let uids: Vec<String> = any.iter().map(ToString::to_string).collect();
                write!(f, "uid{}{}", equals(*negated), uids.join(","))
            }
            Self::Workflow { negated, any } => texts(f, "workflow", *negated, any),
            Self::Parent { negated, any } => texts(f, "parent", *negated, any),
            Self::ErrorType { negated, any } => texts(f, "error", *negated, any),
            Self::Label { name, negated, any } | Self::SearchValue { name, negated, any } => {
                let field = format!("{}.{}", if matches!(self, Self::Label { .. }) { "label" } else { "search" }, label_name(name));
                if any.is_empty() { write!(f, "{}{field}", if *negated { "!" } else { "" }) } else { texts(f, &field, *negated, any) }
            }
            Self::Word(word) => f.write_str(&quoted_unless(word.text(), |c| c.is_alphanumeric() || matches!(c, '_' | '-'))),
            Self::Status { negated, any } => {
                let names: Vec<String> = any.iter().map(|status| status_name(*status)).collect();
                write!(f, "status{}{}", equals(*negated), names.join(","))
            }
            Self::Blocked(blocked) => write!(f, "blocked={blocked}"),
            Self::Late(late) => write!(f, "late={late}"),
            Self::Repaired(repaired) => write!(f, "repaired={repaired}"),
            Self::OverBudget(over) => write!(f, "over_budget={over}"),
            Self::Version(comparison, version) => write!(f, "version{comparison}{version}"),
            Self::DryRun(dry_run) => write!(f, "dry_run={dry_run}"),
            Self::Started(comparison, time) => write!(f, "started{comparison}{}", absolute(*time)),
            Self::Ended(comparison, time) => write!(f, "ended{comparison}{}", absolute(*time)),
        }
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Equal => "=",
            Self::NotEqual => "!=",
            Self::Less => "<",
            Self::LessOrEqual => "<=",
            Self::Greater => ">",
            Self::GreaterOrEqual => ">=",
        })
    }
}

/// The name of a status in filters: `running` for `RUN_STATUS_RUNNING`.
pub(super) fn status_name(status: RunStatus) -> String {
    let name = codec::run_status_to_proto(status).as_str_name();
    name.strip_prefix("RUN_STATUS_").unwrap_or(name).to_lowercase()
}

fn texts(f: &mut fmt::Formatter<'_>, field: &str, negated: bool, any: &[Pattern]) -> fmt::Result {
    let patterns: Vec<String> = any
        .iter()
        .map(|pattern| match pattern {
            Pattern::Exact(text) => word(text),
            Pattern::Prefix(text) => format!("{}*", word(text)),
        })
        .collect();
    write!(f, "{field}{}{}", equals(negated), patterns.join(","))
}

fn equals(negated: bool) -> &'static str {
    if negated { "!=" } else { "=" }
}

/// A time as `@` and milliseconds since 1970. This is exact, and can't be read as a date.
fn absolute(time: Timestamp) -> String {
    format!("@{}", time.0)
}
