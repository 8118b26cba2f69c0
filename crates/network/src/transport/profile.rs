//! Our certificate profile: the checks that we add to webpki's path validation.

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage as Role};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::asn1::{ObjectIdentifier, OctetString};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, KeyUsages, NameConstraints,
    PolicyConstraints, SubjectAltName, SubjectKeyIdentifier,
};
use x509_cert::spki::SubjectPublicKeyInfoOwned;

use oid::{CLIENT_AUTH, EC_PUBLIC_KEY, SECP384R1, SERVER_AUTH};

/// Extensions that may be critical, because they are enforced here.
const UNDERSTOOD: [ObjectIdentifier; 5] =
    [BasicConstraints::OID, ExtendedKeyUsage::OID, KeyUsage::OID, NameConstraints::OID, SubjectAltName::OID];

/// Requirements on keys, names and purposes. Hubs use [`CertificateProfile::new_for_hub`]; the conformance test uses other values.
pub(crate) struct CertificateProfile<'a> {
    /// Allowed certificate signature algorithms.
    pub(crate) algorithms: &'a [&'a dyn SignatureVerificationAlgorithm],
    /// Validates the public key of each certificate in the path.
    pub(crate) is_valid_key: fn(&SubjectPublicKeyInfoOwned) -> bool,
    /// Validates the leaf's subject alternative names.
    pub(crate) is_valid_name: &'a dyn Fn(&SubjectAltName) -> bool,
    /// The exact extended key usages of the leaf, sorted.
    pub(crate) purposes: &'a [ObjectIdentifier],
}

impl<'a> CertificateProfile<'a> {
    /// The hub profile: P-384 keys, for both server and client authentication.
    pub(crate) fn new_for_hub(
        algorithms: &'a [&'a dyn SignatureVerificationAlgorithm],
        is_name: &'a dyn Fn(&SubjectAltName) -> bool,
    ) -> Self {
        Self { algorithms, is_valid_key: is_p384, is_valid_name: is_name, purposes: &[SERVER_AUTH, CLIENT_AUTH] }
    }

    /// Checks the leaf alone: version 3, the profile's key, names and purposes, digitalSignature only, not a CA, and valid at
    /// `now`.
    pub(crate) fn check_leaf(&self, leaf: &CertificateDer<'_>, now: UnixTime) -> Result<(), ProfileError> {
        let certificate = self.parse_and_check(leaf)?;
        let tbs = certificate.tbs_certificate();

        let not_before = tbs.validity().not_before.to_unix_duration().as_secs();
        let not_after = tbs.validity().not_after.to_unix_duration().as_secs();
        if now.as_secs() < not_before || now.as_secs() > not_after {
            return Err(ProfileError::Validity);
        }

        // A required extension that is malformed is refused like a missing one.
        let Ok(Some((_, names))) = tbs.get_extension::<SubjectAltName>() else { return Err(ProfileError::Name) };
        if !(self.is_valid_name)(&names) {
            return Err(ProfileError::Name);
        }
        self.check_leaf_usage(&certificate)
    }

    /// Checks that a leaf has exactly the profile's purposes, may only sign, and is not a CA.
    fn check_leaf_usage(&self, certificate: &Certificate) -> Result<(), ProfileError> {
        let tbs = certificate.tbs_certificate();
        let Ok(Some((is_critical, ExtendedKeyUsage(mut purposes)))) = tbs.get_extension::<ExtendedKeyUsage>() else {
            return Err(ProfileError::ExtendedKeyUsage);
        };
        purposes.sort();
        if is_critical || purposes != self.purposes {
            return Err(ProfileError::ExtendedKeyUsage);
        }

        let Ok(Some((_, usage))) = tbs.get_extension::<KeyUsage>() else { return Err(ProfileError::KeyUsage) };
        if usage.0 != KeyUsages::DigitalSignature {
            return Err(ProfileError::KeyUsage);
        }

        // An absent extension means "not a CA". A CA key must never authenticate a hub.
        match tbs.get_extension::<BasicConstraints>() {
            Ok(None) => Ok(()),
            Ok(Some((_, constraints))) if !constraints.ca => Ok(()),
            _ => Err(ProfileError::BasicConstraints),
        }
    }

    /// Finds a path from a checked leaf to one of the roots, and checks every certificate above the leaf: CA by critical constraint,
    /// allowed to sign certificates, named, and bound to the one below by key identifier.
    ///
    /// # Errors
    /// [`ProfileError::Path`], or the first rule that a certificate of the path breaks.
    pub(crate) fn verify_path_to_root(
        &self,
        leaf: &EndEntityCert<'_>,
        intermediates: &[CertificateDer<'_>],
        roots: &Roots<'_>,
        now: UnixTime,
        role: Role,
    ) -> Result<(), ProfileError> {
        let path = leaf.verify_for_usage(self.algorithms, roots.anchors, intermediates, now, role, None, None);
        let path = path.map_err(|_| ProfileError::Path)?;

        let mut subject = self.parse_and_check(&leaf.der())?;
        for issuer in path.intermediate_certificates() {
            let issuer = self.parse_and_check(&issuer.der())?;
            check_issuer(&issuer, &subject)?;
            subject = issuer;
        }

        let root = roots.find_certificate(path.anchor()).ok_or(ProfileError::Path)?;
        let root = self.parse_and_check(root)?;
        check_issuer(&root, &subject)?;
        check_root(&root)
    }

    /// Parses a certificate and applies the checks common to the whole path.
    fn parse_and_check(&self, der: &CertificateDer<'_>) -> Result<Certificate, ProfileError> {
        let certificate = Certificate::from_der(der).map_err(|_| ProfileError::Encoding)?;
        let tbs = certificate.tbs_certificate();
        if tbs.version() != x509_cert::Version::V3 {
            return Err(ProfileError::Version);
        }
        if !(self.is_valid_key)(tbs.subject_public_key_info()) {
            return Err(ProfileError::Key);
        }
        if tbs.signature() != certificate.signature_algorithm() {
            return Err(ProfileError::Encoding);
        }

        let mut extensions = tbs.extensions().into_iter().flatten();
        // webpki checks this for the certificates in a path, but not for the root.
        if extensions.any(|extension| extension.critical && !UNDERSTOOD.contains(&extension.extn_id)) {
            return Err(ProfileError::Critical);
        }
        Ok(certificate)
    }
}

