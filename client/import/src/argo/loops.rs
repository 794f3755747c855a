//! Converts `withItems`, `withParam` and `withSequence`.

use serde_json::{Value, json};

use super::{
    Refusal,
    document::At,
    expression,
    graph::{Pace, in_reading_order},
    scope::{Item, Outputs, Scope},
    template::{Body, Converter},
    text::{Text, bare, embedded, escaped, quoted},
};

/// Argo begins all items at once. This is the most that Quorus does.
const PARALLEL_MAX: u64 = 1_000;
/// The longest sequence that is written as a list.
const LISTED_MAX: u64 = 1_000;

/// The most iterations that a `repeat` can have.
const ITERATIONS_MAX: u64 = 10_000;

pub(super) fn is_loop(step: &At<'_>) -> bool {
    ["withItems", "withParam", "withSequence"].iter().any(|field| step.get(field).is_some())
}

impl<'d> Converter<'_, 'd> {
    /// The loop for a step that calls `template` for each item.
    pub(super) fn for_each(&mut self, step: &At<'d>, template: &At<'d>, scope: &Scope<'_>, pace: Pace) -> Result<Body, Refusal> {
        let (mut items, are_texts) = step.pass(items(step, scope));
        // If a `when` that does not read the item is false, the items need not be a list.
        let for_all = step.get("when").and_then(|when| when.document.obstacles.collect(|| expression::when(&when, scope)).ok());
        let computed = items.as_str().and_then(|items| items.strip_prefix("${")?.strip_suffix('}'));
        let guarded = for_all.zip(computed).map(|(when, list)| format!("${{({}) ? ({list}) : []}}", bare(&when)));
        let when = step.get("when").filter(|_| guarded.is_none());
        items = guarded.map_or(items, Value::from);
        let is_one_by_one = pace.stops_at_failure && pace.width == Some(1);
        let item = Item { expression: if is_one_by_one { "carried[0]" } else { "item" }, is_text: are_texts };
        let (id, mut scope) = (scope.unit.new_id(&step.name()), scope.clone());
        (scope.item, scope.is_in_loop) = (Some(item), true);
        let when = when.map(|when| when.pass(expression::when(&when, &scope)));
        let name =
            if template.name().is_empty() || template.name() == step.name() { format!("{}-item", step.name()) } else { template.name() };
        let mut body = self.call(template, step, &scope, &name)?;
        body.outputs.retain(|key, _| !key.starts_with("artifacts."));
        let (collect, members) = body.output();
        let mut inner = body.steps.remove(0);
        if is_one_by_one {
            // A `for_each` would go on with the other items after a failure.
            inner["if"] = format!("size(carried) > 0{}", when.map(|when| format!(" && ({})", bare(&when))).unwrap_or_default()).into();
            let next = "${size(carried) > 1 ? carried.slice(1, size(carried)) : []}";
            let repeat = json!({"initial": items, "next": next, "until": "size(carried) == 0", "max_iterations": ITERATIONS_MAX, "steps": [in_reading_order(inner)]});
            return Ok(Body { steps: vec![json!({"id": id, "repeat": repeat})], outputs: Outputs::new() });
        }
        let mut each = json!({"in": items, "max_parallel": pace.width.unwrap_or(PARALLEL_MAX).clamp(1, PARALLEL_MAX)});
        let mut collected = format!("steps.{id}.output.items");
        if !collect.is_empty() {
            each["collect"] = collect.into();
        }
        if let Some(when) = when {
            inner["if"] = bare(&when).into();
            if !members.is_empty() {
                let all: Vec<String> = body.outputs.iter().map(|(key, value)| format!("'{}': {value}", members[key])).collect();
                each["collect"] = format!(
                    "${{steps.{}.status == 'succeeded' ? {{{}}} : null}}",
                    inner["id"].as_str().unwrap_or_default(),
                    all.join(", ")
                )
                .into();
                collected.push_str(".filter(one, one != null)");
            }
        }
        each["steps"] = json!([in_reading_order(inner)]);
        Ok(Body { steps: vec![json!({"id": id, "for_each": each})], outputs: aggregated(&collected, &members) })
    }
}

