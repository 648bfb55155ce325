//! `orrery certs`: creates a CA, and certificates for nodes and clients.

use std::{
    fs::{self, DirBuilder, Permissions},
    io::Write as _,
    net::IpAddr,
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose as Purpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::ServerName;
use time::{Duration, OffsetDateTime};
use x509_parser::extensions::GeneralName;

use crate::{
    cli::client::print_line,
    log::Escaped,
    secrets::read_text,
    server::secret_seed,
    tls::pem::{self, Identity},
};

/// The validity of a new CA, and so the maximum for a certificate.
const CA_DAYS: u16 = 3_650;
pub(super) const DEFAULT_DAYS: u16 = 365;
/// The names of a node on this machine.
pub(super) const LOOPBACK: &str = "localhost,127.0.0.1,::1";
/// A certificate is valid from this long ago, so that a node whose clock is behind accepts it.
const BACKDATING: Duration = Duration::hours(1);

#[derive(Args)]
pub struct CertsArgs {
    /// For each node, its comma-separated hostnames and IP addresses, without ports. They must include the hosts that it
    /// advertises. The first names the files [default: localhost,127.0.0.1,::1, unless --client is given]
    #[arg(value_name = "HOST,...", value_parser = hosts)]
    nodes: Vec<String>,
    /// Also create a client certificate with this name. It cannot be used by a node. May be repeated.
    #[arg(long = "client", value_name = "NAME", value_parser = client_name)]
    clients: Vec<String>,
    /// Directory for the files. Its CA (ca.crt, ca.key) is used, or created if missing.
    #[arg(long, value_name = "DIR", default_value = "orrery-certs")]
    dir: PathBuf,
    /// Validity of the certificates.
    #[arg(long, value_name = "DAYS", default_value_t = DEFAULT_DAYS, value_parser = clap::value_parser!(u16).range(1..=i64::from(CA_DAYS)))]
    days: u16,
    /// Replace existing certificates and their keys. The CA is never replaced.
    #[arg(long)]
    renew: bool,
}

fn hosts(text: &str) -> Result<String, String> {
    let invalid = text.split(',').find(|host| ServerName::try_from(*host).is_err());
    match invalid {
        Some(host) => Err(format!("{host:?} is not a hostname or an IP address; omit any port")),
        None => Ok(text.into()),
    }
}

fn client_name(text: &str) -> Result<String, &'static str> {
    let is_name = ServerName::try_from(text).is_ok() && text.parse::<IpAddr>().is_err();
    is_name.then(|| text.into()).ok_or("expected letters, digits, dots and hyphens")
}

/// Creates the certificates, and prints their files.
pub fn run(args: &CertsArgs) -> Result<bool> {
    let is_default = args.nodes.is_empty() && args.clients.is_empty();
    let nodes = args.nodes.iter().map(String::as_str).chain(is_default.then_some(LOOPBACK));
    let clients = args.clients.iter().map(|name| Subject::Client(name));
    let subjects: Vec<Subject<'_>> = nodes.map(Subject::Node).chain(clients).collect();
    for (index, subject) in subjects.iter().enumerate() {
        let (name, (cert, key)) = (subject.name(), files(&args.dir, subject.name()));
        ensure!(
            !name.eq_ignore_ascii_case("ca"),
            "the files of {name} would replace those of the CA"
        );
        ensure!(
            subjects[..index].iter().all(|other| other.name() != name),
            "{name} is given twice"
        );
        if !args.renew && (cert.exists() || key.exists()) {
            bail!("{} exists, and nothing was written; to replace it, add --renew", cert.display());
        }
        if let Some(host) = hosts_of(&cert).iter().find(|host| !subject.has_name(host)) {
            bail!("{} also names {host}; list all its hosts, or delete it first", cert.display());
        }
    }
    let has_ca = files(&args.dir, "ca").0.exists();
    ensure!(
        has_ca || !args.renew,
        "{} has no CA, so there is nothing to renew",
        args.dir.display()
    );
    let authority = Authority::open(&args.dir)?;
    let ca = Escaped(authority.cert.display());
    for subject in subjects {
        let (cert, key) = authority.issue(subject, args.days)?;
        let (name, cert, key) = (subject.name(), Escaped(cert.display()), Escaped(key.display()));
        print_line(&format_args!("{name}: --tls-ca {ca} --tls-cert {cert} --tls-key {key}"))?;
    }
    let key = files(&args.dir, "ca").1;
    print_line(&format_args!(
        "Keep {} off the nodes: anyone who has it can join the cluster.",
        Escaped(key.display())
    ))?;
    Ok(true)
}

