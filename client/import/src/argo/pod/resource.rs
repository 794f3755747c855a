//! Converts the template `resource` to a use of `quorus/kubectl`.

use serde_json::{Map, Value, json};

use crate::argo::{
    Refusal,
    document::At,
    scope::{File, Outputs, Scope},
    template::{Body, Converter, member_of},
    text::{Text, embedded, quoted},
};

/// A wait of Argo has no time limit, and that of the template needs one.
const WITHIN: &str = "30d";
/// The members of an object that a condition of the template reads by their names.
const MEMBERS: [&str; 5] = ["kind", "metadata", "spec", "status", "data"];

impl Converter<'_, '_> {
    /// Takes the time limit of an attempt out of `limits`, because a use has no attempts of its own.
    pub(in crate::argo) fn resource(
        &mut self,
        template: &At<'_>,
        scope: &Scope<'_>,
        id: String,
        limits: &mut Map<String, Value>,
    ) -> Result<Body, Refusal> {
        let resource = template.need("resource")?;
        resource.allow("action manifest manifestFrom flags mergeStrategy successCondition failureCondition setOwnerReference");
        self.leave_out(&resource, if resource.is_true("setOwnerReference") { "setOwnerReference" } else { "" });
        let of_result = [resource.get("successCondition"), resource.get("failureCondition"), template.list("outputs.parameters").pop()];
        for at in of_result.into_iter().flatten().filter(|at| resource.value["action"] == "delete" && at.value != "") {
            at.refuse("`delete` has no conditions and no outputs, also in Argo", "remove this");
        }
        let written = |at: &At<'_>| at.pass(scope.text(at)).written();
        let mut with = Map::from_iter([("action".to_owned(), written(&resource.need("action")?))]);
        with.extend(resource.get("flags").map(|flags| ("arguments".to_owned(), flags.elements().iter().map(written).collect())));
        with.extend(resource.get("mergeStrategy").map(|strategy| ("patch_type".to_owned(), written(&strategy))));
        match resource.get("manifestFrom") {
            Some(from) => with.extend([manifest_from(&from, scope)?]),
            None => with.extend(resource.get("manifest").map(|manifest| ("manifest".to_owned(), written(&manifest)))),
        }
        let is_workflow = |kind: &str| ["Workflow", "WorkflowTemplate", "CronWorkflow"].contains(&kind.trim_matches([' ', '"', '\'']));
        if resource.value["manifest"]
            .as_str()
            .is_some_and(|text| text.lines().filter_map(|line| line.trim().strip_prefix("kind:")).any(is_workflow))
        {
            self.note(&resource, "this object is one of Argo, and so needs Argo; a `workflow` step starts a child run of Quorus");
        }
        for (field, parameter, between) in [("successCondition", "until", " && "), ("failureCondition", "fail_if", " || ")] {
            let Some(at) = resource.get(field).filter(|at| !at.text().trim().is_empty()) else { continue };
            let hint = "write it in CEL, as `until` or `fail_if` of `quorus/kubectl`";
            let converted = condition(&at.text(), between).ok_or_else(|| at.refusal("this condition can't be converted", hint));
            with.insert(parameter.to_owned(), at.pass(converted.and_then(|converted| scope.text_of(&converted, &at))).written());
        }
        let of_attempt = limits.shift_remove("attempt_timeout");
        if with.contains_key("until") {
            with.insert("within".to_owned(), of_attempt.unwrap_or_else(|| WITHIN.into()));
        } else if let Some(time) = of_attempt.filter(|_| !limits.contains_key("retry")) {
            limits.entry("timeout").or_insert(time);
        }
        let (mut outputs, mut values) = (Outputs::new(), Map::new());
        template.get("outputs").iter().for_each(|outputs| outputs.allow("parameters"));
        for parameter in template.list("outputs.parameters") {
            parameter.allow("name value valueFrom description globalName");
            self.leave_out(&parameter, "description globalName");
            let key = format!("parameters.{}", parameter.name());
            let Some(from) = parameter.get("valueFrom") else {
                outputs.insert(key, scope.text(&parameter.need("value")?)?.expression());
                continue;
            };
            let (name, default) = (member_of(&key), from.get("default").map(|at| at.pass(scope.text(&at))).unwrap_or_default());
            values.insert(name.clone(), from.pass(selector(&from, scope)).written());
            let all = format!("steps.{id}.output.values");
            // Only `get` may return no object.
            let value = match with["action"] == "get" {
                true => format!("(has({all}.{name}) ? {all}.{name} : {})", default.expression()),
                false => format!("{all}.{name}"),
            };
            outputs.insert(key, value);
        }
        with.extend((!values.is_empty()).then(|| ("values".to_owned(), values.into())));
        self.pod_of_quorus(template, (json!({}), "kubectl"), scope, &mut with);
        Ok(Body { steps: vec![json!({"id": id, "use": "quorus/kubectl", "with": with})], outputs })
    }
}

