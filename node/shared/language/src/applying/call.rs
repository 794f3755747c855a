//! The requests and answers for definitions of all kinds.
//!
//! The API has the same shape for each kind `K`, and a test keeps it so:
//! - `ApplyK` has the definition in a field of the type `K`. `DeleteK` has a `name`.
//! - A method `List...` returns messages with a field of the type `K`. It selects by `name`, unless there is a `GetK`.
//! - Where they apply, fields are called `namespace`, `principal`, `version`, `changed` and `warnings`.

use std::borrow::Cow;

use prost_reflect::{DynamicMessage, FieldDescriptor, MessageDescriptor, MethodDescriptor, ReflectMessage as _, Value as Wire};
use quorus_proto::v1;
use serde_json::Value;

use super::{Definition, Kind};
use crate::{
    json::{DynamicCodec, methods},
    render,
};

/// Size of a page. Nodes return no larger ones.
const PAGE: u32 = 1000;
/// The warnings about a workflow that depend on the state of the cluster. The reader has shown the others, at their places in the text.
const OF_CLUSTER: [&str; 7] =
    ["limit-namespaces", "unknown-limit", "still-used", "nobody-can-approve", "starts-itself-indirectly", "reserved-label", "policy"];

/// A request, with what is needed to send it.
#[derive(Debug)]
pub struct Call {
    /// The gRPC path of the method.
    pub path: String,
    /// The request.
    pub request: DynamicMessage,
    /// Encodes the request, and decodes the answer.
    pub codec: DynamicCodec,
}

/// A definition that the cluster has.
#[derive(Debug)]
pub struct Stored {
    /// The definition.
    pub definition: Definition,
    /// 0 for kinds without versions.
    pub version: u64,
}

/// The answer of the cluster to a definition.
#[derive(Debug, Default)]
pub struct Applied {
    /// False if the cluster had the same definition.
    pub changed: bool,
    /// 0 for kinds without versions.
    pub version: u64,
    /// Warnings that only the cluster can give.
    pub warnings: Vec<String>,
    /// The whole answer.
    pub value: Value,
}

impl Call {
    fn of(method: &MethodDescriptor) -> Self {
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        Self { path, request: DynamicMessage::new(method.input()), codec: DynamicCodec { response: method.output() } }
    }

    /// Sets a field, if the request has it.
    fn with(mut self, field: &str, value: Wire) -> Self {
        if let Some(field) = self.request.descriptor().get_field_by_name(field) {
            self.request.set_field(&field, value);
        }
        self
    }

    fn about(self, namespace: &str, name: &str) -> Self {
        self.with("namespace", Wire::String(namespace.to_owned())).with("name", Wire::String(name.to_owned()))
    }

    /// Says who asks, if the request has a field for that.
    #[must_use]
    pub fn by(self, principal: Option<&v1::Principal>) -> Self {
        principal.into_iter().fold(self, |call, principal| call.with("principal", Wire::Message(render::dynamic(principal))))
    }
}

impl Kind {
    /// Asks for one definition. `version` is that of a workflow, or 0 for the latest.
    pub fn get(&self, namespace: &str, name: &str, version: u64) -> Call {
        Call::of(&self.method("Get").unwrap_or_else(|| self.list_method())).about(namespace, name).with("version", Wire::U64(version))
    }

    /// Asks for the page of definitions that follows the answer `after`, or for the first one. `None` after the last page.
    pub fn list(&self, namespace: &str, after: Option<&DynamicMessage>) -> Option<Call> {
        let call = Call::of(&self.list_method()).about(namespace, "").with("page_size", Wire::U32(PAGE));
        let Some(page) = after else { return Some(call) };
        let token = page.get_field_by_name("next_page_token").filter(|token| token.as_str() != Some(""))?;
        Some(call.with("page_token", token.into_owned()))
    }

    /// Asks to delete a definition.
    pub fn delete(&self, namespace: &str, name: &str) -> Call {
        Call::of(&present(self.method("Delete"))).about(namespace, name)
    }

