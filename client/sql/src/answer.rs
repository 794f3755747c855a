//! Collects the rows of the last statement that has columns, in memory or in a file, and counts the changed rows.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, BufWriter, Write as _},
    path::{Path, PathBuf},
};

use serde_json::{Map, Value, json};

use crate::{
    cell::Cell,
    failure::{Failure, Kind},
    script::Statement,
};

/// The results of a step may have 1 MiB.
const ROWS_BYTES_MAX: usize = 1_000_000;

#[derive(Default)]
pub(crate) struct Answer {
    file: Option<(PathBuf, BufWriter<File>)>,
    is_csv: bool,
    columns: Vec<String>,
    rows: Vec<Value>,
    bytes: usize,
    count: u64,
    changed: u64,
    has_uncounted_changes: bool,
}

impl Answer {
    /// With the `name` of a file, the rows are written to it, in `folder`.
    pub(crate) fn new(name: &str, folder: &Path) -> Result<Self, Failure> {
        if name.is_empty() {
            return Ok(Self::default());
        }
        let is_csv = name.ends_with(".csv");
        if name.contains('/') || !(is_csv || name.ends_with(".jsonl")) {
            return Err(Failure::mistake("`file` is a name without a folder, and ends with .csv or .jsonl"));
        }
        Ok(Self { file: Some(create(folder.join(name))?), is_csv, ..Self::default() })
    }

    /// Begins the rows of a statement. They replace earlier ones.
    pub(crate) fn begin<'c>(&mut self, columns: impl IntoIterator<Item = &'c str>) -> Result<(), Failure> {
        if self.count > 0 {
            eprintln!("the rows of an earlier statement ({}) are not in the output, which has those of the last", self.count);
        }
        self.columns = columns.into_iter().map(str::to_owned).collect();
        let mut seen = BTreeSet::new();
        if let Some(name) = self.columns.iter().find(|name| !seen.insert(*name)) {
            return Err(Failure::mistake(format!("two columns have the name `{name}`; give one another name with `as`")));
        }
        (self.rows, self.bytes, self.count) = (Vec::new(), 0, 0);
        if let Some((path, earlier)) = self.file.take() {
            drop(earlier);
            self.file = Some(create(path)?);
        }
        if self.is_csv { self.write_csv(&self.columns.iter().cloned().map(Cell::Text).collect::<Vec<_>>()) } else { Ok(()) }
    }

    /// Adds a row. `cell` reads the value of the column with an index, or says why it can't.
    pub(crate) fn row(&mut self, cell: impl Fn(usize) -> Result<Cell, String>) -> Result<(), Failure> {
        self.count += 1;
        let unfit = |name: &str, why| Failure::mistake(format!("column `{name}` of row {}: {why}", self.count));
        let columns = self.columns.iter().enumerate();
        if self.is_csv {
            let cells: Vec<_> = columns.map(|(index, name)| cell(index).map_err(|why| unfit(name, why))).collect::<Result<_, _>>()?;
            return self.write_csv(&cells);
        }
        let member =
            |(index, name): (usize, &String)| Ok((name.clone(), cell(index).and_then(Cell::into_value).map_err(|why| unfit(name, why))?));
        let row = Value::Object(columns.map(member).collect::<Result<Map<_, _>, Failure>>()?);
        let text = row.to_string();
        if self.file.is_some() {
            return self.write_line(&text);
        }
        self.bytes += text.len() + 1;
        if self.bytes > ROWS_BYTES_MAX {
            let message =
                format!("the first {} rows have more than 1 MB; select less, or get them as a file with `file: rows.csv`", self.count);
            return Err(Failure::new(Kind::TooLarge, message));
        }
        self.rows.push(row);
        Ok(())
    }

    /// Ends a statement that has changed or returned this many rows.
    pub(crate) fn end(&mut self, statement: &Statement<'_>, rows: u64) -> Result<(), Failure> {
        if statement.has_uncounted_changes {
            eprintln!("line {}: the server does not count the rows that `with` changes, so `changed` is null", statement.line);
            self.has_uncounted_changes = true;
        }
        if statement.changes_rows() {
            self.changed += rows;
        }
        self.file.as_mut().map_or(Ok(()), |(_, file)| file.flush().map_err(unwritten))
    }

    pub(crate) fn into_value(self) -> Value {
        let mut value = json!({"count": self.count, "changed": (!self.has_uncounted_changes).then_some(self.changed)});
        if self.file.is_none() {
            value["rows"] = self.rows.into();
        }
        value
    }

    fn write_csv(&mut self, cells: &[Cell]) -> Result<(), Failure> {
        self.write_line(&cells.iter().map(Cell::csv).collect::<Vec<_>>().join(","))
    }

    fn write_line(&mut self, line: &str) -> Result<(), Failure> {
        self.file.as_mut().map_or(Ok(()), |(_, file)| writeln!(file, "{line}").map_err(unwritten))
    }
}

fn create(path: PathBuf) -> Result<(PathBuf, BufWriter<File>), Failure> {
    File::create(&path).map(|file| (path, BufWriter::new(file))).map_err(unwritten)
}

fn unwritten(error: io::Error) -> Failure {
    Failure::new(Kind::Unavailable, format!("the worker can't write the file of rows: {error}"))
}
