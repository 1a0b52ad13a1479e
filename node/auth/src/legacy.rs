//! What only programs written against a release use.

use crate::{Authenticator, Denial, Identity, Rule};

impl Authenticator {
    /// Superseded by [`Authenticator::until_denied`].
    #[doc(hidden)]
    pub async fn until_revoked(self, identity: Identity) -> Denial {
        // Any rule that works without a quorum leaves only the identity to check.
        let rule = Rule::of_rpc("/atelier.client.v1.Atelier/QueueStats").expect("it has a rule");
        self.until_denied(identity, rule).await
    }
}
