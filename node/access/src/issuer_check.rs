//! Checks tokens against the definition of one issuer, without a cluster. The fuzz targets use it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorus_engine::Timestamp;
use quorus_node_state::system::{AccessBook, Entered};
use quorus_proto::v1::{Access, AccessSpec, TokenIssuer};

use crate::{
    fixed_keys,
    rules::{Roles, Rules},
    token,
};

/// The access rules of a cluster that knows a single issuer.
pub struct IssuerCheck(Rules);

impl IssuerCheck {
    /// Compiles the definition of an issuer.
    ///
    /// # Errors
    /// If its `keys` are wrong or missing. They are never fetched.
    pub fn new(issuer: TokenIssuer) -> Result<Self, String> {
        fixed_keys(&issuer.keys)?.ok_or("the issuer has no `keys`")?;
        let entry = Access { spec: Some(AccessSpec { grants: Vec::new(), issuer: Some(issuer) }), ..Access::default() };
        let book = AccessBook { rules: [("issuer".into(), Entered { entry, ..Entered::default() })].into(), ..AccessBook::default() };
        Ok(Self(Rules::new(book.into())))
    }

    /// The roles that a token gives, by namespace.
    ///
    /// # Errors
    /// Why a node would refuse the token.
    pub async fn roles(&self, text: &str, now: Timestamp) -> Result<BTreeMap<String, BTreeSet<String>>, String> {
        let verified = token::verify(text, &self.0, &Arc::default(), now).await?;
        let mut roles = Roles::new();
        verified.issuer.add_roles(&verified.claims, &mut roles);
        Ok(roles)
    }
}
