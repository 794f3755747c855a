//! The format of a test's expectations.

use std::{collections::BTreeMap, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{self, MapAccess, Visitor, value::MapAccessDeserializer},
};
use serde_json::Value;
use serde_saphyr::Spanned;

use super::{
    file::{Delay, present},
    policies::Names,
};

/// The expected state of the run when nothing more can happen. Only the given fields are compared.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Expect {
    #[serde(default)]
    pub(crate) status: Option<Spanned<String>>,
    #[serde(default)]
    pub(crate) failure: Option<Spanned<ExpectFailure>>,
    /// The run's output. An object may have further members.
    #[serde(default, deserialize_with = "present_at")]
    pub(crate) output: Option<Spanned<Value>>,
    /// Expectations for steps, by the step's id or by the id of an instance.
    #[serde(default)]
    pub(crate) steps: BTreeMap<String, Spanned<ExpectStep>>,
    /// The steps whose attempts began, in order. A step occurs once for each attempt. Compensations
    /// are not included.
    #[serde(default)]
    pub(crate) attempts: Option<Spanned<Vec<Spanned<String>>>>,
    /// Steps that ended in this order. Other steps may have ended in between.
    #[serde(default)]
    pub(crate) order: Option<Spanned<Vec<Spanned<String>>>>,
    /// Exactly the steps that were compensated, in order.
    #[serde(default)]
    pub(crate) compensations: Option<Spanned<Vec<Spanned<String>>>>,
    /// The steps that the run waits for: they have not ended, and nothing is scheduled for them.
    #[serde(default)]
    pub(crate) waits_for: Option<Spanned<Vec<Spanned<String>>>>,
    /// Virtual time from the start to the end of the run.
    #[serde(default)]
    pub(crate) takes: Option<Spanned<Takes>>,
    /// Exactly the policies that denied the workflow, the start or a step.
    #[serde(default)]
    pub(crate) denied: Option<Spanned<Names>>,
    /// Exactly the policies that were violated without a denial, and without an exception.
    #[serde(default)]
    pub(crate) violated: Option<Spanned<Names>>,
}

impl Expect {
    /// True if something is expected that only a run can show.
    pub(crate) fn needs_a_run(&self) -> bool {
        let Self { status, failure, output, steps, attempts, order, compensations, waits_for, takes, denied: _, violated: _ } = self;
        let has_list = [attempts, order, compensations, waits_for].iter().any(|list| list.is_some());
        status.is_some() || failure.is_some() || output.is_some() || !steps.is_empty() || takes.is_some() || has_list
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ExpectFailure {
    #[serde(default, rename = "type")]
    pub(crate) kind: Option<String>,
    /// A part of the failure's message.
    #[serde(default)]
    pub(crate) message: Option<String>,
}

/// Expectations for a step. A string is a short form that only gives the status.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExpectStep {
    pub(crate) status: Option<String>,
    pub(crate) skip: Option<String>,
    pub(crate) attempts: Option<u32>,
    /// The queue of the step's last attempt.
    pub(crate) queue: Option<String>,
    pub(crate) output: Option<Value>,
    pub(crate) failure: Option<ExpectFailure>,
    /// The input of the step's attempts. It is only known until the step has ended.
    pub(crate) input: Option<Value>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Takes {
    #[serde(default)]
    pub(crate) at_least: Option<Delay>,
    #[serde(default)]
    pub(crate) at_most: Option<Delay>,
}

fn present_at<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Spanned<Value>>, D::Error> {
    Spanned::deserialize(deserializer).map(Some)
}

impl<'de> Deserialize<'de> for ExpectStep {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Fields {
            #[serde(default)]
            status: Option<String>,
            #[serde(default)]
            skip: Option<String>,
            #[serde(default)]
            attempts: Option<u32>,
            #[serde(default)]
            queue: Option<String>,
            #[serde(default, deserialize_with = "present")]
            output: Option<Value>,
            #[serde(default)]
            failure: Option<ExpectFailure>,
            #[serde(default, deserialize_with = "present")]
            input: Option<Value>,
        }
        struct ExpectStepVisitor;
        impl<'de> Visitor<'de> for ExpectStepVisitor {
            type Value = ExpectStep;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a status, or a mapping of status, skip, attempts, queue, output, failure and input")
            }
            fn visit_str<E: de::Error>(self, status: &str) -> Result<ExpectStep, E> {
                Ok(ExpectStep { status: Some(status.to_owned()), ..ExpectStep::default() })
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<ExpectStep, A::Error> {
                let Fields { status, skip, attempts, queue, output, failure, input } =
                    Fields::deserialize(MapAccessDeserializer::new(map))?;
                Ok(ExpectStep { status, skip, attempts, queue, output, failure, input })
            }
        }
        deserializer.deserialize_any(ExpectStepVisitor)
    }
}
