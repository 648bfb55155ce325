//! Certificates and keys from PEM files.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    sign::CertifiedKey,
};
use x509_parser::{parse_x509_certificate, time::ASN1Time, x509::X509Version};

use super::crypto::provider;
use crate::secrets::read_text;

/// A certificate chain with its private key.
pub(crate) struct Identity {
    pub(crate) key: Arc<CertifiedKey>,
    /// The file of the chain.
    pub(crate) path: PathBuf,
    /// When the first certificate of the chain to do so expires, in Unix seconds.
    pub(crate) expires_at: i64,
}

impl Identity {
    /// Loads a certificate that is valid now, and its key.
    pub(crate) fn load(certificate: &Path, key: &Path) -> Result<Self> {
        Self::load_from_version(certificate, key, X509Version::V3)
    }

    /// Like [`Identity::load`], but also takes a certificate without extensions, as Redis does.
    pub(crate) fn load_for_redis(certificate: &Path, key: &Path) -> Result<Self> {
        Self::load_from_version(certificate, key, X509Version::V1)
    }

    fn load_from_version(certificate: &Path, key: &Path, oldest: X509Version) -> Result<Self> {
        let name = certificate.display();
        let context = || format!("cannot use the certificate {name}");
        let chain = certificates(certificate).with_context(context)?;
        let expires_at = check_chain(&chain, oldest).with_context(context)?;
        let load_key = || {
            let der = PrivateKeyDer::from_pem_slice(read_text(key)?.as_bytes())
                .map_err(|_| anyhow!("it has no unencrypted private key in PEM format"))?;
            let key = provider().key_provider.load_private_key(der).map_err(|_| {
                anyhow!(
                    "it must be an ECDSA P-256 or P-384, Ed25519, or RSA key of 2048 to 4096 bits"
                )
            })?;
            let (_, own) = parse_x509_certificate(&chain[0])?;
            ensure!(
                key.public_key().is_some_and(|public| public[..] == *own.public_key().raw),
                "it does not match the certificate {name}"
            );
            Ok(CertifiedKey::new(chain.clone(), key))
        };
        let key = load_key().with_context(|| format!("cannot use the key {}", key.display()))?;
        Ok(Self { key: Arc::new(key), path: certificate.into(), expires_at })
    }
}

/// Loads the CAs of a file.
pub(crate) fn roots(path: &Path) -> Result<Arc<RootCertStore>> {
    let load = || -> Result<_> {
        let mut roots = RootCertStore::empty();
        certificates(path)?.into_iter().try_for_each(|certificate| roots.add(certificate))?;
        Ok(Arc::new(roots))
    };
    load().with_context(|| format!("cannot use the CA file {}", path.display()))
}

/// Returns the earliest expiry among the CAs of a file, in Unix seconds. A CA that was renewed with the same name and key
/// counts by its latest certificate.
pub(crate) fn ca_expiry(path: &Path) -> Option<i64> {
    let mut expiries = BTreeMap::new();
    for certificate in certificates(path).ok()? {
        let Ok((_, ca)) = parse_x509_certificate(&certificate) else { continue };
        let latest = expiries
            .entry([ca.subject().as_raw(), ca.public_key().raw].concat())
            .or_insert(i64::MIN);
        *latest = ca.validity().not_after.timestamp().max(*latest);
    }
    expiries.into_values().min()
}

/// Loads the CAs of the operating system.
pub(crate) fn system_roots() -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
}

/// Reads at least one certificate.
pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    // Each of several concatenated files may start with a byte order mark, which would hide its certificate.
    let text = read_text(path)?.replace('\u{feff}', "");
    let all: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|_| anyhow!("it is truncated, or not in PEM format"))?;
    ensure!(!all.is_empty(), "it has no certificate in PEM format");
    Ok(all)
}

/// Checks that each certificate of a chain is valid now, and returns the earliest expiry in Unix seconds.
fn check_chain(chain: &[CertificateDer<'_>], oldest: X509Version) -> Result<i64> {
    let mut expires_at = i64::MAX;
    for (index, certificate) in chain.iter().enumerate() {
        let (_, parsed) = parse_x509_certificate(certificate)
            .map_err(|_| anyhow!("it is not an X.509 certificate"))?;
        let it = if index == 0 { "it".into() } else { format!("its issuer {}", parsed.subject()) };
        ensure!(
            parsed.version().0 >= oldest.0,
            "{it} has no extensions; it needs a subjectAltName"
        );
        let validity = parsed.validity();
        let now = ASN1Time::now();
        ensure!(now <= validity.not_after, "{it} expired on {}", validity.not_after);
        ensure!(now >= validity.not_before, "{it} is not valid before {}", validity.not_before);
        expires_at = expires_at.min(validity.not_after.timestamp());
    }
    Ok(expires_at)
}
