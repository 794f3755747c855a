//! Finds the values that a script in Python hands to a shell or to `eval`. The result only causes warnings.

use super::Unit;

/// Functions that execute their first argument.
const EXECUTING: [&str; 6] = ["system", "popen", "getoutput", "getstatusoutput", "eval", "exec"];
/// Functions whose result is no code.
const QUOTING: [&str; 4] = ["quote", "int", "float", "repr"];

/// A call that is open.
#[derive(Default)]
struct Call {
    function: String,
    has_shell: bool,
    is_past_first: bool,
    /// The values in its first argument.
    values: Vec<usize>,
}

/// Each such value, with what executes it.
pub(crate) fn read_as_code(script: &[Unit]) -> Vec<(usize, &'static str)> {
    let (mut found, mut calls, mut text) = (Vec::new(), Vec::<Call>::new(), String::new());
    let (mut closer, mut is_escaped) = (None, false);
    let name = |text: &str| text.rsplit(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default().to_owned();
    for unit in script {
        let c = match *unit {
            Unit::Char(c) => c,
            Unit::Value(value) => {
                // Such a call can stand in an f-string.
                let is_quoted = text.strip_suffix('(').is_some_and(|before| QUOTING.contains(&&*name(before)));
                if let Some(call) = calls.last_mut().filter(|call| !call.is_past_first && !is_quoted && closer != Some('\n')) {
                    call.values.push(value);
                }
                ' '
            }
        };
        match (closer, c, calls.last_mut()) {
            (Some(end), ..) if c == end && !is_escaped => closer = None,
            (Some(_), ..) => {}
            (None, '#', _) => closer = Some('\n'),
            (None, '"' | '\'', _) => closer = Some(c),
            (None, '(' | '[' | '{', _) => {
                calls.push(Call { function: if c == '(' { name(&text) } else { String::new() }, ..Call::default() })
            }
            (None, ',', Some(call)) => call.is_past_first |= !matches!(&*call.function, "" | "format"),
            (None, 'T', Some(call)) => call.has_shell |= text.ends_with("shell=") || text.ends_with("shell = "),
            (None, ')' | ']' | '}', _) => {
                let Call { function, has_shell, values, .. } = calls.pop().unwrap_or_default();
                match (EXECUTING.into_iter().find(|known| *known == function).or(has_shell.then_some("shell=True")), calls.last_mut()) {
                    (Some(executing), _) => found.extend(values.into_iter().map(|value| (value, executing))),
                    (None, Some(outer)) if !outer.is_past_first && !QUOTING.contains(&&*function) => outer.values.extend(values),
                    _ => {}
                }
            }
            _ => {}
        }
        is_escaped = c == '\\' && !is_escaped;
        text.push(c);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_found_only_where_it_is_executed() {
        for (script, expected) in [
            ("os.system('echo @')", "system"),
            ("print(eval(\"len('@')\"))", "eval"),
            ("subprocess.run('a, {} {}'.format(1, @), check=True, shell=True)", "shell=True"),
            ("subprocess.run(['echo', '@']); print('os.system(@)')  # eval(@)", ""),
            ("subprocess.run('cat', input=@, shell=True)", ""),
            ("os.system('echo ' + shlex.quote('v@') + f' {shlex.quote(@)}')", ""),
        ] {
            let units: Vec<_> = script.chars().map(|c| if c == '@' { Unit::Value(0) } else { Unit::Char(c) }).collect();
            assert_eq!(read_as_code(&units).into_iter().map(|(_, function)| function).collect::<String>(), expected, "{script}");
        }
    }
}
