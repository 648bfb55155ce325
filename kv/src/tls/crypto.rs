//! The crypto provider.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns the provider. It is passed explicitly, so that a program that embeds a node may install another.
#[allow(deprecated, reason = "ring has no post-quantum key exchange, as the manual says")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
