//! Finds the function that a call means, and explains a call that fits none.

use cel::common::ast::{CallExpr, Expr, IdedExpr};

use super::table::{self, Function, NAMESPACES};
use super::values::{SORT, SORT_BY};
use crate::expr::check::{Checker, Flaw};
use crate::plan::{Hint, did_you_mean};

/// The parser replaces a correct call of one of these by a loop or a test. So a call that remains is wrong.
const MACROS: [&str; 7] = ["all", "exists", "exists_one", "filter", "has", "map", "sortBy"];

/// What the parser makes of `sortBy`.
const SORT_BY_KEYS: &str = "@sortByAssociatedKeys";

/// Names in compiled expressions, and the names that authors write for them.
const WRITTEN: [(&str, &str); 4] = [("math.@max", "math.greatest"), ("math.@min", "math.least"), (SORT_BY_KEYS, "sortBy"), (SORT, "sort")];

/// Functions, and their names in other languages, in lower case and without `_`.
const ELSEWHERE: [(&str, &[&str]); 18] = [
    ("base64.decode", &["b64dec", "b64decode", "base64decode", "frombase64"]),
    ("base64.encode", &["b64enc", "b64encode", "base64", "base64encode", "tobase64"]),
    ("chunks", &["batch", "batched", "chunk", "chunked", "chunklist"]),
    ("distinct", &["uniq", "unique"]),
    ("format", &["date", "formatdate", "printf", "sprintf", "strftime"]),
    ("hash.sha256", &["hash", "sha256sum"]),
    ("json.decode", &["fromjson", "json.loads", "json.parse", "jsondecode", "parsejson"]),
    ("json.encode", &["json.dumps", "json.stringify", "jsonencode", "tojson"]),
    ("lowerAscii", &["lower", "lowercase", "tolower", "tolowercase"]),
    ("math.greatest", &["math.max", "max"]),
    ("math.least", &["math.min", "min"]),
    ("merge", &["combine", "jsonmerge", "update"]),
    ("orValue", &["coalesce", "default"]),
    ("size", &["len", "length"]),
    ("trim", &["chomp", "strip", "trimspace"]),
    ("upperAscii", &["toupper", "touppercase", "upper", "uppercase"]),
    ("url.encode", &["encodeuricomponent", "urlencode", "urlquery"]),
    ("uuid", &["guid", "randomuuid", "uuid4", "uuidv4", "uuidv5"]),
];

/// Replaces the names of compiled expressions in a message by those that authors write.
pub(in crate::expr) fn with_written_names(message: String) -> String {
    WRITTEN.iter().fold(message, |message, (compiled, written)| message.replace(compiled, written))
}

impl Checker<'_> {
    /// Checks the name and the form of a call, and notes an extension. A namespace becomes a part of the name. The function is never
    /// inlined, because its caller is on the stack once for each level of the expression.
    #[inline(never)]
    pub(in crate::expr) fn callee(&mut self, id: u64, mut call: CallExpr) -> CallExpr {
        if let Some(name) = self.qualified(&call) {
            (call.func_name, call.target) = (name, None);
        }
        if WRITTEN.iter().any(|(compiled, _)| *compiled == call.func_name) {
            self.calls_extension = true;
        } else if call.func_name.starts_with(|c: char| c.is_ascii_alphabetic()) {
            self.check_call(id, &call);
        }
        match call.func_name.as_str() {
            "sort" => SORT.clone_into(&mut call.func_name),
            SORT_BY_KEYS => SORT_BY.clone_into(&mut call.func_name),
            _ => {}
        }
        call
    }

    /// The name with its namespace, for a call such as `json.encode(x)`. A variable may have the name of a namespace.
    fn qualified(&self, call: &CallExpr) -> Option<String> {
        let Some(IdedExpr { expr: Expr::Ident(namespace), .. }) = call.target.as_deref() else { return None };
        let name = NAMESPACES.contains(&namespace.as_str()).then(|| format!("{namespace}.{}", call.func_name))?;
        (!self.variables.contains(namespace) || named(&name).next().is_some()).then_some(name)
    }

    fn check_call(&mut self, id: u64, call: &CallExpr) {
        let name = call.func_name.as_str();
        // The parser reports the position of the opening bracket, not that of the name.
        let offset = (self.offset_of)(id).map(|offset| offset.saturating_sub(name.len()));
        let unknown = |message, hint| Flaw { offset, code: "unknown-function", message, hint, warning: false };
        let Some(function) = named(name).next() else {
            return self.flaws.push(unknown(format!("there is no function `{name}`"), meant(name)));
        };
        if MACROS.contains(&name) || (function.is_extension && function.is_member() != call.target.is_some()) {
            self.flaws.push(unknown(format!("`{name}` is not called like this"), Some(usage(named(name)).into())));
        } else if function.is_extension {
            self.calls_extension = true;
            // As in CEL, wrong arguments fail only if the call is evaluated.
            if !named(name).any(|function| function.takes(call.args.len())) {
                let message = format!("`{name}` will fail with this number of arguments");
                self.flaws.push(Flaw { offset, code: "wrong-arguments", message, hint: Some(usage(named(name)).into()), warning: true });
            }
        }
    }
}

fn named(name: &str) -> impl Iterator<Item = &'static Function> {
    table::all().filter(move |function| function.name() == name)
}

fn usage(functions: impl Iterator<Item = &'static Function>) -> String {
    format!("write {}", functions.map(|function| format!("`{}`", function.usage)).collect::<Vec<_>>().join(" or "))
}

/// Guesses which function an unknown name means.
fn meant(name: &str) -> Option<Hint> {
    let plain = name.to_lowercase().replace('_', "");
    if let Some((known, _)) = ELSEWHERE.iter().find(|(_, others)| others.contains(&plain.as_str())) {
        return Some(usage(named(known)).into());
    }
    let lacks_namespace = |function: &&Function| function.name().split_once('.').is_some_and(|(_, short)| short == name);
    if table::all().any(|function| lacks_namespace(&function)) {
        return Some(usage(table::all().filter(lacks_namespace)).into());
    }
    did_you_mean(name, table::all().map(Function::name))
}
