//! Formats an error together with its causes, for logs and messages.

use std::error::Error;

use tonic::Status;

/// The text of an error, followed by those of its causes. A text that is already part of another
/// one is left out.
pub fn with_causes(error: &(dyn Error + 'static)) -> String {
    let mut parts: Vec<String> = Vec::new();
    let mut next = Some(error);
    while let Some(error) = next {
        let text = error.to_string();
        if !parts.iter().any(|part| part.contains(&text)) {
            parts.push(text);
        }
        next = error.source();
    }
    parts.join(": ")
}

/// The reason why a call has failed. The text of the status itself would list all of its fields, as in code.
pub fn of_call(status: &Status) -> String {
    status.source().map_or_else(|| status.message().to_owned(), with_causes)
}
