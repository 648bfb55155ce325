//! The CA, certificate, user and password of `orrery dev --secure`.

use std::path::{Path, PathBuf};

use anyhow::Result;
use data_encoding::HEXLOWER;

use super::certs::{Authority, DEFAULT_DAYS, LOOPBACK, Subject, write_private};
use crate::{
    client::options::{ConnectOptions, Credentials},
    resp::acl::Users,
};

/// The only user of a new development cluster.
pub(super) const DEV_USER: &str = "admin";

/// The files of a development cluster, which all its nodes share.
pub(super) struct DevSecurity {
    pub(super) ca: PathBuf,
    pub(super) password_file: PathBuf,
    cert: PathBuf,
    key: PathBuf,
    acl_file: PathBuf,
}

impl DevSecurity {
    /// Creates the files that a directory lacks, and renews the certificate.
    pub(super) fn create(dir: &Path) -> Result<Self> {
        let authority = Authority::open(dir)?;
        let (cert, key) = authority.issue(Subject::Node(LOOPBACK), DEFAULT_DAYS)?;
        let password_file = dir.join("password");
        let acl_file = dir.join("users.acl");
        if !password_file.exists() || !acl_file.exists() {
            let mut bytes = [0; 32];
            getrandom::fill(&mut bytes).map_err(anyhow::Error::msg)?;
            let password = HEXLOWER.encode(&bytes);
            let users = Users::parse(&format!(
                "user default off\nuser {DEV_USER} on >{password} ~* +@all"
            ))?;
            write_private(&acl_file, &users.lines().map(|line| line + "\n").collect::<String>())?;
            write_private(&password_file, &(password + "\n"))?;
        }
        Ok(Self { ca: authority.cert, password_file, cert, key, acl_file })
    }

    /// Returns the credentials with which a client connects.
    pub(super) fn credentials(&self) -> Result<Credentials> {
        let options = ConnectOptions {
            user: Some(DEV_USER.into()),
            password: None,
            password_file: Some(self.password_file.clone()),
            ca_file: Some(self.ca.clone()),
            identity: None,
        };
        options.load(&[])
    }

    /// Returns the flags of `orrery serve`.
    pub(super) fn flags(&self) -> [(&'static str, &Path); 4] {
        [
            ("--tls-ca", &self.ca),
            ("--tls-cert", &self.cert),
            ("--tls-key", &self.key),
            ("--acl-file", &self.acl_file),
        ]
    }
}
