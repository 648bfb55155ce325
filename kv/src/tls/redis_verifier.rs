//! Verification of a Redis server's certificate. Those that the usual OpenSSL commands write are often marked as a CA, or
//! have no extensions, and the Web PKI allows neither.

use std::{path::Path, sync::Arc};

use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime},
    server::ParsedCertificate,
};
use x509_parser::{
    certificate::X509Certificate, parse_x509_certificate, time::ASN1Time, x509::X509Version,
};

use super::{crypto::provider, pem};

#[derive(Debug)]
pub(super) struct RedisVerifier {
    roots: Arc<RootCertStore>,
    /// The certificates behind `roots`.
    trusted: Vec<CertificateDer<'static>>,
    accepts_any_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl RedisVerifier {
    pub(super) fn load(ca: &Path, accepts_any_name: bool) -> anyhow::Result<Self> {
        Ok(Self {
            roots: pem::roots(ca)?,
            trusted: pem::certificates(ca)?,
            accepts_any_name,
            algorithms: provider().signature_verification_algorithms,
        })
    }

    /// Checks that a trusted CA has signed a certificate directly. A CA with name constraints does not count, because
    /// they are not evaluated here.
    fn check_direct_issuer(&self, own: &X509Certificate<'_>) -> Result<(), CertificateError> {
        let usage = own.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
        if usage.is_some_and(|usage| !usage.value.server_auth) {
            return Err(CertificateError::InvalidPurpose);
        }
        let is_issuer = |ca: X509Certificate<'_>| {
            ca.subject() == own.issuer()
                && matches!(ca.name_constraints(), Ok(None))
                && has_signed(
                    &ca,
                    self.algorithms.all,
                    own.tbs_certificate.as_ref(),
                    &own.signature_value.data,
                )
        };
        if !self.trusted.iter().filter_map(|ca| parse(ca).ok()).any(is_issuer) {
            return Err(CertificateError::UnknownIssuer);
        }
        Ok(())
    }
}

impl ServerCertVerifier for RedisVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let own = parse(certificate)?;
        if ASN1Time::now() > own.validity().not_after {
            return Err(CertificateError::Expired.into());
        }
        if ASN1Time::now() < own.validity().not_before {
            return Err(CertificateError::NotValidYet.into());
        }
        // A pinned certificate identifies its server, whatever its names.
        if self.trusted.iter().any(|pinned| pinned[..] == certificate[..]) {
            return Ok(ServerCertVerified::assertion());
        }
        if own.version() == X509Version::V1 || own.is_ca() {
            self.check_direct_issuer(&own)?;
        } else {
            verify_server_cert_signed_by_trust_anchor(
                &certificate.try_into()?,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
        }
        let has_name = ParsedCertificate::try_from(certificate)
            .is_ok_and(|parsed| verify_server_name(&parsed, name).is_ok());
        if !has_name && !self.accepts_any_name {
            let expected = name.to_owned();
            let presented = Vec::new();
            return Err(CertificateError::NotValidForNameContext { expected, presented }.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let own = parse(certificate)?;
        match self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme) {
            Some((_, algorithms)) if has_signed(&own, algorithms, message, signed.signature()) => {
                Ok(HandshakeSignatureValid::assertion())
            }
            _ => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let own = parse(certificate)?;
        verify_tls13_signature_with_raw_key(
            message,
            &own.public_key().raw.into(),
            signed,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    parse_x509_certificate(der).map(|(_, parsed)| parsed).map_err(|_| CertificateError::BadEncoding)
}

/// Returns whether the key of `signer` has signed a message, with one of the algorithms for its type of key.
fn has_signed(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = &signer.public_key().subject_public_key.data;
    algorithms.iter().any(|algorithm| {
        let typed_key = rustls::sign::public_key_to_spki(&algorithm.public_key_alg_id(), key);
        typed_key[..] == *signer.public_key().raw
            && algorithm.verify_signature(key, message, signature).is_ok()
    })
}
