//! The list of all functions. A test generates the tables of `docs/functions.md` from it, with the values of the examples.

/// The names that stand before the dot of functions such as `json.encode`.
pub(in crate::expr) const NAMESPACES: [&str; 8] = ["base64", "hash", "json", "lists", "math", "optional", "strings", "url"];

/// One way to call a function.
#[derive(Debug)]
#[cfg_attr(not(test), expect(dead_code, reason = "only the manual shows meanings and examples"))]
pub(crate) struct Function {
    /// How a call is written, such as `text.split(separator[, limit])`. The name and the number of arguments are read from it.
    pub(crate) usage: &'static str,
    pub(crate) meaning: &'static str,
    pub(crate) example: &'static str,
    /// False for the standard functions of CEL.
    pub(crate) is_extension: bool,
}

impl Function {
    /// The name, with its namespace if it has one.
    pub(crate) fn name(&self) -> &'static str {
        let head = self.head();
        head.split_once('.').filter(|(first, _)| !NAMESPACES.contains(first)).map_or(head, |(_, name)| name)
    }

    /// True if the function is called on a value, as in `text.trim()`.
    pub(super) fn is_member(&self) -> bool {
        self.name() != self.head()
    }

    /// True if this many arguments may stand between the brackets.
    pub(super) fn takes(&self, arguments: usize) -> bool {
        let count = |list: &str| list.split(',').filter(|name| name.contains(char::is_alphabetic)).count();
        let all = &self.usage[self.head().len()..];
        (count(all.split_once('[').map_or(all, |(required, _)| required))..=count(all)).contains(&arguments)
    }

    fn head(&self) -> &'static str {
        self.usage.split_once('(').map_or(self.usage, |(head, _)| head)
    }
}

/// All functions, in the order of the manual.
pub(crate) fn all() -> impl Iterator<Item = &'static Function> {
    TOPICS.iter().flat_map(|(_, functions)| *functions)
}

const fn standard(usage: &'static str, meaning: &'static str, example: &'static str) -> Function {
    Function { usage, meaning, example, is_extension: false }
}

const fn extension(usage: &'static str, meaning: &'static str, example: &'static str) -> Function {
    Function { usage, meaning, example, is_extension: true }
}

/// The functions by the headings of the manual.
pub(crate) const TOPICS: &[(&str, &[Function])] = &[
    ("Texts", TEXTS),
    ("Lists and maps", LISTS),
    ("Numbers", NUMBERS),
    ("Times", TIMES),
    ("JSON, base64 and URLs", ENCODINGS),
    ("Hashes and UUIDs", HASHES),
    ("Values that may be missing", OPTIONALS),
    ("Types", TYPES),
];

#[rustfmt::skip]
const TEXTS: &[Function] = &[
    extension("text.trim()", "without spaces and line breaks at both ends", r"' main\n'.trim()"),
    extension("text.lines()", "the lines, without their line breaks; an empty text has none", r"'a\nb\n'.lines()"),
    extension("text.split(separator[, limit])", "the parts between the separators, at most `limit`", "'a=b=c'.split('=', 2)"),
    extension("list.join([separator])", "one text from a list of texts", "['a', 'b'].join(', ')"),
    extension("text.replace(old, new[, limit])", "with `new` in place of each `old`, or of the first `limit`", "'1.2.3'.replace('.', '-')"),
    extension("text.substring(from[, until])", "the characters from `from` to before `until`", "'d8c687a2'.substring(0, 7)"),
    extension("text.charAt(position)", "one character", "'abc'.charAt(1)"),
    extension("text.indexOf(part[, from])", "the first position of the part, or -1", "'a/b/c'.indexOf('/')"),
    extension("text.lastIndexOf(part[, from])", "the last position of the part, or -1", "'a/b/c'.lastIndexOf('/')"),
    extension("text.lowerAscii()", "with A to Z in lower case", "'Main'.lowerAscii()"),
    extension("text.upperAscii()", "with a to z in upper case", "'eu-1'.upperAscii()"),
    extension("text.reverse()", "the characters in reverse order", "'abc'.reverse()"),
    extension("text.format(list)", "with the values in place of `%s`, `%d`, `%f`, `%e`, `%x`, `%X`, `%o` and `%b`", "'%s: %.1f%%'.format(['disk', 93.27])"),
    extension("strings.quote(text)", "in double quotes, with the escapes of CEL", "strings.quote('a')"),
    standard("text.contains(part)", "whether the text has the part", "'hotfix-7'.contains('fix')"),
    standard("text.startsWith(part)", "whether it begins with the part", "'v1.2'.startsWith('v')"),
    standard("text.endsWith(part)", "whether it ends with the part", "'a.csv'.endsWith('.csv')"),
    standard("text.matches(pattern)", "whether a regular expression matches a part of it", "'v12'.matches('^v[0-9]+$')"),
];