/// Trusted root certificates and their webpki trust anchors, in the same order.
pub(crate) struct Roots<'a> {
    pub(crate) certificates: &'a [CertificateDer<'a>],
    pub(crate) anchors: &'a [TrustAnchor<'a>],
}

impl Roots<'_> {
    fn find_certificate(&self, anchor: &TrustAnchor<'_>) -> Option<&CertificateDer<'_>> {
        let is_same_anchor = |known: &TrustAnchor<'_>| {
            (&known.subject, &known.subject_public_key_info) == (&anchor.subject, &anchor.subject_public_key_info)
        };
        self.certificates
            .iter()
            .zip(self.anchors)
            .find(|(_, known)| is_same_anchor(known))
            .map(|(certificate, _)| certificate)
    }
}

/// Whether `names` consists of exactly the DNS name `domain`.
pub(crate) fn has_only_dns_name(names: &SubjectAltName, domain: &str) -> bool {
    matches!(names.0.as_slice(), [GeneralName::DnsName(name)] if name.as_str().eq_ignore_ascii_case(domain))
}

fn is_p384(key: &SubjectPublicKeyInfoOwned) -> bool {
    let curve = key.algorithm.parameters.as_ref().and_then(|any| any.decode_as::<ObjectIdentifier>().ok());
    key.algorithm.oid == EC_PUBLIC_KEY && curve == Some(SECP384R1)
}

/// RFC 5280 sections 4.1.2.6, 4.2.1.1 to 4.2.1.3 and 4.2.1.9: what makes a certificate the issuer of another.
fn check_issuer(issuer: &Certificate, subject: &Certificate) -> Result<(), ProfileError> {
    let tbs = issuer.tbs_certificate();
    let constraints = tbs.get_extension::<BasicConstraints>().ok().flatten();
    let usage = tbs.get_extension::<KeyUsage>().ok().flatten();
    let may_sign = constraints.is_some_and(|(critical, constraints)| critical && constraints.ca)
        && usage.is_some_and(|(_, usage)| usage.key_cert_sign())
        && !tbs.subject().is_empty();

    // Certificate policies are not evaluated, so policy constraints are rejected.
    if !may_sign || !matches!(tbs.get_extension::<PolicyConstraints>(), Ok(None)) || !has_valid_name_constraints(issuer)
    {
        return Err(ProfileError::Issuer);
    }

    let key = read_subject_key_id(issuer)?.ok_or(ProfileError::KeyIdentifier)?;
    if read_authority_key_id(subject)? == Some(key) { Ok(()) } else { Err(ProfileError::KeyIdentifier) }
}

