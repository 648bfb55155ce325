//! Explanations of TLS errors.

use std::{
    io::{self, ErrorKind},
    path::PathBuf,
};

use rustls::{AlertDescription as Alert, CertificateError, Error};

/// The files behind one side of a connection.
#[derive(Debug)]
pub struct Files {
    /// The trusted CAs, or `None` for those of the operating system.
    pub(crate) ca: Option<PathBuf>,
    /// This side's certificate.
    pub(crate) certificate: Option<PathBuf>,
}

impl Files {
    /// Like [`Files::explain`], for the connecting side's handshake. The kind is `Unsupported` if the server seems not to
    /// speak TLS.
    pub(crate) fn explain_handshake(&self, error: io::Error) -> io::Error {
        let is_closed =
            matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset);
        match is_closed || matches!(cause(&error), Some(Error::InvalidMessage(_))) {
            true => io::Error::new(
                ErrorKind::Unsupported,
                "no TLS handshake in reply: the node has no TLS on this port (see --tls-cert), or too many connections",
            ),
            false => self.explain(error),
        }
    }

    /// Rewrites an error about a certificate so that it names the cause and the file. Its kind is then
    /// `PermissionDenied`.
    pub(crate) fn explain(&self, error: io::Error) -> io::Error {
        let message = match cause(&error) {
            Some(Error::InvalidCertificate(error)) => {
                format!("the remote certificate {}", self.describe(error))
            }
            Some(Error::NoCertificatesPresented) => "the remote side sent no certificate".into(),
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
        match error {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => match &self.ca {
                Some(ca) => format!("is not signed by a CA in {}", ca.display()),
                None => "is not signed by a CA of the operating system; pass its CA (--tls-ca)".into(),
            },
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired".into(),
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                "is not valid yet; check the clocks".into()
            }
            CertificateError::NotValidForNameContext { expected, .. } => {
                format!("does not have the name {}", expected.to_str())
            }
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
                "has the wrong key usage: a node needs serverAuth and clientAuth, and a client clientAuth".into()
            }
            other => format!("is invalid ({other}); it must be signed by a CA, and not be a CA itself"),
        }
    }

    fn describe_alert(&self, alert: Alert) -> Option<String> {
        let reason = match alert {
            Alert::CertificateRequired => {
                return Some(
                    "the node requires a client certificate (--tls-cert, --tls-key)".into(),
                );
            }
            Alert::UnknownCA | Alert::DecryptError => "it does not trust the CA",
            Alert::CertificateExpired => "it has expired or is not valid yet",
            Alert::UnsupportedCertificate => "it has the wrong key usage",
            Alert::BadCertificate | Alert::CertificateUnknown => {
                "it lacks the name that was connected to, or is not trusted"
            }
            _ => return None,
        };
        let certificate = self.certificate.as_ref()?.display();
        Some(format!("the remote side rejected the certificate {certificate}: {reason}"))
    }
}

fn cause(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}
