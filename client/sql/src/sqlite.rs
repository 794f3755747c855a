//! Executes a script in a file of SQLite. SIGTERM ends the process, and SQLite rolls back when the file is opened next.

use std::time::Duration;

use rusqlite::{
    Connection, ErrorCode, OpenFlags,
    config::DbConfig,
    types::{Value as Bound, ValueRef},
};
use serde_json::Value;

use crate::{
    answer::Answer,
    cell::Cell,
    failure::{Failure, Kind},
    script::{Mode, Script, Statement},
};

/// How long to wait for other writers.
const BUSY_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn run(path: &str, script: &Script<'_>, answer: &mut Answer) -> Result<(), Failure> {
    // A reader may have to roll back what a stopped writer has left, so it opens the file for writing if it can.
    let mut flags = OpenFlags::SQLITE_OPEN_READ_WRITE;
    flags.set(OpenFlags::SQLITE_OPEN_CREATE, script.mode != Mode::ReadOnly);
    let connection = Connection::open_with_flags(path, flags)?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    // Otherwise a misspelt name in double quotes is a text.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FKEY, true)?;
    let mut execute_all = |statements: &[Statement<'_>]| {
        statements.iter().try_for_each(|statement| execute(&connection, statement, answer).map_err(|failure| failure.at(statement.line)))
    };
    execute_all(&script.before)?;
    match script.mode {
        Mode::ReadOnly => {
            connection.execute_batch("pragma query_only = on; begin")?;
            execute_all(&script.statements)
        }
        Mode::Transaction => {
            connection.execute_batch("begin immediate")?;
            execute_all(&script.statements)?;
            connection.execute_batch("commit").map_err(|error| Failure::from(error).of_commit())
        }
        Mode::Separate => execute_all(&script.statements).map_err(Failure::after_changes),
    }
}

fn execute(connection: &Connection, statement: &Statement<'_>, answer: &mut Answer) -> Result<(), Failure> {
    let mut prepared = connection.prepare(&statement.text)?;
    if let Some(name) = (1..=prepared.parameter_count()).find_map(|index| prepared.parameter_name(index)) {
        return Err(Failure::mistake(format!("`{name}` is no parameter here; write `:name` after a space, and give it in `parameters`")));
    }
    if prepared.column_count() > 0 {
        answer.begin(prepared.column_names())?;
    }
    let mut rows = prepared.query(rusqlite::params_from_iter(statement.values.iter().map(|value| bound(value))))?;
    while let Some(row) = rows.next()? {
        answer.row(|index| match row.get_ref(index).map_err(|error| error.to_string())? {
            ValueRef::Null => Ok(Cell::Null),
            ValueRef::Integer(number) => Ok(Cell::Number(number.to_string())),
            ValueRef::Real(number) => Ok(Cell::Number(format!("{number:?}"))),
            ValueRef::Text(bytes) => Cell::text(bytes),
            ValueRef::Blob(bytes) => Ok(Cell::bytes(bytes)),
        })?;
    }
    answer.end(statement, connection.changes())
}

fn bound(value: &Value) -> Bound {
    match value {
        Value::Null => Bound::Null,
        Value::Bool(value) => Bound::Integer((*value).into()),
        Value::String(text) => Bound::Text(text.clone()),
        // An integer beyond 63 bits stays exact as a text.
        _ => (value.as_i64().map(Bound::Integer))
            .or_else(|| value.as_f64().filter(|_| value.is_f64()).map(Bound::Real))
            .unwrap_or_else(|| Bound::Text(value.to_string())),
    }
}

impl From<rusqlite::Error> for Failure {
    fn from(error: rusqlite::Error) -> Self {
        let (cause, message) = match &error {
            rusqlite::Error::SqlInputError { error, msg, .. } => (error, msg.clone()),
            rusqlite::Error::SqliteFailure(cause, _) => (cause, error.to_string()),
            _ => return Self::mistake(error.to_string()),
        };
        let kind = match cause.code {
            ErrorCode::ConstraintViolation => Kind::Constraint,
            ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked => Kind::Conflict,
            ErrorCode::PermissionDenied | ErrorCode::ReadOnly => Kind::Denied,
            ErrorCode::DiskFull | ErrorCode::SystemIoFailure | ErrorCode::OutOfMemory => Kind::Unavailable,
            _ => Kind::Mistake,
        };
        let remedy = if message.contains("within a transaction") { "; write `transaction: false`" } else { "" };
        Self::of_database(kind, &cause.extended_code.to_string(), message + remedy)
    }
}
