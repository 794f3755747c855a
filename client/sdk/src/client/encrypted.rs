//! Encrypts values in requests, and decrypts those in answers, if the options have an
//! [`Encryption`](crate::Encryption).

use quorus_proto::v1::{HistoryEvent, Payload};

use super::Client;
use crate::Error;

impl Client {
    /// Encrypts a value of a request. The id makes a repetition of the request the same request.
    pub(super) fn encrypt(&self, payload: &mut Option<Payload>, request_id: &str) -> Result<(), Error> {
        if let Some(encryption) = &self.options().encryption
            && let Some(plain) = payload.take()
        {
            *payload = Some(encryption.encrypt(plain, request_id.as_bytes())?);
        }
        Ok(())
    }

    /// Decrypts values of an answer. Those whose keys are not there stay as they are.
    pub(super) fn decrypt<'p>(&self, payloads: impl IntoIterator<Item = &'p mut Option<Payload>>) {
        if let Some(encryption) = &self.options().encryption {
            payloads.into_iter().for_each(|payload| encryption.show(payload));
        }
    }

    /// Decrypts the values of events.
    pub(super) fn decrypt_events(&self, events: &mut [HistoryEvent]) {
        self.decrypt(events.iter_mut().flat_map(|event| {
            let details = event.failure.iter_mut().map(|failure| &mut failure.details);
            details.chain([&mut event.payload])
        }));
    }
}