/// The outputs of a loop: lists in JSON. Argo puts a value into them as JSON if it is JSON.
fn aggregated(collected: &str, members: &Outputs) -> Outputs {
    let list = |element: String| format!("json.encode({collected}.map(one, {element}))");
    let parsed = |member: &str, pattern: &str| format!("one.{member}.matches('{pattern}') ? json.decode(one.{member}) : one.{member}");
    let (mut outputs, mut parameters) = (Outputs::new(), Vec::new());
    for (key, member) in members {
        let name = key.strip_prefix("parameters.");
        let pattern =
            if name.is_some() { r#"^(\\[[^a-zA-Z]|\\{\\s*")"# } else { r#"^(\\[[^a-zA-Z]|\\{\\s*"|-?(0|[1-9][0-9]*)(\\.[0-9]+)?$)"# };
        outputs.insert(key.clone(), list(parsed(member, pattern)));
        parameters.extend(name.map(|name| format!("{}: one.{member}", quoted(name))));
    }
    outputs.extend((!parameters.is_empty()).then(|| ("parameters".to_owned(), list(format!("{{{}}}", parameters.join(", "))))));
    outputs
}

/// The `in` of the loop, and whether all items are texts.
fn items(step: &At<'_>, scope: &Scope<'_>) -> Result<(Value, bool), Refusal> {
    if let Some(list) = step.get("withItems") {
        return Ok((written(&list, scope)?, list.elements().iter().all(|item| item.value.is_string())));
    }
    if let Some(parameter) = step.get("withParam") {
        let text = scope.text(&parameter)?;
        let list = text.fixed().and_then(|json| serde_json::from_str(&json).ok()).filter(Value::is_array).map(|list| escaped(&list));
        let source = text.expression();
        // The list of a loop before this one need not be encoded first.
        let encoded = source.strip_prefix("json.encode").filter(|call| bare(call) != *call);
        return Ok((
            list.unwrap_or_else(|| embedded(&encoded.map_or_else(|| format!("json.decode({})", bare(&source)), str::to_owned)).into()),
            false,
        ));
    }
    sequence(&step.need("withSequence")?, scope).map(|items| (items, true))
}

/// A value in which each text may have `{{...}}`.
fn written(at: &At<'_>, scope: &Scope<'_>) -> Result<Value, Refusal> {
    Ok(match at.value {
        Value::String(_) => scope.text(at)?.written(),
        Value::Array(_) => at.elements().iter().map(|element| written(element, scope)).collect::<Result<_, _>>()?,
        Value::Object(members) => {
            let member = |key: &String| Ok((key.clone(), at.get(key).map_or(Ok(Value::Null), |member| written(&member, scope))?));
            Value::Object(members.keys().map(member).collect::<Result<_, Refusal>>()?)
        }
        other => other.clone(),
    })
}

fn sequence(sequence: &At<'_>, scope: &Scope<'_>) -> Result<Value, Refusal> {
    sequence.only("count start end format")?;
    let bound = |key| sequence.get(key).map(|at| scope.text(&at)).transpose();
    let (start, count, end) = (bound("start")?.unwrap_or_else(|| Text::literal("0")), bound("count")?, bound("end")?);
    let known = |text: &Text| text.fixed()?.trim().parse::<i32>().ok().map(i64::from);
    let int = |text: &Text| known(text).map_or_else(|| format!("int({})", bare(&text.expression())), |number| number.to_string());
    let Some(format) = sequence.get("format") else {
        let range = match (&count, &end) {
            (Some(count), _) if known(&start) == Some(0) => format!("range({})", int(count)),
            (Some(count), _) => format!("range({0}, {0} + {1})", int(&start), int(count)),
            (None, Some(end)) => match known(&start).zip(known(end)) {
                Some((first, last)) if first <= last => format!("range({first}, {})", last + 1),
                Some((first, last)) => format!("range({first}, {}, -1)", last - 1),
                None => format!("({0} <= {1} ? range({0}, {1} + 1) : range({0}, {1} - 1, -1))", int(&start), int(end)),
            },
            (None, None) => return Err(sequence.refusal("the sequence has neither `count` nor `end`", "add one of them")),
        };
        return Ok(embedded(&format!("{range}.map(number, string(number))")).into());
    };
    let refusal =
        || format.refusal("a `format` can be converted only for a short sequence with fixed bounds", "format the number in the command");
    let first = known(&start).ok_or_else(refusal)?;
    let last = end.as_ref().and_then(known).or_else(|| Some(first + count.as_ref().and_then(known).filter(|count| *count > 0)? - 1));
    let last = last.filter(|last| last.abs_diff(first) < LISTED_MAX).ok_or_else(refusal)?;
    let numbers = (0..=(last - first).abs()).map(|step| first + step * (last - first).signum());
    numbers.map(|number| formatted(&format.text(), number).map(|text| escaped(&text.into()))).collect::<Option<_>>().ok_or_else(refusal)
}

/// A number in a format of Go such as `user%02X`.
fn formatted(format: &str, number: i64) -> Option<String> {
    let (before, rest) = format.split_once('%').filter(|(_, rest)| !rest.contains('%'))?;
    let (width, rest) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
    let digits = match rest.chars().next()? {
        'd' => number.to_string(),
        'x' if number >= 0 => format!("{number:x}"),
        'X' if number >= 0 => format!("{number:X}"),
        _ => return None,
    };
    let padding = if width.starts_with('0') && number >= 0 { "0" } else { " " }
        .repeat(width.parse::<u8>().map_or(0, usize::from).saturating_sub(digits.len()));
    Some(format!("{before}{padding}{digits}{}", &rest[1..]))
}
