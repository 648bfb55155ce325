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
    KeyIdMethod, KeyPair, KeyUsagePurpose, SigningKey as _,
};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::WebPkiClientVerifier,
};
use time::{Duration, OffsetDateTime};
use x509_parser::{
    asn1_rs::{Any, FromDer as _, Sequence, Tag, ToDer as _},
    certificate::X509Certificate,
    extensions::{GeneralName, ParsedExtension},
    parse_x509_certificate,
};

use crate::{
    cli::client::{print_diagnostic, print_line},
    log::Escaped,
    secrets::read_text,
    server::secret_seed,
    tls::{
        pem::{self, Identity},
        provider,
    },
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
    /// advertises, or a wildcard such as *.db.example. The first names the files
    /// [default: localhost,127.0.0.1,::1, unless --client is given]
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
    let is_valid = |host: &str| match host.strip_prefix("*.") {
        // Clients reject a wildcard directly below a top-level domain.
        Some(domain) => is_hostname(domain) && domain.contains('.'),
        None => is_hostname(host) || host.parse::<IpAddr>().is_ok(),
    };
    match text.split(',').find(|host| !is_valid(host)) {
        Some(host) if host.contains('*') => {
            Err(format!("{host:?} is not a wildcard like *.db.example"))
        }
        Some(host) => {
            Err(format!("{host:?} is not a hostname or an IP address; omit any port or final dot"))
        }
        None => Ok(text.into()),
    }
}

fn is_hostname(text: &str) -> bool {
    matches!(ServerName::try_from(text), Ok(ServerName::DnsName(_))) && !text.ends_with('.')
}

fn client_name(text: &str) -> Result<String, &'static str> {
    is_hostname(text).then(|| text.into()).ok_or("expected letters, digits, dots and hyphens")
}

/// Creates the certificates, and prints their files.
pub fn run(args: &CertsArgs) -> Result<bool> {
    let is_default = args.nodes.is_empty() && args.clients.is_empty();
    let nodes = args.nodes.iter().map(String::as_str).chain(is_default.then_some(LOOPBACK));
    let clients = args.clients.iter().map(|name| Subject::Client(name));
    let subjects: Vec<Subject<'_>> = nodes.map(Subject::Node).chain(clients).collect();
    for (index, subject) in subjects.iter().enumerate() {
        let name = subject.name();
        let (cert, key) = files(&args.dir, subject.name());
        ensure!(
            !name.eq_ignore_ascii_case("ca"),
            "the files of {name} would replace those of the CA"
        );
        ensure!(
            subjects[..index].iter().all(|other| files(&args.dir, other.name()).0 != cert),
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
    let days_left = (authority.identity.expires_at - OffsetDateTime::now_utc().unix_timestamp())
        / Duration::DAY.whole_seconds()
        + 1;
    if days_left < args.days.into() {
        print_diagnostic(&format_args!(
            "warning: {ca} expires within {days_left} days; clients will then reject its certificates"
        ));
    }
    for subject in subjects {
        let (cert, key) = authority.issue(subject, args.days)?;
        let name = subject.name();
        let cert = Escaped(cert.display());
        let key = Escaped(key.display());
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
    let parsed = chain.first().and_then(|own| parse_x509_certificate(own).ok());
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
        let address = host.parse::<IpAddr>().ok();
        names.split(',').any(|name| {
            name.eq_ignore_ascii_case(host) || (address.is_some() && name.parse().ok() == address)
        })
    }
}

/// A CA in a directory.
pub(super) struct Authority {
    dir: PathBuf,
    pub(super) cert: PathBuf,
    issuer: Issuer<'static, KeyPair>,
    identity: Identity,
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
        let issuer = issuer(&parse_x509_certificate(&identity.key.cert[0])?.1, pair)
            .with_context(|| format!("cannot sign with {}", cert.display()))?;
        Ok(Self { dir: dir.into(), cert, issuer, identity })
    }

    /// Creates a key and a certificate. Returns the paths of the certificate and of the key.
    pub(super) fn issue(&self, subject: Subject<'_>, days: u16) -> Result<(PathBuf, PathBuf)> {
        let (names, purposes) = match subject {
            Subject::Node(hosts) => (hosts, vec![Purpose::ServerAuth, Purpose::ClientAuth]),
            Subject::Client(name) => (name, vec![Purpose::ClientAuth]),
        };
        let mut params =
            parameters(subject.name(), names.split(',').map(String::from).collect(), days)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.extended_key_usages = purposes;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let pair = KeyPair::generate()?;
        let chain = self.sign(&params, &pair).with_context(|| {
            format!(
                "{} cannot sign for {names}, so that certificate was not written",
                self.cert.display()
            )
        })?;
        save(&self.dir, subject.name(), &chain, &pair)
    }

    /// Returns a verified certificate, followed by any intermediate CAs, in PEM format.
    fn sign(&self, params: &CertificateParams, pair: &KeyPair) -> Result<String> {
        let cas = &self.identity.key.cert;
        let (_, ca) = parse_x509_certificate(&cas[0])?;
        if let Some(usage) = ca.extended_key_usage()? {
            let is_node = params.extended_key_usages.contains(&Purpose::ServerAuth);
            ensure!(usage.value.client_auth, "its extended key usage lacks clientAuth");
            ensure!(usage.value.server_auth || !is_node, "its extended key usage lacks serverAuth");
        }
        let draft = params.signed_by(pair, &self.issuer)?;
        let own = with_issuer_name(draft.der(), ca.subject().as_raw(), self.issuer.key())?;
        let mut roots = RootCertStore::empty();
        roots.add(cas[0].clone())?;
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots.into(), provider()).build()?;
        verifier
            .verify_client_cert(&own, &[], UnixTime::now())
            .context("the result is invalid; check the CA's name constraints")?;
        let intermediates = cas.iter().take_while(|ca| {
            parse_x509_certificate(ca).is_ok_and(|(_, ca)| ca.subject() != ca.issuer())
        });
        Ok([&own].into_iter().chain(intermediates).map(to_pem).collect())
    }
}