/// RFC 5280 section 4.2.1.10: name constraints must not be empty, and DNS names must not start with a dot.
fn has_valid_name_constraints(issuer: &Certificate) -> bool {
    let is_domain = |name: &GeneralName| !matches!(name, GeneralName::DnsName(name) if name.as_str().starts_with('.'));
    match issuer.tbs_certificate().get_extension::<NameConstraints>() {
        Ok(Some((_, constraints))) => {
            let subtrees = constraints.permitted_subtrees.iter().chain(&constraints.excluded_subtrees).flatten();
            let mut names = subtrees.map(|subtree| &subtree.base).peekable();
            names.peek().is_some() && names.all(is_domain)
        }
        absent => absent.is_ok(),
    }
}

/// A root must have no extended key usage. If self-issued, any authority key identifier must match its own key.
fn check_root(root: &Certificate) -> Result<(), ProfileError> {
    let tbs = root.tbs_certificate();
    if !matches!(tbs.get_extension::<ExtendedKeyUsage>(), Ok(None)) {
        return Err(ProfileError::Issuer);
    }
    if tbs.issuer() != tbs.subject() {
        return Ok(());
    }

    let own = read_subject_key_id(root)?;
    let named = read_authority_key_id(root)?;
    if named.is_none() || named == own { Ok(()) } else { Err(ProfileError::KeyIdentifier) }
}

fn read_subject_key_id(certificate: &Certificate) -> Result<Option<OctetString>, ProfileError> {
    match certificate.tbs_certificate().get_extension::<SubjectKeyIdentifier>() {
        Ok(None) => Ok(None),
        Ok(Some((false, key))) => Ok(Some(key.0)),
        _ => Err(ProfileError::KeyIdentifier),
    }
}

/// The authority key identifier. Rejects the issuer-and-serial form, which would pin one particular certificate of the issuer.
fn read_authority_key_id(certificate: &Certificate) -> Result<Option<OctetString>, ProfileError> {
    match certificate.tbs_certificate().get_extension::<AuthorityKeyIdentifier>() {
        Ok(None) => Ok(None),
        Ok(Some((
            false,
            AuthorityKeyIdentifier {
                key_identifier: Some(key),
                authority_cert_issuer: None,
                authority_cert_serial_number: None,
            },
        ))) => Ok(Some(key)),
        _ => Err(ProfileError::KeyIdentifier),
    }
}

/// Object identifiers, from RFC 5280 and RFC 5480.
pub(crate) mod oid {
    use x509_cert::der::asn1::ObjectIdentifier;
    pub(crate) const EC_PUBLIC_KEY: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
    pub(crate) const SECP384R1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.132.0.34");
    pub(crate) const SERVER_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1");
    pub(crate) const CLIENT_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.2");
}

/// The rule of the certificate profile that a certificate breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProfileError {
    /// Not DER, or not X.509.
    #[error("the certificate cannot be parsed")]
    Encoding,
    /// Version 1 or 2.
    #[error("the certificate is not of version 3")]
    Version,
    /// The public key is not an elliptic-curve key on P-384.
    #[error("the certificate's key is not on P-384")]
    Key,
    #[error("the certificate is expired or not yet valid")]
    Validity,
    /// The subject alternative name is missing, wrong or not the only one.
    #[error("the certificate does not name exactly the domain of the hub")]
    Name,
    /// Missing or surplus purposes.
    #[error("the certificate's extended key usage is not server and client authentication")]
    ExtendedKeyUsage,
    /// Missing or surplus usages.
    #[error("the certificate's key usage is not digitalSignature alone")]
    KeyUsage,
    /// A CA key must never authenticate a hub.
    #[error("the certificate is a CA certificate")]
    BasicConstraints,
    /// A critical extension that is not enforced here.
    #[error("a certificate of the path has an unknown critical extension")]
    Critical,
    /// No path to the root that the roster names.
    #[error("the certificate does not chain to the consortium's root")]
    Path,
    /// An issuer in the path is not a valid CA.
    #[error("an issuer in the certificate chain is not a valid CA")]
    Issuer,
    /// Missing, critical or different key identifiers.
    #[error("the key identifiers of certificate and issuer do not match")]
    KeyIdentifier,
}