    /// The definitions in the answer to [`Kind::get`] or [`Kind::list`].
    pub fn stored(&'static self, answer: &DynamicMessage) -> Vec<Stored> {
        let stored = |entry: &Wire| {
            let entry = entry.as_message()?;
            let field = self.field_in(&entry.descriptor()).filter(|field| entry.has_field(field))?;
            let version = entry.get_field_by_name("version").and_then(|version| version.as_u64()).unwrap_or(0);
            Some(Stored { definition: Definition::new(self, entry.get_field(&field).as_message()?.clone()), version })
        };
        answer.fields().flat_map(|(_, value)| value.as_list().unwrap_or(std::slice::from_ref(value))).filter_map(stored).collect()
    }

    /// Reads the answer to [`Definition::apply`].
    pub fn applied(&'static self, answer: &DynamicMessage) -> Applied {
        let warning = |warning: &Wire| match warning.as_message() {
            Some(problem) => self.warning(&problem.transcode_to().ok()?),
            None => warning.as_str().map(str::to_owned),
        };
        let warnings = answer.get_field_by_name("warnings").unwrap_or(Cow::Owned(Wire::List(Vec::new())));
        Applied {
            changed: answer.get_field_by_name("changed").and_then(|changed| changed.as_bool()).unwrap_or(false),
            version: self.stored(answer).first().filter(|_| self.is_workflow()).map_or(0, |stored| stored.version),
            warnings: warnings.as_list().unwrap_or_default().iter().filter_map(warning).collect(),
            value: render::object(answer),
        }
    }

    /// A warning of the cluster as a text. `None` if the reader of the definition has shown it already.
    pub fn warning(&self, problem: &v1::Problem) -> Option<String> {
        let v1::Problem { code, message, hint, .. } = problem;
        let is_new = !self.is_workflow() || OF_CLUSTER.contains(&code.as_str());
        is_new.then(|| if hint.is_empty() { message.clone() } else { format!("{message}; {hint}") })
    }

    /// The answer that the kind's own method would have given for a change of a commit. `stored` is the answer to [`Kind::get`].
    pub fn answer_of(&self, change: &v1::DefinitionChange, revision: u64, stored: Option<&DynamicMessage>) -> Value {
        let mut answer = DynamicMessage::new(present(self.method("Apply")).output());
        let problem = |warning: &v1::Problem| Wire::Message(render::dynamic(warning));
        let own = [
            ("changed", Wire::Bool(change.effect() != v1::DefinitionEffect::Unchanged)),
            ("revision", Wire::U64(revision)),
            // The answer about access rules has texts.
            ("warnings", Wire::List(change.warnings.iter().map(|warning| Wire::String(warning.message.clone())).collect())),
            ("warnings", Wire::List(change.warnings.iter().map(problem).collect())),
            (self.noun, stored.and_then(|stored| stored.get_field_by_name(self.noun)).map_or(Wire::Bool(false), Cow::into_owned)),
        ];
        for (field, value) in own {
            // The answers of the kinds have different ones of these fields.
            answer.try_set_field_by_name(field, value).ok();
        }
        render::object(&answer)
    }

    /// The full name of the kind's method with this verb, such as `quorus.v1.LimitService/ApplyLimit` for `Apply`.
    pub fn method_name(&self, verb: &str) -> String {
        let method = if verb == "List" { self.list_method() } else { present(self.method(verb)) };
        format!("{}/{}", method.parent_service().full_name(), method.name())
    }

    fn method(&self, verb: &str) -> Option<MethodDescriptor> {
        methods().find(|method| method.name().strip_prefix(verb) == Some(self.name))
    }

    /// The method that lists this kind. Of several, the one with the shortest name does: `ListWorkflows`, not `ListWorkflowVersions`.
    fn list_method(&self) -> MethodDescriptor {
        let has_entries = |field: FieldDescriptor| field.kind().as_message().is_some_and(|entry| self.field_in(entry).is_some());
        let lists = methods().filter(|method| method.name().starts_with("List") && method.output().fields().any(has_entries));
        present(lists.min_by_key(|method| method.name().len()))
    }

