//! A definition of any kind.

use prost_reflect::{DynamicMessage, ReflectMessage as _, Value as Wire};
use quorus_proto::v1;
use serde_json::Value;

use super::{Kind, SET_LABEL, stored_limit, workflow_yaml};
use crate::{DEFAULT_NAMESPACE, Diagnostic, ReadResource, render, value_to_yaml};

const METADATA: &str = "metadata";

/// A definition in which each field is valid.
#[derive(Clone, Debug)]
pub struct Definition {
    /// Its kind.
    pub kind: &'static Kind,
    /// Its name, namespace and labels. Changes to them are part of the definition.
    pub metadata: v1::Metadata,
    message: DynamicMessage,
}

impl Definition {
    /// The definition in a document. `None` if the document has mistakes.
    pub fn read(read: &ReadResource) -> Option<Self> {
        let message = read.message.clone().filter(|_| !read.diagnostics.iter().any(Diagnostic::is_error))?;
        Some(Self::new(Kind::named(&read.kind)?, message))
    }

    /// The definition in a message of the API.
    pub fn of<M: prost::Message + prost::Name>(message: &M) -> Self {
        Self::new(Kind::of::<M>(), render::dynamic(message))
    }

    /// The definition in a part of a commit. `None` if it has none of a kind that this version knows.
    pub fn of_any(any: &v1::AnyDefinition) -> Option<Self> {
        let any = render::dynamic(any);
        let message = any.fields().next()?.1.as_message()?;
        Some(Self::new(Kind::named(crate::kind_name(message.descriptor().name()))?, message.clone()))
    }

    /// The definition as a part of a commit.
    pub fn any(&self) -> v1::AnyDefinition {
        let mut any = render::dynamic(&v1::AnyDefinition::default());
        any.set_field_by_name(self.kind.noun, Wire::Message(self.message()));
        any.transcode_to().unwrap_or_default()
    }

    pub(super) fn new(kind: &'static Kind, message: DynamicMessage) -> Self {
        let metadata = message.get_field_by_name(METADATA).and_then(|metadata| metadata.as_message()?.transcode_to().ok());
        Self { kind, metadata: metadata.unwrap_or_default(), message }
    }

    pub(super) fn message(&self) -> DynamicMessage {
        let mut message = self.message.clone();
        message.set_field_by_name(METADATA, Wire::Message(render::dynamic(&self.metadata)));
        message
    }

    /// The namespace that the definition belongs to. `None` if it belongs to the whole cluster.
    pub fn namespace(&self) -> Option<String> {
        let named = &self.metadata.namespace;
        (!self.kind.is_shared).then(|| if named.is_empty() { DEFAULT_NAMESPACE } else { named }.to_owned())
    }

    /// The set that the definition belongs to.
    pub fn set(&self) -> Option<&str> {
        self.metadata.labels.get(SET_LABEL).map(String::as_str)
    }

    /// The definition as the cluster would store it.
    pub fn value(&self) -> Value {
        let mut message = self.message();
        if message.descriptor().name() == <v1::Limit as prost::Name>::NAME {
            message = render::dynamic(&stored_limit(message.transcode_to().unwrap_or_default()));
        }
        if let Some(template) = message.transcode_to::<v1::StepTemplate>().ok().filter(|_| self.kind.name == crate::TEMPLATE_KIND) {
            return crate::to_json_value(&crate::workflow::canonical::sorted(&template).unwrap_or(template));
        }
        render::object(&message)
    }

    /// Canonical YAML: equal definitions have equal texts.
    pub fn yaml(&self) -> String {
        if self.kind.is_workflow() {
            workflow_yaml(&self.message().transcode_to().unwrap_or_default())
        } else {
            value_to_yaml(&self.value())
        }
    }
}