fn manifest_from(from: &At<'_>, scope: &Scope<'_>) -> Result<(String, Value), Refusal> {
    match scope.files.get(&from.need("artifact")?.name()) {
        Some(File::Stored(file)) => Ok(("file".to_owned(), embedded(file).into())),
        Some(File::Raw(text)) => Ok(("manifest".to_owned(), text.written())),
        _ => Err(from.refusal("this is no whole file among the inputs", "name an input artifact without `subPath`")),
    }
}

/// What selects an output in an object: a JSONPath, or a JSON Pointer for a filter of jq.
fn selector(from: &At<'_>, scope: &Scope<'_>) -> Result<Text, Refusal> {
    from.only("jsonPath jqFilter default")?;
    let filter = from.get("jqFilter").filter(|_| from.get("jsonPath").is_none());
    let at = filter.clone().map_or_else(|| from.need("jsonPath"), Ok)?;
    if at.text().trim_start_matches(['{', '$', ' ']).trim_start_matches("range ").starts_with(".items") {
        return Err(at.refusal("an output is read from one object, also in Argo", "leave out `.items`, to read the first one"));
    }
    let Some(filter) = filter else { return scope.text(&at) };
    let hint = "use `jsonPath`, or read `object` in an expression";
    pointer(filter.text().trim()).map(Text::literal).ok_or_else(|| filter.refusal("only a filter that is a path can be converted", hint))
}

/// A path of jq, such as `.spec.ports[0]` or `.data["a.b"]`, as a JSON Pointer after a `#`.
fn pointer(filter: &str) -> Option<String> {
    let (mut pointer, mut rest) = ("#".to_owned(), if filter == "." { "" } else { filter.starts_with('.').then_some(filter)? });
    while !rest.is_empty() {
        let part = rest.strip_prefix('.').unwrap_or(rest);
        let (key, behind) = if let Some(inner) = part.strip_prefix("[\"") {
            inner.split_once("\"]")?
        } else if let Some(inner) = part.strip_prefix('"') {
            inner.split_once('"')?
        } else if let Some(inner) = part.strip_prefix('[') {
            inner.split_once(']').filter(|(index, _)| index.parse::<u32>().is_ok())?
        } else {
            let end = part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len());
            Some(part.split_at(end)).filter(|(key, _)| !key.is_empty())?
        };
        if key.contains(['\\', '"', '{']) {
            return None;
        }
        pointer.extend(["/", &key.replace('~', "~0").replace('/', "~1")]);
        rest = behind;
    }
    Some(pointer)
}

/// A condition of Argo in CEL. It is written like a selector of labels, and its keys are paths.
fn condition(selector: &str, between: &str) -> Option<String> {
    let mut depth = 0;
    let parts = selector.split(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        c == ',' && depth == 0
    });
    parts.map(|part| requirement(part.trim())).collect::<Option<Vec<_>>>().map(|all| all.join(between))
}

fn requirement(text: &str) -> Option<String> {
    if let Some(key) = text.strip_prefix('!') {
        return Some(format!("!has({})", path(key.trim())?));
    }
    let (key, rest) = text.split_at(text.find([' ', '=', '!', '<', '>']).unwrap_or(text.len()));
    let (path, rest) = (path(key)?, rest.trim());
    if rest.is_empty() {
        return Some(format!("has({path})"));
    }
    let (operator, value) =
        ["==", "!=", "=", ">", "<", "notin", "in"].into_iter().find_map(|sign| Some((sign, rest.strip_prefix(sign)?.trim())))?;
    let list = || Some(value.strip_prefix('(')?.strip_suffix(')')?.split(',').map(|one| quoted(one.trim())).collect::<Vec<_>>().join(", "));
    // Argo compares texts. A requirement that excludes values also holds without any value.
    Some(match operator {
        _ if value.contains(['\'', '"']) => return None,
        "==" | "=" => format!("has({path}) && text({path}) == {}", quoted(value)),
        "!=" => format!("(!has({path}) || text({path}) != {})", quoted(value)),
        "in" => format!("has({path}) && text({path}) in [{}]", list()?),
        "notin" => format!("(!has({path}) || !(text({path}) in [{}]))", list()?),
        _ if value.parse::<u64>().is_ok() || value.starts_with("{{") => format!("has({path}) && int({path}) {operator} {value}"),
        _ => return None,
    })
}

/// A key such as `status.conditions.0.type` as a path of CEL.
fn path(key: &str) -> Option<String> {
    let is_name = |part: &str| part.starts_with(char::is_alphabetic) && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let part =
        |part: &str| if is_name(part) { Some(format!(".{part}")) } else { part.parse::<u32>().ok().map(|index| format!("[{index}]")) };
    let path = key.split('.').map(part).collect::<Option<String>>().filter(|path| !path.ends_with(']'))?;
    let is_member = key.split_once('.').is_some_and(|(first, _)| MEMBERS.contains(&first));
    Some(if is_member { path[1..].to_owned() } else { format!("object{path}") })
}