    /// The field of a message that has a definition of this kind.
    fn field_in(&self, message: &MessageDescriptor) -> Option<FieldDescriptor> {
        message.fields().find(|field| {
            field
                .kind()
                .as_message()
                .is_some_and(|inner| crate::kind_name(inner.name()) == self.name && inner.get_field_by_name("spec").is_some())
        })
    }
}

impl Definition {
    /// Asks to apply the definition.
    pub fn apply(&self) -> Call {
        let method = present(self.kind.method("Apply"));
        let field = present(self.kind.field_in(&method.input()));
        Call::of(&method).with(field.name(), Wire::Message(self.message()))
    }
}

#[expect(clippy::expect_used, reason = "the descriptors are compiled in, and a test builds each call of each kind")]
fn present<T>(part: Option<T>) -> T {
    part.expect("the API has the same shape for each kind")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{applying::KINDS, language::schema};

    #[test]
    fn each_kind_of_the_api_has_a_row_and_all_calls() {
        assert_eq!(schema::resources().len(), KINDS.len());
        for message in schema::resources() {
            let kind = Kind::named(schema::kind_name(message.name())).unwrap();
            assert_eq!(kind.noun, kind.name.to_lowercase());
            let apply = Definition::new(kind, DynamicMessage::new(message)).apply();
            assert!(apply.codec.response.get_field_by_name("changed").is_some(), "{}", apply.path);
            for Call { path, request, .. } in [kind.get("shop", "a", 0), kind.delete("shop", "a")] {
                assert_eq!((request.has_field_by_name("name"), request.has_field_by_name("namespace")), (true, !kind.is_shared), "{path}");
            }
            let list = kind.list("shop", None).unwrap();
            assert!(list.path.contains(&format!("/List{}", &kind.name[..kind.name.len() - 1])), "{}", list.path);
            assert!(kind.list("shop", Some(&DynamicMessage::new(list.codec.response))).is_none());
        }
    }

    #[test]
    fn a_list_goes_on_with_the_next_page() {
        let workflow = v1::Workflow { metadata: Some(v1::Metadata { name: "a".into(), ..Default::default() }), ..Default::default() };
        let workflows = vec![v1::WorkflowVersion { workflow: Some(workflow), version: 3, ..Default::default() }];
        let page = render::dynamic(&v1::ListWorkflowsResponse { workflows, next_page_token: "more".into() });
        let kind = Kind::of::<v1::Workflow>();
        let [Stored { definition, version }] = kind.stored(&page).try_into().unwrap();
        assert_eq!((definition.metadata.name.as_str(), version), ("a", 3));
        let next: v1::ListWorkflowsRequest = kind.list("shop", Some(&page)).unwrap().request.transcode_to().unwrap();
        assert_eq!((next.namespace.as_str(), next.page_token.as_str()), ("shop", "more"));
    }

    #[test]
    fn the_deepest_workflow_is_whole_in_a_list() {
        let text = |depth| {
            let step = (0..depth).fold("{id: a, set: 1}".to_owned(), |step, _| format!("{{id: a, group: {{steps: [{step}]}}}}"));
            format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: deep}}\nspec: {{steps: [{step}]}}")
        };
        let read = |depth| Some(crate::read(&text(depth), "deep")).filter(|read| read.diagnostics.is_empty())?.workflow;
        let deepest = (1..).map_while(read).last().unwrap();
        let workflows = vec![v1::WorkflowVersion { workflow: Some(deepest), ..Default::default() }];
        let page = v1::ListWorkflowsResponse { workflows, ..Default::default() };
        assert_eq!(render::dynamic(&page).transcode_to::<v1::ListWorkflowsResponse>().unwrap(), page);
    }
}