#[rustfmt::skip]
const LISTS: &[Function] = &[
    standard("size(value)", "the number of elements, members, characters or bytes; also `value.size()`", "size([4, 5])"),
    standard("list.map(x, expression)", "the value of the expression for each element; `map(x, condition, expression)` also filters", "[1, 2].map(x, x * 10)"),
    standard("list.filter(x, condition)", "the elements that meet the condition", "[1, 2, 3].filter(x, x > 1)"),
    standard("list.all(x, condition)", "whether all elements meet it", "[1, 2].all(x, x > 1)"),
    standard("list.exists(x, condition)", "whether at least one meets it", "[1, 2].exists(x, x > 1)"),
    standard("list.exists_one(x, condition)", "whether exactly one meets it; also `existsOne`", "[2, 3].exists_one(x, x > 1)"),
    extension("range(until)", "the ints from 0 to before `until`", "range(3)"),
    extension("range(from, until[, step])", "the ints from `from` to before `until`; `step` may be negative", "range(10, 40, 10)"),
    extension("lists.range(until)", "CEL's name for `range(until)`", "lists.range(3)"),
    extension("list.slice(from, until)", "the elements from `from` to before `until`", "[4, 5, 6].slice(0, 2)"),
    extension("list.chunks(size)", "lists of `size` elements each; the last one may be shorter", "[4, 5, 6].chunks(2)"),
    extension("list.sort()", "numbers, texts or times in ascending order", "[3, 1.5, 2].sort()"),
    extension("list.sortBy(x, key)", "in ascending order of the keys; equal ones keep their order", "['ab', 'c'].sortBy(x, size(x))"),
    extension("list.reverse()", "in reverse order", "[1, 2].reverse()"),
    extension("list.distinct()", "without repetitions", "['b', 'a', 'b'].distinct()"),
    extension("list.flatten([levels])", "with the elements of inner lists in their place; one level by default", "[[1], [2, 3]].flatten()"),
    extension("list.sum()", "the sum of numbers; 0 for an empty list", "[1, 2.5].sum()"),
    extension("map.merge(other)", "the members of both maps; if both have a key, the value of `other` counts", "{'a': 1, 'b': 2}.merge({'b': 3})"),
    extension("map.mergeDeep(other)", "the same, but maps that both have under one key are merged, too", "{'a': {'x': 1}}.mergeDeep({'a': {'y': 2}})"),
    extension("diff(desired, actual)", "the [differences](git-and-drift.md#what-differs); keys that only `actual` has are ignored", "diff({'ttl': 60}, {'ttl': 5, 'id': 7})"),
];

#[rustfmt::skip]
const NUMBERS: &[Function] = &[
    extension("math.greatest(numbers)", "the largest of several numbers, or of a list", "math.greatest(1, 7, 3)"),
    extension("math.least(numbers)", "the smallest of several numbers, or of a list", "math.least([4, 2.5])"),
    extension("math.round(number)", "the nearest whole number; a half goes away from 0", "math.round(2.5)"),
    extension("math.ceil(number)", "rounded up", "int(math.ceil(7.0 / 2))"),
    extension("math.floor(number)", "rounded down", "math.floor(-1.5)"),
    extension("math.trunc(number)", "rounded towards 0", "math.trunc(-1.5)"),
    extension("math.abs(number)", "without its sign", "math.abs(-3)"),
    extension("math.sign(number)", "-1, 0 or 1", "math.sign(-3)"),
    extension("math.sqrt(number)", "the square root", "math.sqrt(9)"),
    extension("math.isNaN(number)", "whether it is NaN", "math.isNaN(0.0 / 0)"),
    extension("math.isInf(number)", "whether it is infinite", "math.isInf(1.0 / 0)"),
    extension("math.isFinite(number)", "whether it is neither", "math.isFinite(7)"),
    extension("math.bitAnd(int, int)", "the bits that both have", "math.bitAnd(6, 3)"),
    extension("math.bitOr(int, int)", "the bits that at least one has", "math.bitOr(6, 3)"),
    extension("math.bitXor(int, int)", "the bits that exactly one has", "math.bitXor(6, 3)"),
    extension("math.bitNot(int)", "with all bits inverted", "math.bitNot(0)"),
    extension("math.bitShiftLeft(int, bits)", "shifted to the left", "math.bitShiftLeft(1, 4)"),
    extension("math.bitShiftRight(int, bits)", "shifted to the right, and filled with zeros", "math.bitShiftRight(16, 2)"),
];