/// Returns a signer with the CA's key identifier. [`with_issuer_name`] supplies its name.
fn issuer(ca: &X509Certificate<'_>, pair: KeyPair) -> Result<Issuer<'static, KeyPair>> {
    ensure!(ca.is_ca(), "it is not a CA: its basic constraints lack CA:TRUE");
    ensure!(
        ca.key_usage()?.is_none_or(|usage| usage.value.key_cert_sign()),
        "its key usage lacks keyCertSign"
    );
    let mut params = CertificateParams::default();
    for extension in ca.extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.into());
        }
    }
    Ok(Issuer::new(params, pair))
}

/// Replaces a certificate's issuer, and signs it again. The issuer must equal the CA's subject byte for byte, and rcgen
/// cannot represent a name that repeats or groups attributes.
fn with_issuer_name(draft: &[u8], name: &[u8], key: &KeyPair) -> Result<CertificateDer<'static>> {
    let sequence = |fields: &[&[u8]]| Sequence::new(fields.concat().into()).to_der_vec();
    let [body, algorithm, _] = der_fields(draft)?[..] else { bail!("malformed certificate") };
    let mut fields = der_fields(body)?;
    let [_version, _serial, _algorithm, issuer, ..] = &mut fields[..] else {
        bail!("malformed certificate")
    };
    *issuer = name;
    let body = sequence(&fields)?;
    // A bit string starts with its number of unused bits.
    let bits = [vec![0], key.sign(&body)?].concat();
    let signature = Any::from_tag_and_data(Tag::BitString, &bits).to_der_vec()?;
    Ok(sequence(&[&body, algorithm, &signature])?.into())
}

/// Splits a DER sequence into its encoded fields.
fn der_fields(sequence: &[u8]) -> Result<Vec<&[u8]>> {
    let mut fields = Vec::new();
    let mut input = Any::from_der(sequence)?.1.data;
    while !input.is_empty() {
        let (rest, _) = Any::from_der(input)?;
        fields.push(&input[..input.len() - rest.len()]);
        input = rest;
    }
    Ok(fields)
}

fn to_pem(certificate: &CertificateDer<'_>) -> String {
    // A line has 64 characters.
    let lines: String =
        certificate.chunks(48).map(|line| data_encoding::BASE64.encode(line) + "\n").collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

fn parameters(name: &str, alternative_names: Vec<String>, days: u16) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(alternative_names)?;
    let now = OffsetDateTime::now_utc();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = now - BACKDATING;
    params.not_after = now + Duration::days(days.into());
    // Python's strict verification requires it.
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn files(dir: &Path, name: &str) -> (PathBuf, PathBuf) {
    // A shell would expand the asterisk.
    let name = name.replace('*', "_");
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