/// Returns the hosts that a certificate names, or none if it cannot be read.
fn hosts_of(path: &Path) -> Vec<String> {
    let chain = pem::certificates(path).unwrap_or_default();
    let parsed = chain.first().and_then(|own| x509_parser::parse_x509_certificate(own).ok());
    let names = parsed.as_ref().and_then(|(_, own)| own.subject_alternative_name().ok()?);
    let host = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_string()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
                .ok()
                .map(|ip| ip.to_string())
        }
        _ => None,
    };
    names.iter().flat_map(|names| &names.value.general_names).filter_map(host).collect()
}

/// The holder of a certificate.
#[derive(Clone, Copy)]
pub(super) enum Subject<'a> {
    /// A node, by its comma-separated hosts.
    Node(&'a str),
    Client(&'a str),
}

impl Subject<'_> {
    fn name(&self) -> &str {
        let (Self::Node(names) | Self::Client(names)) = self;
        names.split(',').next().unwrap_or_default()
    }

    fn has_name(&self, host: &str) -> bool {
        let (Self::Node(names) | Self::Client(names)) = self;
        names
            .split(',')
            .any(|name| ServerName::try_from(name).ok() == ServerName::try_from(host).ok())
    }
}

/// A CA in a directory.
pub(super) struct Authority {
    dir: PathBuf,
    pub(super) cert: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Loads the directory's CA, or creates one.
    pub(super) fn open(dir: &Path) -> Result<Self> {
        let (cert, key) = files(dir, "ca");
        if !cert.exists() && !key.exists() {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
            created.with_context(|| format!("cannot create {}", dir.display()))?;
            // Each CA has its own name, so that a file with two is unambiguous during a rotation.
            let mut params =
                parameters(&format!("Orrery CA {:016x}", secret_seed()), Vec::new(), CA_DAYS)?;
            params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
            params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
            let pair = KeyPair::generate()?;
            save(dir, "ca", &params.self_signed(&pair)?.pem(), &pair)?;
        }
        let identity = Identity::load(&cert, &key)?;
        let pair = KeyPair::from_pem(&read_text(&key)?).with_context(|| {
            format!("cannot sign with {}; it must be in PKCS #8 format", key.display())
        })?;
        let issuer = Issuer::from_ca_cert_der(&identity.key.cert[0], pair)
            .with_context(|| format!("cannot sign with {}", cert.display()))?;
        Ok(Self { dir: dir.into(), cert, issuer })
    }

    /// Creates a key and a certificate. Returns the paths of the certificate and of the key.
    pub(super) fn issue(&self, subject: Subject<'_>, days: u16) -> Result<(PathBuf, PathBuf)> {
        let (names, purposes) = match subject {
            Subject::Node(hosts) => (hosts, vec![Purpose::ServerAuth, Purpose::ClientAuth]),
            Subject::Client(name) => (name, vec![Purpose::ClientAuth]),
        };
        let mut params =
            parameters(subject.name(), names.split(',').map(String::from).collect(), days)?;
        (params.is_ca, params.extended_key_usages) = (IsCa::ExplicitNoCa, purposes);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let pair = KeyPair::generate()?;
        save(&self.dir, subject.name(), &params.signed_by(&pair, &self.issuer)?.pem(), &pair)
    }
}

fn parameters(name: &str, alternative_names: Vec<String>, days: u16) -> Result<CertificateParams> {
    let (mut params, now) = (CertificateParams::new(alternative_names)?, OffsetDateTime::now_utc());
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_before, params.not_after) = (now - BACKDATING, now + Duration::days(days.into()));
    // Python's strict verification requires it.
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn files(dir: &Path, name: &str) -> (PathBuf, PathBuf) {
    (dir.join(format!("{name}.crt")), dir.join(format!("{name}.key")))
}

fn save(dir: &Path, name: &str, certificate: &str, pair: &KeyPair) -> Result<(PathBuf, PathBuf)> {
    let (cert, key) = files(dir, name);
    write_private(&key, &pair.serialize_pem())?;
    write_private(&cert, certificate)?;
    fs::set_permissions(&cert, Permissions::from_mode(0o644))?;
    Ok((cert, key))
}

/// Replaces a file atomically. It has mode 600 from the start.
pub(super) fn write_private(path: &Path, text: &str) -> Result<()> {
    let write = || -> Result<()> {
        let mut file =
            tempfile::NamedTempFile::new_in(path.parent().context("it has no directory")?)?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        Ok(file.persist(path).map(drop)?)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}
