//! Explanations of TLS errors.

use std::{
    io::{self, ErrorKind},
    path::PathBuf,
};

use rustls::{AlertDescription as Alert, CertificateError, Error};

const ALGORITHMS: &str = "ECDSA P-256 or P-384 with SHA-256 or SHA-384, Ed25519, or RSA of at least 2048 bits with SHA-256 to SHA-512";

/// The other side of a connection, which decides the flags that an error names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remote {
    Orrery,
    Redis,
}

impl Remote {
    fn flag_prefix(self) -> &'static str {
        match self {
            Self::Orrery => "--tls",
            Self::Redis => "--redis-tls",
        }
    }

    fn missing_handshake(self) -> &'static str {
        match self {
            Self::Orrery => {
                "no TLS handshake in reply: the node has no TLS on this port (see --tls-cert), or too many connections"
            }
            Self::Redis => {
                "no TLS handshake in reply: for a port without TLS, use redis:// and omit --redis-tls-ca"
            }
        }
    }
}

/// The files behind one side of a connection.
#[derive(Clone, Debug)]
pub struct Files {
    /// The trusted CAs, or `None` for those of the operating system.
    pub(crate) ca: Option<PathBuf>,
    /// This side's certificate.
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) remote: Remote,
}

impl Files {
    /// Like [`Files::explain`], for the connecting side's handshake. The kind is `Unsupported` if the server seems not to
    /// speak TLS.
    pub(crate) fn explain_handshake(&self, error: io::Error) -> io::Error {
        let is_closed =
            matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset);
        if is_closed || matches!(cause(&error), Some(Error::InvalidMessage(_))) {
            return io::Error::new(ErrorKind::Unsupported, self.remote.missing_handshake());
        }
        self.explain(error)
    }

    /// Rewrites an error about a certificate so that it names the cause and the file. Its kind is then
    /// `PermissionDenied`.
    pub(crate) fn explain(&self, error: io::Error) -> io::Error {
        let message = match cause(&error) {
            Some(Error::InvalidCertificate(error)) => {
                format!("the remote certificate {}", self.describe(error))
            }
            Some(Error::NoCertificatesPresented) => "the remote side sent no certificate".into(),
            Some(Error::PeerIncompatible(reason)) => format!(
                "the remote side has no TLS version, cipher or signature algorithm in common with this one ({reason:?})"
            ),
            Some(Error::AlertReceived(alert)) => match self.describe_alert(*alert) {
                Some(message) => message,
                None => return error,
            },
            _ => return error,
        };
        io::Error::new(ErrorKind::PermissionDenied, message)
    }

    /// Describes what is wrong with a certificate, as a predicate.
    pub(crate) fn describe(&self, error: &CertificateError) -> String {
        let tls = self.remote.flag_prefix();
        match error {
            // These two arise only once a CA with the issuer's name is found.
            CertificateError::BadSignature => format!(
                "{}; the CA with its issuer's name has another key, or an RSA key below 2048 bits",
                self.describe(&CertificateError::UnknownIssuer)
            ),
            CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => format!(
                "has an unsupported signature algorithm, or the CA with its issuer's name has another key; its CA must use {ALGORITHMS}"
            ),
            CertificateError::UnknownIssuer => match &self.ca {
                Some(ca) if self.remote == Remote::Redis => format!(
                    "is not signed by a CA in {}; add its issuer, or the certificate itself, to {tls}-ca", ca.display()),
                Some(ca) => format!("is not signed by a CA in {}", ca.display()),
                None => format!("is not signed by a CA of the operating system; pass its CA ({tls}-ca)"),
            },
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired".into(),
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                "is not valid yet; check the clocks".into()
            }
            CertificateError::UnsupportedSignatureAlgorithmContext { .. } => {
                format!("has an unsupported signature algorithm; its CA must use {ALGORITHMS}")
            }
            CertificateError::NotValidForNameContext { expected, .. } if self.remote == Remote::Redis => {
                format!("does not have the name {}; to accept every certificate of its CA, add {tls}-any-name", expected.to_str())
            }
            CertificateError::NotValidForNameContext { expected, .. } => {
                format!("does not have the name {}", expected.to_str())
            }
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
                "has the wrong key usage: a node needs serverAuth and clientAuth, and a client clientAuth".into()
            }
            other if self.remote == Remote::Redis => {
                format!("is invalid ({other}); to trust it, pass the certificate itself as {tls}-ca")
            }
            other => format!("is invalid ({other}); it must be signed by a CA, and not be a CA itself"),
        }
    }

    fn describe_alert(&self, alert: Alert) -> Option<String> {
        let tls = self.remote.flag_prefix();
        let reason = match alert {
            Alert::CertificateRequired => {
                return Some(format!(
                    "the node requires a client certificate ({tls}-cert, {tls}-key)"
                ));
            }
            // TLS 1.2 has one alert for both causes.
            Alert::HandshakeFailure => {
                return Some(format!(
                    "the remote side requires a client certificate ({tls}-cert, {tls}-key), or an unsupported cipher or signature algorithm; use ECDHE with AES-GCM or ChaCha20, and {ALGORITHMS}"
                ));
            }
            Alert::ProtocolVersion => {
                return Some("the remote side has neither TLS 1.2 nor 1.3".into());
            }
            Alert::UnknownCA => "it does not trust the CA",
            Alert::DecryptError => {
                "it does not trust the CA, or does not support its signature algorithm"
            }
            Alert::CertificateExpired => "it has expired or is not valid yet",
            Alert::UnsupportedCertificate => "it has the wrong key usage",
            Alert::BadCertificate | Alert::CertificateUnknown => {
                "it lacks the name that was connected to, or is not trusted"
            }
            _ => return None,
        };
        let certificate = self.certificate.as_ref()?.display();
        Some(format!(
            "the remote side rejected the certificate {certificate}: {reason} (see {tls}-cert)"
        ))
    }
}

fn cause(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}