#[rustfmt::skip]
const TIMES: &[Function] = &[
    extension("time.format(pattern[, zone])", "the time as a text", "now.format('%Y-%m-%d %H:%M', 'Europe/Berlin')"),
    extension("time.addDays(days[, zone])", "the same time of day, on a later or earlier day", "now.addDays(-1, 'Europe/Berlin').format('%F')"),
    extension("time.addMonths(months[, zone])", "the same day of another month, or its last day", "now.addMonths(-1).format('%Y-%m')"),
    extension("time.startOfDay([zone])", "the first moment of the day", "now.startOfDay('Europe/Berlin')"),
    extension("text.parseTime(pattern[, zone])", "the time that the text names; a date means the start of its day", "'2027-01-15'.parseTime('%F', 'Asia/Tokyo')"),
    standard("timestamp(value)", "the time of an RFC 3339 text, or of seconds since 1970", "timestamp('2027-01-15T09:00:00+01:00')"),
    standard("duration(text)", "a duration, which can be added to a time", "now + duration('1h 30m')"),
    standard("time.getFullYear([zone])", "the year", "now.getFullYear()"),
    standard("time.getMonth([zone])", "the month, from 0", "now.getMonth()"),
    standard("time.getDate([zone])", "the day of the month, from 1", "now.getDate()"),
    standard("time.getDayOfMonth([zone])", "the day of the month, from 0", "now.getDayOfMonth()"),
    standard("time.getDayOfWeek([zone])", "the day of the week; Sunday is 0", "now.getDayOfWeek()"),
    standard("time.getDayOfYear([zone])", "the day of the year, from 0", "now.getDayOfYear()"),
    standard("time.getHours([zone])", "the hour; of a duration, its whole hours", "now.getHours('Europe/Berlin')"),
    standard("time.getMinutes([zone])", "the minute; of a duration, its whole minutes", "duration('2h').getMinutes()"),
    standard("time.getSeconds([zone])", "the second; of a duration, its whole seconds", "now.getSeconds()"),
    standard("time.getMilliseconds([zone])", "the millisecond; of a duration, its whole milliseconds", "duration('2s').getMilliseconds()"),
];

#[rustfmt::skip]
const ENCODINGS: &[Function] = &[
    extension("json.encode(value)", "the value as a JSON text, with sorted keys", "json.encode([1, null])"),
    extension("text(value)", "a text as it is, and any other value as JSON", "text([1, 2])"),
    extension("json.decode(text)", "the value of a JSON text", r#"json.decode('{"ids": [7]}').ids"#),
    extension("base64.encode(value)", "a text or bytes in base64", "base64.encode('hello')"),
    extension("base64.decode(text)", "the bytes of a text in base64; `string` makes a text of them", "string(base64.decode('aGVsbG8='))"),
    extension("url.encode(text)", "with `%XX` in place of all but ASCII letters, digits and `-._~`", "url.encode('R&D 1/2')"),
    extension("url.decode(text)", "with the characters in place of `%XX`; a `+` stays", "url.decode('R%26D')"),
];

#[rustfmt::skip]
const HASHES: &[Function] = &[
    extension("hash.sha256(value)", "the SHA-256 of a text or of bytes, in hex", "hash.sha256('abc').substring(0, 16)"),
    extension("hash.sha512(value)", "the same with SHA-512", "hash.sha512('abc').substring(0, 16)"),
    extension("hash.sha1(value)", "the same with SHA-1, for services that demand it", "hash.sha1('abc').substring(0, 16)"),
    extension("hash.md5(value)", "the same with MD5, for services that demand it", "hash.md5('abc')"),
    extension("uuid(name)", "the UUID of a text (version 5, in the namespace of URLs); `uuid(run.uid + 'order')` is new in each run", "uuid('order-7')"),
];

#[rustfmt::skip]
const OPTIONALS: &[Function] = &[
    standard("has(value.field)", "whether the field exists and is not null", "has(input.retries)"),
    standard("maybe.orValue(default)", "the value, or the default if it is missing", "input.?retries.orValue(7)"),
    standard("maybe.or(other)", "the first optional value that is not missing", "input.?zone.or(input.?region).orValue('eu')"),
    standard("maybe.hasValue()", "whether there is a value", "[4, 5][?2].hasValue()"),
    standard("maybe.value()", "the value; an error if it is missing", "[4, 5][?1].value()"),
    standard("optional.of(value)", "an optional value that is there", "optional.of(0).orValue(7)"),
    standard("optional.ofNonZeroValue(value)", "the same, but missing for null, 0, false and what is empty", "optional.ofNonZeroValue('').orValue('main')"),
    standard("optional.none()", "an optional value that is missing", "optional.none().hasValue()"),
];

#[rustfmt::skip]
const TYPES: &[Function] = &[
    standard("string(value)", "as a text", "string(42)"),
    standard("int(value)", "as an int; a fraction is dropped, and a time gives its seconds since 1970", "int('42')"),
    standard("uint(value)", "as an int without a sign", "uint(42)"),
    standard("double(value)", "as a double", "double('2.5')"),
    standard("bool(value)", "as true or false", "bool('true')"),
    standard("bytes(text)", "the bytes of the text in UTF-8", "size(bytes('é'))"),
    standard("type(value)", "the type: `bool`, `bytes`, `double`, `int`, `list`, `map`, `null_type`, `string` or `uint`", "type(1.5) == double"),
    standard("dyn(value)", "the value itself", "dyn(1)"),
];
